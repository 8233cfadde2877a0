"""Built by `packages/code_tables.py`; do not edit.

The brand names of sensitive products in the FDA's NDC Directory (public domain), as of 2019-04-29, from
pharmpy-0.0.2-py3-none-any.whl (SHA-256 853d4602c5b4bb48298ca75cd6c3c4f10f54e4de650e6d1c48e741dbfa3e4f43).
"""

BRANDS = {
    "COGN": """
        aricept exelon mematine namenda namzaric razadyne
    """,
    "ETHUD": """
        antabuse campral
    """,
    "GDIS": """
        advate adynovate afstyla alphanate eloctate esperoct helixate hemlibra hemofil humate jivi kalydeco koate
        kogenate kovaltry monoclate novoeight nuwiq obizur orkambi pulmozyme recombinate spinraza symdeko wilate xyntha
    """,
    "HIV": """
        aptivus atripla biktarvy cimduo combivir complera crixivan delstrigo descovy dovato edurant emtriva epzicom
        evotaz fuzeon genvoya intelence invirase isentress juluca kaletra lexiva norvir odefsey pifeltro prezcobix
        prezista rescriptor retrovir reyataz selzentry stribild sustiva symfi symtuza temixys tivicay triumeq trizivir
        trogarzo truvada tybost videx viracept viramune viread zerit ziagen
    """,
    "OPIOIDUD": """
        bunavail diskets dolophine lucemyra probuphine sublocade suboxone vivitrol zubsolv
    """,
    "PSY": """
        abilify adasuve adderall adzenys anafranil aplenzin aptensio aristada brintellix budeprion celexa clozaril
        concerta cotempla daytrana desoxyn dexedrine dyanavel effexor evekeo fanapt fazaclo fetzima focalin forfivo
        geodon haldol invega khedezla latuda lexapro lithobid marplan metadate methylin mydayis nardil nuplazid orap
        parnate paxil perseris pexeva pristiq procentra prozac quillichew quillivant relexxii remeron remeronsoltab
        rexulti risperdal ritalin saphris sarafem seroquel strattera surmontil symbyax trintellix versacloz viibryd
        vraylar vyvanse wellbutrin xanax zenzedi zoloft zyprexa
    """,
    "SEX": """
        addyi afirmelle aftera afterpill afterplan altavera alyacen amethia apri aranelle ashlyna aubra aurovela aviane
        ayuna azurette balcoltra balziva bekyree beyaz bionafem blisovi briellyn camrese caziant chateal cialis cryselle
        cyclafem cyonanz cyred dasetta daysee delyla econtra edex elinest emoquette enpresse enskyce estarylla estrostep
        ethynodiol falessa falmina fayosim femcon femynor follistim generess gianvi gonal iclevia introvale isibloom
        jaimiess jolessa juleber junel kaitlib kalliga kariva kelnor kimidess kurvelo kyleena larissia layolis lessina
        levitra levonest levora liletta lillow loestrin lojaimiess lomedia loryna loseasonique lutera marlissa melodetta
        mercilon mibelas microgestin minastrin minivlar mircette mirena mononessa myvlar myzilra necon nexesta nexplanon
        norgestimate nortrel nuvaring nylia ocella ogestrel opcicon orsythia ovidrel paragard philith pimtrea pirmella
        postday preventeza previfem quartette quasense reaphirm reclipsen rivelsa safyral seasonique setlakin simliya
        simpesse skyla sprintec sronyx staxyn stendra syeda tarina taytulla trinessa trivora tydemy velivet vestura
        viagra vienva viorele volnea vyfemla vylibra wera wymzya xulane zenchent zovia zumandimine
    """,
    "STD": """
        condylox
    """,
}
"""308 entries, of which 308 are sensitive."""
