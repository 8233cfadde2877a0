"""The built-in terms, which label a record by its names where no table knows its codes. `terms` has the notation.

The list is model-labelled, and no clinician has checked it. It is in English. `packages/code_tables.py` also uses it to
classify the codes in `built_tables`, so run that script after a change.

A medicine that is often given for ordinary reasons is not listed: amitriptyline, duloxetine, trazodone, diazepam,
lorazepam, lamotrigine, valproate, naloxone, valaciclovir, oestradiol and testosterone, for example. A record of such a
medicine is sensitive if its stated reason is.
"""

from collections.abc import Mapping

TERMS: Mapping[str, str] = {
    "PSY": """
        psych, psychiatr*, psycholog*, psychotherap*, psychoanal*, psychos*, psychotic, psychotropic*, psychogenic,
        neuropsych*, geropsych*, antipsychotic*, antidepressant*, mental health, mental illness, mental disorder*,
        behavioral health, behavioural health, behavioral medicine, camhs, cognitive behavio*, dialectical behavio*,
        electroconvulsive, ect, transcranial magnetic stimulation, crisis intervention, involuntary commitment,
        depression, depressive, depressed mood, low mood, dysthymi*, cyclothymi*, mdd, mood disorder*,
        affective disorder*, bipolar & disorder*, bipolar & affective, bipolar i, bipolar ii, bipolar 1, bipolar 2,
        ^ bipolar $, mania, manic, hypomani*, schizo*, paranoi*, delusion*, hallucinations, catatoni*, anxiety, panic,
        agoraphobi*, social phobia, obsessive compulsive, ptsd, posttraumatic stress, post traumatic stress,
        stress disorder*, adjustment disorder*, personality disorder*, borderline personality, dissociative & disorder*,
        conversion disorder, somatoform, conduct disorder, oppositional defiant, adhd, attention deficit,
        eating disorder*, anorexia nervosa, bulimi*, binge eating, suicid*, self harm, self injur*, self inflicted,
        self poisoning, intentional overdose, phq, patient health questionnaire, gad 7, gad 2, c ssrs, cssrs, epds,
        pcl 5, madrs, sertraline, fluoxetine, citalopram, escitalopram, paroxetine, fluvoxamine, venlafaxine,
        desvenlafaxine, levomilnacipran, vilazodone, vortioxetine, mirtazapine, bupropion, nefazodone, agomelatine,
        reboxetine, clomipramine, amoxapine, trimipramine, protriptyline, maprotiline, phenelzine, tranylcypromine,
        isocarboxazid, moclobemide, emsam, spravato, brexanolone, zuranolone, auvelity, gepirone, buspirone, alprazolam,
        lithium, clozapine, norclozapine, olanzapine, quetiapine, risperidone, paliperidone, aripiprazole,
        brexpiprazole, cariprazine, ziprasidone, lurasidone, asenapine, iloperidone, lumateperone, pimavanserin,
        amisulpride, sulpiride, xanomeline, haloperidol, fluphenazine, perphenazine, trifluoperazine, thioridazine,
        thiothixene, chlorpromazine, loxapine, molindone, pimozide, flupentixol, zuclopenthixol, caplyta, cobenfy,
        lybalvi, uzedy, methylphenidate, dexmethylphenidate, lisdexamfetamine, dextroamphetamine, dexamfetamine,
        atomoxetine, viloxazine, qelbree, azstarys, amphetamine & sulfate, amphetamine & aspartate, amphetamine & salt*,
        amphetamine & extended release, amphetamine & oral, methamphetamine & tablet*,
        priadel, camcolit, liskonum, quilonum, lustral, cipramil, cipralex, seroxat, aropax, faverin, fevarin, luvox,
        efexor, zispin, avanza, edronax, valdoxan, manerix, aurorix, zaponex, denzapine, leponex, clopine, zypadhera,
        xeplion, trevicta, okedi, reagila, sycrest, solian, dolmatil, dogmatil, clopixol, depixol, fluanxol, modecate,
        largactil, serenace, stelazine, biquelle, sondate, zaluron, elvanse, equasym, medikinet, xaggitin, xenidate,
        delmosart, amfexa, intuniv, jornay, xelstrym, zurzuvae, zulresso, exxua, secuado, rykindo, buspar, eskalith,
        thorazine, lofepramine, dosulepin, mianserin, tianeptine, opipramol, sertindole, pericyazine, periciazine,
        pipamperone, melperone, benperidol, flupenthixol,
        cbt, dbt & skills, dbt & therapy, dbt & group, dbt & session*, emdr, eye movement desensiti*, rtms, iapt, cmht,
        talking therap*, behavioral therapy, behavioural therapy, behavioral activation, behavioural activation,
        interpersonal therapy, exposure therapy, psychodynamic, psychoeducation*, psytx, crisis team,
        crisis resolution, assertive community treatment, assertive outreach, community treatment order,
        involuntary hold, 5150 & hold, bpad, ocd, eupd, ednos, arfid, nssi, body dysmorphi*, trichotillomania,
        hoarding, neurosis, phobic,
        hads, hamd, ham d, hdrs, ham a, bdi ii, qids, ces d, dass, k 10 & score, kessler & scale, core 10 & score,
        core om, honos, panss, bprs, ymrs, mdq, y bocs, ybocs, ede q, scoff, eat 26, rcads, sdq,
        strengths and difficulties, caps 5, ies r, asrs, snap iv, conners, vanderbilt & scale, vanderbilt & parent,
        vanderbilt & teacher, child behavior checklist
    """,
    "COGN": """
        dementia, alzheimer*, lewy bod*, delirium, cam icu, confusion assessment, cognitive impairment, neurocognitive,
        memory clinic, mmse, mini mental, mini cog, moca, montreal cognitive, donepezil, memantine, rivastigmine,
        galantamine, tacrine, lecanemab, donanemab, aducanumab, leqembi, kisunla,
        ebixa, reminyl, nemdatine, adlarity, ^ 4 at $, ^ 4 at score, ^ 4 at test, ace iii, slums & score,
        slums & exam*, amts & score, abbreviated mental test, 6 cit, gpcog, adas cog
    """,
    "DVD": """
        autism, autistic, asperger*, intellectual disabilit*, learning disabilit*, developmental disorder*,
        ados, adi r, m chat, applied behavior analysis
    """,
    "ETHUD": """
        alcoholic, alcoholics, alcoholism, etoh, ciwa, audit c, delirium tremens, phosphatidylethanol, korsakoff*,
        ethyl glucuronide, alcohol & abuse, alcohol & misuse, alcohol & dependen*, alcohol & withdrawal,
        alcohol & disorder*, alcohol & intoxicat*, alcohol & detox*, alcohol & counsel*, alcohol & rehab*,
        alcohol & harmful, alcohol related, alcohol induced, alcohol level, blood alcohol, breath alcohol,
        unhealthy alcohol, fetal alcohol, ethanol & serum, ethanol & blood, ethanol & urine, ethanol & level,
        ^ ethanol $, disulfiram, acamprosate, nalmefene & tablet*,
        selincro, aa & meeting*, aa & sponsor, aa & referral, al anon, audit & score, audit & questionnaire,
        cage & questionnaire, sadq, peth, etg, carbohydrate deficient transferrin, problem drink*, binge drink*,
        heavy drink*, hazardous drink*
    """,
    "OPIOIDUD": """
        opioid use disorder*, recurrent opioid use, opioid & dependen*, opioid & abuse, opioid & misuse,
        opioid & withdrawal, opioid & overdose, opiate & dependen*, opiate & withdrawal, opiate & overdose,
        opioid treatment, opioid substitution, opioid agonist therapy, oud, moud, heroin, cows & score, cows & scale,
        methadone, buprenorphine, norbuprenorphine, naltrexone, lofexidine, brixadi,
        subutex, espranor, buvidal, sixmo, physeptone, methadon, levomethadone, adepend, nalorex, revia, eddp,
        acetylmorphine, sows & scale
    """,
    "ETH": """
        addict*, substance use, substance abuse, substance misuse, substance dependen*, chemical dependen*, drug abuse*,
        drugs of abuse, drug misuse, misuses drugs, drug dependen*, drug user, drug overdose, illicit drug*,
        iv drug use, intravenous drug use, injection drug use, ivdu, polysubstance, detox, detoxification, drug rehab*,
        drug and alcohol, needle exchange, drug screen*, tox screen, toxicology & screen*, toxicology & urine, dast,
        sbirt, cocaine, benzoylecgonine, methamphetamine*, amphetamine*, mdma, phencyclidine, cannabis, marijuana,
        cannabinoid*, thc, opiates & urine, opiates & screen, benzodiazepine* & urine, barbiturate* & urine,
        fentanyl & urine, oxycodone & urine,
        narcotics anonymous, twelve step, 12 step & program*, 12 step & group, sober living, sobriety,
        relapse prevention, syringe service*, pwid, uds & urine, utox, crafft, dudit, asam
    """,
    "HIV": """
        hiv, human immunodeficiency, acquired immunodeficiency, acquired immune deficiency, ^ aids $, aids defining,
        aids related, antiretroviral*, anti retroviral*, haart, cd 4, ryan white, ^ prep $, preexposure prophylaxis,
        pre exposure prophylaxis, abacavir, didanosine, emtricitabine, lamivudine, stavudine, tenofovir, zalcitabine,
        zidovudine, delavirdine, doravirine, efavirenz, etravirine, nevirapine, rilpivirine, amprenavir, atazanavir,
        darunavir, fosamprenavir, indinavir, lopinavir, nelfinavir, ritonavir, saquinavir, tipranavir, cobicistat,
        bictegravir, cabotegravir, dolutegravir, elvitegravir, raltegravir, enfuvirtide, fostemsavir, ibalizumab,
        lenacapavir, maraviroc, apretude, cabenuva, vocabria, rukobia, sunlenca, yeztugo,
        kivexa, eviplera, rezolsta, rekambys, celsentri, stocrin, telzir, plwh, plhiv
    """,
    "STD": """
        sexually transmitted, venereal, sti, std & screen*, std & test*, std & panel, std & clinic, std & exposure,
        genitourinary medicine, syphili*, neurosyphilis, treponem*, ^ rpr $, rpr & titer, rpr & titre, rpr & reflex,
        rpr & screen*, rpr & serum, rpr & qual*, rpr & quant*, vdrl, reagin, tppa, fta abs, gonorrh*, gonococc*,
        chlamydia*, trachomatis, ct ng, gc ct, ct gc, trichomon*, genitalium, chancroid, lymphogranuloma,
        herpes & genital*, herpes & anogenital, genital wart*, anogenital wart*, condyloma*,
        gum clinic, ct and ng, ct and gc, gc and ct, tpha, lgv, nongonococcal
    """,
    "SEX": """
        sexual health, sexual history, sexual orientation, sexual behavio*, sexual activity, sexually active,
        sexual partner*, sexual dysfunction, erectile, impotence, premature ejaculation, pregnan*, prenatal, antenatal,
        antepartum, postpartum, postnatal, puerper*, obstetric*, maternity, labor and delivery, labour ward,
        induction of labo*, augmentation of labo*, breech, instrumental delivery, parturition, episiotomy,
        blighted ovum, premature birth, sterilization requested, ligation & fallopian, childbirth, cesarean, caesarean,
        vaginal delivery, gestation*, trimester, fetal, foetal, fetus, amniocentesis, chorionic vill*, preeclampsia,
        eclampsia, hyperemesis gravidarum, us ob, ob us, ob ultrasound, ob visit, hcg, choriogonadotropin,
        chorionic gonadotropin, abortion, miscarriage, stillbirth, contracepti*, birth control, family planning, iud,
        iucd, intrauterine device, intrauterine system, tubal ligation, vasectomy, infertil*, fertility, ivf,
        in vitro fertili*, embryo transfer, insemination, semen analysis, ethinyl estradiol, ethinylestradiol,
        mestranol, levonorgestrel, etonogestrel, norgestrel, desogestrel, norelgestromin, drospirenone, segesterone,
        dienogest, norethindrone & 0.35, yaz, natazia, medroxyprogesterone & 150, medroxyprogesterone & 104,
        depo provera, ulipristal, mifepristone, plan b one step, ^ plan b $, clomiphene, clomifene, follitropin,
        urofollitropin, menotropins, ganirelix, cetrorelix, sildenafil, tadalafil, vardenafil, avanafil, flibanserin,
        bremelanotide, caverject,
        microgynon, rigevidon, ovranette, levest, marvelon, gedarel, cilest, cilique, femodene, femodette, millinette,
        logynon, qlaira, zoely, eloine, lucette, brevinor, norimin, cerazette, cerelle, noriday, norgeston, micronor,
        slynd, opill, nextstellis, annovera, twirla, phexxi, evra, sayana, noristerat, jaydess, levosert, levonelle,
        norlevo, postinor, ellaone, mifegyne, mifeprex, medabon, clomid, ovitrelle, puregon, bemfola, spedra, priligy,
        dapoxetine, gestodene, nomegestrol, cocp, larc, icsi, nipt
    """,
    "GENDER": """
        gender dysphoria, gender incongruence, gender identity, gender affirm*, gender reassignment, sex reassignment,
        gender clinic, transgender, transsexual*
    """,
    "SDV": """
        partner violence, partner abuse, domestic violence, domestic abuse, spousal abuse, sexual assault, sexual abuse,
        sexual violence, rape, child abuse, child neglect, elder abuse, physical abuse, emotional abuse,
        victim of & abuse, maltreatment, non accidental injury, non accidental trauma, nonaccidental trauma,
        human trafficking, child protecti*, adult protective, genital mutilation, hark, afraid of your partner,
        marac, idva, isva, dash risk, sane exam*, coercive control, forced marriage, modern slavery,
        sexual exploitation, sexual trauma, fgm
    """,
    "VIO": "assault, assaulted",
    "GDIS": """
        genetic*, germline, hereditary, karyotyp*, chromosomal microarray, exome, carrier screen*, trisomy, brca,
        down syndrome, down s syndrome, fragile x, lynch syndrome, li fraumeni, huntington s, huntington disease,
        huntingtons, cystic fibrosis, cftr, hemophilia, haemophilia, thalassemia, thalassaemia, factor v leiden,
        muscular dystrophy, spinal muscular atrophy, marfan*, phenylketonuria, neurofibromatosis, ivacaftor, dornase,
        trikafta, alyftrek, nusinersen, risdiplam, emicizumab, antihemophilic
    """,
    "SCA": "sickle, voxelotor, crizanlizumab",
    "N": """
        st depression, depression & st segment, depression of st, pr depression, respiratory depression,
        marrow depression, scleral depression, cns depression, myocardial depression, depression & fracture,
        depression & plateau, depression & skull, depression & scapular, panic value*, psychosocial, ect & tc,
        non alcoholic, alcoholic & beverage*, cd 4 & immunostain, hcg & tumor marker, hcg & tumour marker,
        chlamydia & pneumoniae, chlamydia & psittaci, sti 571, genetic & tumor, fetal hemoglobin, oilseed rape,
        rape & pollen, rape seed, obstetric* & gyn*, lithium & heparin, lithium & batter*, lithium & tube,
        amisulpride & injection, barhemsys, bupropion & smoking, bupropion & zyban, zyban, bupropion & naltrexone,
        naltrexone & bupropion, naltrexone & morphine, naltrexone & oxycodone, buprenorphine & transdermal,
        buprenorphine & patch, buprenorphine & butrans, buprenorphine & belbuca, buprenorphine & buprenex,
        cocaine & topical, cocaine & nasal solution, ritonavir & nirmatrelvir, ritonavir & paxlovid,
        ritonavir & paritaprevir, lamivudine & hbv, lamivudine & hepatitis b, tenofovir & hepatitis b, epivir hbv,
        tenofovir & vemlidy, sildenafil & 20 mg, sildenafil & revatio, sildenafil & pulmonary, tadalafil & adcirca,
        tadalafil & alyq, tadalafil & pulmonary, mifepristone & korlym, paroxetine & brisdelle,
        ethinyl estradiol & femhrt, ethinyl estradiol & fyavolv, ethinyl estradiol & jinteli,
        ethinyl estradiol & jevantique, avoid alcoholic, cocaine & goprelto, drospirenone & angeliq,
        levonorgestrel & climara, pre exposure prophylaxis & rabies,
        cbt & cord blood, ocd & knee, ocd & talus, ocd & lesion, ocd & elbow, aa & amyloidosis, aa & aneurysm,
        fgm & glucose, fgm & sensor, larc & rectal
    """,
}
"""Terms by label, separated by commas. Those under `N` are exceptions to shorter terms."""
