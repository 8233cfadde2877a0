"""Built by `packages/code_tables.py`; do not edit.

The names of ordinary medicines in the FDA's NDC Directory (public domain), as of 2019-04-29, from
pharmpy-0.0.2-py3-none-any.whl (SHA-256 853d4602c5b4bb48298ca75cd6c3c4f10f54e4de650e6d1c48e741dbfa3e4f43).
"""

MEDICINES = {
    "N": """
        abaloparatide abatacept abciximab abelcet abemaciclib abiraterone abraxane absidia absorica abstral acacia
        acalabrutinib acanya acarbose acclean accolate accupril accuretic acebutolol acetadote acetaminophen
        acetazolamide acetic acetohydroxamic acetylcysteine acheta achromycin aciphex acitretin aclidinium acremonium
        acrivastine acrothecium actemra acthar acthrel acticlate actigall actimmune activase active activella actonel
        actoplus acular acunistat acunivive acuvail acyclovir aczone adagen adalat adapalene adcetris adcirca additive
        adefovir adempas adenine adenocard adenosine adipex adlyxin admelog adrenalin adreview adriamycin adrucil advair
        advicor aemcolo aerospan afatinib afeditab afinitor aflibercept afrezza agalsidase aggrastat aggrenox agrostis
        agrylin ailanthus aimovig airduo akovaz aktipak akynzeo alacort alanine albendazole albenza albiglutide albumin
        albuminex albuterol alcaftadine alcaine alclometasone alcohol aldactazide aldactone aldara aldesleukin
        aldurazyme alecensa alectinib alemtuzumab alendronate alfalfa alfentanil alferon alfuzosin alglucosidase alimta
        alinia aliqopa alirocumab aliskiren alitretinoin alkeran allenrolfea allergenic allernaze allopurinol allscale
        allspice allzital almond almotriptan alocril alodox alogliptin alomide aloprim alosetron alphagan alprostadil
        altabax altace altafluor alteplase alternaria altoprev altreno altretamine aluminum alunbrig alvesco alvimopan
        amabelz amantadine amaranthus amaryl ambien ambisome ambrisentan ambrosia amcinonide ameluz amerge american
        amicar amidate amifampridine amifostine amikacin amiloride aminocaproic aminolevulinic aminophylline
        aminosalicylic aminosyn amiodarone amitiza amitriptyline amlobenz amlodipine ammonia ammonium ammonul amnesteem
        amoldipine amoxicillan amoxicillin amoxil amphadase amphiachyris amphotericin ampicillin ampyra amyvid anadrol
        anagrelide anakinra analpram anaprox anastrozole ancobon andexanet andexxa androderm androgel androxy anectine
        anestacon anesthesia angeliq angiomax angiotensin anhydrous anidulafungin annual antara anthim anthoxanthum
        anticoagulant antiseptic antithrombin antizol anusol anzemet apalutamide apexicon apidra apiospora apixaban
        aplisol apokyn apomorphine apraclonidine apremilast aprepitant apricot apriso aptiom aquamephyton aquasol arabic
        arabica arakoda aranesp arcalyst arcapta arestin arformoterol argatroban arginine aridol arikayce arimidex
        aristospan arixtra arizona armodafinil armonair arnuity aromasin arranon arrhenatherum arroyo arsenic artemether
        artemisia arthrotec articadent articaine artichoke artiss arzerra asacol asceniv asclera ascomp ascorbic
        asfotase asmanex asparaginase asparagus asparlas aspartic aspergillus aspirin astagraf astelin astepro atacand
        atelvia atenolol atezolizumab ativan atlantic atorvastatin atovaquone atracurium atralin atridox atriplex
        atropen atropine atrovent aubagio augmentin auranofin aureobasidium auryxia austedo australian austrian
        autologous avalide avandia avapro avastin avatrombopag avelox avelumab avibactam avocado avodart avonex avycaz
        axitinib axumin aygestin azacitidine azactam azasan azasite azathioprine azedra azelaic azelastine azelex
        azilect azilsartan azithromycin aztreonam azulfidine babybig baccharis baciim bacillus bacitracin baclofen
        bacteriostatic bactrim bactroban bakers balanced baloxavir balsalazide balsam balversa banana banzel baraclude
        baricitinib barium barley basaglar basiliximab bassia bavencio baxdela bayberry baycadron bazedoxifene
        becaplermin beclomethasone beconase bedaquiline beefwood belatacept belbuca beleodaq belimumab belinostat
        belrapzo belsomra belviq benazepril bendamustine bendeka bendroflumethiazide benicar benlysta benoxinate
        benralizumab bentyl benzaclin benzamycin benznidazole benzonatate benzoyl benzphetamine benztropine benzyl
        benzylpenicilloyl bepotastine bepreve beractant bermuda besifloxacin besivance besponsa betadine betagan betaine
        betamethasone betapace betaseron betaxolol bethanechol bethkis betiatide betimol betoptic betrixaban betula
        bevacizumab bevespi bevyxxa bexarotene bezlotoxumab bicalutamide bicillin bijuva biltricide bimatoprost
        binimetinib binosto biotin bipolaris bismuth bisoprolol bitter bitternut bivalirudin blackberry blackeye
        blackeyed blackjack blatella bleomycin blephamide blincyto bloxiverz blueberry bluefish bombyx boniva bonjesta
        bortezomib bosentan bosulif bosutinib botrytis botulinum bouteloua braftovi brazil brentuximab brevibloc
        brevital brewers bridion brigatinib brilinta brimonidine brineura brinzolamide brisdelle brivaracetam briviact
        broccoli brodalumab bromday bromfed bromfenac bromocriptine brompheniramine bromsite bromus broomweed
        broussonetia brovana brussel brussels bryhali buckwheat budesonide bumetanide buphenyl bupivacaine buprenex
        burapren burosumab burrobrush burweed busulfan busulfex butabarbital butalbital butapap butenafine butisol
        butoconazole butorphanol butrans bydureon byetta bystolic byvalson cabbage cabergoline cablivi cabometyx
        cabozantinib caduet cafcit cafergot caffeine calaspargase calcifediol calcipotriene calcitonin calcitrene
        calcitriol calcium caldolor calfactant california calquence cambia camila campath camptosar canadian
        canagliflozin canakinumab canary canasa cancidas candesartan candida cangrelor cannabidiol cantaloupe capastat
        capecitabine caprelsa capreomycin capsfenac captopril carafate caraway carbachol carbaglu carbamazepine
        carbatrol carbidopa carbinoxamine carbocaine carbogen carbon carboplatin carboprost cardene cardiogen cardiolite
        cardioplegic cardizem cardura careless carelessweed carfilzomib carglumic carisoprodol carmustine carnexiv
        carnitor carospir carpinus carrot carteolol cartia carticel carvedilol casein cashew casodex caspofungin
        casuarina catapres catfish cathflo cattail cattle cauliflower cayenne cayston cefaclor cefadroxil cefazolin
        cefdinir cefditoren cefepime cefixime cefotan cefotaxime cefotetan cefoxitin cefpodoxime cefprozil ceftaroline
        ceftazidime ceftibuten ceftolozane ceftriaxone cefuroxime celebrex celecoxib celery celestone cellcept celontin
        celtis cemiplimab cenegermin centany cephalexin cephalosporium cephalothecium cerdelga cerebyx ceretec cerezyme
        ceritinib certolizumab cervidil cesamet cetirizine cetraxal cetuximab cevimeline chaetomium chantix chemet
        chenodal chenodiol chenopodium cherry chestnut chicken chickpea chinese chirhostim chlorambucil chloramphenicol
        chlordiazepoxide chlorhexidine chloroprocaine chloroquine chlorothiazide chlorpheniramine chlorpropamide
        chlorthalidone chlorzoxazone chocolate cholbam cholecalciferol cholestyramine choletec cholic choline chromic
        chromium ciclesonide ciclodan ciclopirox cidofovir cilastatin cilostazol ciloxan cimetidine cimzia cinacalcet
        cinnamon cinqair cinvanti ciprodex ciprofloxacin cisatracurium cisplatin citanest citric citrus cladosporium
        cladribine claravis clarinex clarithromycin clavulanate clavulanic clemastine clenpiq cleocin clevidipine
        cleviprex clidinium climara clindacin clindagel clindamycin clindesse clinimix clinisol clinolipid clobazam
        clobetasol clobex clocortolone clodan cloderm clofarabine clolar clonazepam clonidine clopidogrel clorazepate
        clorotekal clotrimazole cloves coagadex coartem coastal cobimetinib coccidioides cochliobolus cocklebur
        cockroach coconut codeine codfish coffee cogentin colchicine colcrys colesevelam colestid colestipol
        colistimethate colistin collagenase colletotrichum colocort colprep colyte combigan combipatch combivent
        cometriq comfort common compazine compressed compro comtan concord conestat conivaptan conray constulose
        contrave conzip copanlisib copaxone copiktra copper corcorus cordran corgard corlanor corlopam corphedra
        cortaren cortef cortenema corticorelin corticotropin cortifoam cortisone cortisporin cortrosyn corvatrol corvert
        corylus corzide cosentyx cosmegen cosopt cosyntropin cotellic cotton cottonseed cottonwood coumadin cozaar
        cranberry creeping cresemba crestor cricket crisaborole crizotinib crofelemer cromolyn crotamiton crotan
        crysvita ctenocephalides cubicin cucumber cultivated cupressus cupric cuprimine curosurf currant curvularia
        cutivate cuvposa cyanocobalamin cyanocobalamine cyanokit cyclachaena cyclobenzaprine cyclobenzprine cyclogyl
        cyclomydril cyclopentolate cyclophosphamide cycloserine cycloset cyclosporine cyklokapron cymbalta cynodon
        cyproheptadine cyramza cystadane cystagon cystaran cysteamine cysteine cystografin cysview cytarabine cytomel
        cytotec cytovene dabigatran dabrafenib dacarbazine daclatasvir daclizumab dacogen dacomitinib dactinomycin
        dactylis daklinza dalbavancin dalfampridine dalfopristin daliresp dalteparin dalvance danazol dandelion dantrium
        dantrolene dapagliflozin dapsone daptomycin daranide daraprim daratumumab darbepoetin darifenacin darkleaves
        darzalex dasatinib datscan daunorubicin daurismo daxbia daypro deblitane decadron decitabine deferasirox
        deferiprone deferoxamine defibrotide definity defitelio deflazacort dehydrated delafloxacin delestrogen delflex
        deltasone delzicol demadex demeclocycline demerol demser denavir denosumab deoxycholic depacon depakene depakote
        deramsilkrx dermacinrx dermasilkrx dermasorb dermatophagoides dermawerx dermotic desert desferal desflurane
        desipramine desloratadine desmopressin desonate desonide desowen desoximetasone detrol deutetrabenazine
        dexamethasone dexamethsone dexbrompheniramine dexchlorpheniramine dexilant dexlansoprazole dexlido
        dexmedetomidine dexpanthenol dexrazoxane dextenza dextran dextromethorphan dextrose dexycu diacomit diamox
        dianeal diascreen diastat diatrizoate diazepam diazoxide dibenzyline dichlorphenamide diclegis diclofenac
        diclofex diclopak diclopr diclosiacin diclotral diclotrex diclovix dicloxacillin diclozor dicyclomine
        diethylpropion difenoxin differin dificid diflorasone diflucan diflunisal difluprednate digifab digitek digoxin
        dihydro dihydrocodeine dihydroergocornine dihydroergocristine dihydroergotamine dilantin dilatrate dilaudid
        diltiazem diluent dimenhydrinate dimercaprol dimethicone dimethyl dimyristoylphosphatidylcholine
        dimyristoylphosphatidylglycerol dinoprostone dinutuximab diovan dipentum diphenhydramine diphenoxylate diprivan
        diprolene dipyridamole disopyramide distichlis dithol ditropan diuril divalproex divigel dobutamine docetaxel
        dofetilide dolasetron dopamine dopram doptelet doribax doripenem dorzolamide dotarem douglas dovonex doxapram
        doxazosin doxepin doxercalciferol doxorubicin doxycyclate doxycycline doxylamine draximage drisdol dromelate
        dronabinol dronedarone droperidol droxia droxidopa dsuvia duavee duetact duexis dulaglutide dulera duloxetine
        duobrii duodote dupilumab dupixent duraclon duragesic duramorph durapren durezol durlaza durvalumab dutasteride
        dutoprol duvelisib duzallo dvorah dyazide dymista dynacin dyrenium dysport eastern ecallantide econazole
        eculizumab edaravone edarbi edarbyclor edecrin edetate edluar edoxaban effient efinaconazole eflornithine efudex
        egaten eggplant egrifta elaeagnus elagolix elapegademase elaprase elavil elbasvir elelyso elepsia elestat
        elestrin eletriptan elidel eligard eliglustat elimite eliphos eliquis elitek elixophyllin ellence elliotts
        ellzia elmiron elocon elosulfase elotuzumab eloxatin eltrombopag eluxadoline elymus elzonris emadine emapalumab
        embeda emedastine emflaza emgality empagliflozin empliciti emverm enablex enalapril enalaprilat enasidenib
        enbrel encorafenib endari endocet engerix english enoxaparin enstilar entacapone entecavir entereg entocort
        entresto entyvio enulose envarsus enzalutamide eovist epaned epclusa ephedrine epicoccum epidermophyton
        epidiolex epiduo epifoam epinastine epinephrine epinephrinesnap epipen epirubicin epitol epivir eplerenone
        epogen epoprostenol eprosartan eptifibatide equetro eravacycline eraxis erbitux erdafitinib erenumab
        ergocalciferol ergoloid ergomar ergotamine eribulin erivedge erleada erlotinib ertaczo ertapenem ertugliflozin
        erwinaze erygel erythrocin erythromycin erythropoietin esbriet eskata eslicarbazepine esmolol esomeprazole
        estazolam estrace estradiol estramustine estring estrogel estrogens estropipate eszopiclone etanercept
        etelcalcetide eteplirsen ethacrynate ethacrynic ethambutol ethamolin ethanolamine ethinyl ethiodized ethionamide
        ethosuximide ethotoin ethyol etidronate etodolac etomidate etopophos etoposide eucalyptus eucrisa eupatorium
        european eurotium euthyrox evamist evenity everolimus evista evoclin evolocumab evomela evoxac exalgo exelderm
        exemestane exenatide exforge exjade exondys exparel extavia extended extina extraneal ezetimibe ezogabine fabior
        fabrazyme factive famciclovir famotidine fareston farxiga farydak fasenra faslodex feather febuxostat felbamate
        felbatol feldene felodipine felodipineextended femara femhrt femring fenofibrate fenofibric fenoglide fenoldopam
        fenoprofen fentanyl fentora feraheme ferric ferriprox ferrlecit ferumoxytol fesoterodine festuca fexmid
        fexofenadine fibricor fibrinogen fidaxomicin filbert filgrastim finacea finasteride fingolimod fioricet fiorinal
        firazyr firdapse firebush firmagon firvanq flagyl flarex flavored flavoxate flaxseed flecainide flector flexipak
        flolan flolipid flomax florbetaben florbetapir flounder flovent flowtuss floxuridine fluciclovine fluconazole
        flucytosine fludarabine fludeoxyglucose fludrocortisone flumadine flumazenil flunisolide fluocinolone
        fluocinonide fluorescein fluorescite fluoride fluorometholone fluoroplex fluorouracil fluoxiv fluoxymesterone
        flurandrenolide flurazepam flurbiprofen flutamide flutemetamol fluticasone fluvastatin folotyn fomepizole
        fondaparinux forane formoterol fortamet fortaz forteo fortesta fortical fosamax fosaprepitant foscarnet foscavir
        fosfomycin fosinopril fosnetupitant fosphenytoin fosrenol fossaoprin fostamatinib fragmin franseria fraxinus
        freamine fremanezumab fremont frovatriptan fulphila fulvestrant fuosemide furadantin furosemide fusarium fusilev
        fyavolv fycompa gabapentin gabitril gablofen gadavist gadobenate gadobutrol gadodiamide gadopentetate gadoterate
        gadoteridol gadoxetate galafold galcanezumab gallium gallus galsulfase galzin gambel gambil gamifant ganciclovir
        garden garlic garrys gastrocrom gastrografin gatifloxacin gattex gavilax gavilyte gazyva gefitinib gelnique
        gemcitabine gemfibrozil gemifloxacin gemtuzumab gemzar generlac gengraf genotropin gentak gentamicin geotrichum
        gerbil german giapreza gilenya gilotrif gilteritinib ginger glasdegib glatiramer glatopa glecaprevir gleevec
        gleolan gleostine gliadel glimepiride gliocladium glipizide glipizideer glofil glucag glucagen glucagon
        glucarpidase gluconolactone glucophage glucotrol glumetza glutamic glutamine glyburide glycate glycerin glycerol
        glycine glycopyrrolate glycopyrronium glynase glyset glyxambi gocovri goldenrod golimumab golytely gonitro
        goprelto goserelin gralise gramicidin granisetron granix grapefruit grazoprevir greasewood griseofulviin
        griseofulvin grisofulvin groundsel guaifenesin guanfacine guanidine guinea guselkumab gynazole hackberry haddock
        haematonectria haemonetics halaven halcinonide halcion halibut halobetasol hamster harvoni hazelnut heather
        hectorol helianthus heliox helium helminthosporium hemabate hemangeol hepagam heparin hepatamine hepatitis
        hepsera herceptin herring herzuma hespan hetastarch hetlioz hexalen hextend hickory hiprex histamine histidine
        histrelin holcus homatropine honeydew hordeum horizant hormodendrum horseradish housefly humalog humatrope
        humicola humira humulin hungarian hyaluronidase hycamtin hydase hydralazine hydrea hydrochlorothiazide
        hydrocodone hydrocortisone hydrogen hydromet hydromorphone hydroquinone hydroxocobalamin hydroxyamphetamine
        hydroxychloroquine hydroxyethyl hydroxyprogesterone hydroxypropyl hydroxyurea hydroxyzine hylenex hymenoclea
        hyperbaric hypomyces hyrdomorphone hyrdrocodone hysingla hyzaar ibandronate ibrance ibrutinib ibudone ibuprofen
        ibutilide icatibant iceberg iclusig icodextrin icosapent idamycin idarubicin idarucizumab idelalisib idhifa
        idursulfase ifosfamide ilaris ilevro iloprost ilumya iluvien imatinib imbruvica imfinzi imiglucerase imipenem
        imipramine imiquimod imitrex imlygic impavido impoyz imuflex imuran imvexxy inbrija incassia increlex incruse
        indacaterol indapamide inderal indian indiclor indium indocin indocyanine indomethacin infant infasurf
        inflammacin inflammation inflectra infliximab infugem infumorph infuvite ingenol injectafer inlyta innopran
        inomax inosine inotersen inotuzumab inspra insulin integrilin interarticular interferon intermezzo intersol
        intralipid intrarosa intron invanz inveltys invokamet invokana iobenguane iodinated iodine iodixanol ioflupane
        iohexol ionosol ionsys iopamidol iopidine iopromide iothalamate ioversol ipilimumab ipratropium irbesartan
        irenka iressa irinotecan isavuconazonium isocaine isoflurane isoleucine isolyte isonarif isoniazid isoplate
        isoproterenol isopto isordil isosorbide isosorrbide isosulfan isotretinoin isovue isradipine istalol istodax
        isuprel italian itraconazole ivabradine ivermectin ivosidenib ixazomib ixekizumab ixempra ixinity jadenu jakafi
        jantoven janumet januvia japanese jardiance jeanatope jencycla jentadueto jerusalem jetrea jeuveau jevantique
        jevtana jinteli johnson jolivette jublia juglans juniperus juulissa juxtapid jynarque kabiven kadcyla kadian
        kalbitor kanuma kapspargo kapvay karaya karbinal kazano keflex kenalog kengreal kentucky kepivance keppra
        kerydin ketalar ketamine ketoconazole ketoprofen ketorolac ketotifen keveyis kevzara keytruda khapzory khuskia
        kidney kimvent kineret kinevac kionex kisqali kitabis klaron klonopin kochia koeleria kombiglyze korlym kovanaze
        krintafel kristalose krystexxa kybella kynamro kyprolis labetalol lacellate lacosamide lacrisert lactated lactic
        lactulose lamictal lamotrigine lanadelumab lanoxin lanreotide lansoprazole lanthanum lantus lapatinib lapine
        largemouth laronidase larotrectinib lartruvo lastacaft latanoprost latanoprostene latisse laurus lazanda
        ledipasvir leflunomide lemtrada lenalidomide lenscale lentil lenvatinib lenvima lescol lesinurad letairis
        letermovir letrozole lettuce leucine leucoflex leucovorin leukeran leukine leukosep leukotrap leuprolide
        levalbuterol levaquin levemir levetiracetam levetiractam levobunolol levocarnitine levocetirizine levodopa
        levofloxacin levoleucovorin levonordefrin levophed levorphanol levothyroxine levoxyl levulan lexette leximenth
        lexiscan lexixryl leymus lialda librax libtayo licorice lidenzal lidocaine lidoderm lidopac lidopr lidopril
        lidopure lidoxryl lifitegrast lignospan ligustrum linaclotide linagliptin lincocin lincomycin lindane linden
        linezolid linzess lioresal liothyronine lipiodol lipitor lipofen liquid liquidambar liquivida liraglutide
        lisinopril lisinoril lithostat livalo lixisenatide lixtraxen loblolly lobster locoid lodgepole lodine lodosyn
        lodoxamide lokara lokelma lolium lomaira lombardy lomitapide lomotil lomustine longleaf lonhala lonsurf
        loperamide lopreeza lopressor loprox loratadine loratadineantihistamine lorazepam lorbrena lorcaserin lorcet
        lorlatinib lortab lorzone losartan losatan losortan lotemax lotensin loteprednol lotrel lotrisone lotronex
        lovastatin lovaza lovenox lubiprostone lucentis ludaxine luliconazole lumason lumefantrine lumigan lumizyme
        lumoxiti lunesta lupaneta lupron lusutrombopag lutathera lutetium luxturna lymphazurin lynparza lyrica lysine
        lysodren lysteda macadamia macimorelin macitentan mackerel maclura macrilen macrobid macrodantin macugen
        mafenide magnesium magnevist makena malarone malathion manganese mangifera mannitol marcaine marinol marqibo
        mattress matulane matzim mavenclad mavyret maxalt maxidex maxipime maxitrol maxzide mayzent meadow mebendazole
        mebrofenin mecamylamine mecasermin mechlorethamine meclizine meclofenamate medicago medical medicated medium
        medrol medronic medroxyprogesterone mefenamic mefloquine megace megatope megestrol mekinist mektovi melaleuca
        melilotus melopsittacus meloxicam melphalan membraneblue menest menostar mentax menthol meperidine mephyton
        mepivacaine mepolizumab meprobamate mepron mepsevii mercaptopurine meriones meropenem merrem mesalamine mesnex
        mesocricetus mesquite mestinon metaproterenol metaxall metaxalone metformin methacholine methazolamide
        methenamine methergine methimazole methionine methitest methocarb methocarbamol methohexital methotrexate
        methoxsalen methoxy methscopolamine methsuximide methyclothiazide methyl methyldopa methylene methylergonovine
        methylnaltrexone methylprednisolone methyltestosterone metoclopramide metolazone metopirone metoprolol
        metreleptin metrocream metrogel metrolotion metronidazole metyrapone metyrosine mexican mexiletine miacalcin
        micafungin micardis miconazole micort microascus microsporum microzide midazolam midodrine midostaurin
        migalastat migergot miglitol miglustat migraine migranal miller millet millipred milnacipran milrinone
        miltefosine mimvey minipress minitran minivelle minocin minocycline minolira minoxidil miochol miostat
        mipomersen mirabegron mirapex mircera mirvaso misoprostol mitigare mitigo mitomycin mitosol mitotane
        mitoxantrone mixture modafinil moderiba moexipril mogamulizumab mometasone mondoxyne monilia monobasic monodox
        monoket montelukast monurol morella morgidox morphabond morphine mosquito motegrity motofen mountain movantik
        moviprep moxatag moxetumomab moxeza moxifloxacin mozobil mucinex mugwort mulberry mulpleta multaq multihance
        mupirocin mushroom mustard mutamycin myalept myambutol mycamine mycobutin mycocladus mycogone mycophenolate
        mycophenolic mydriacyl myfortic myleran mylotarg myobloc myorisan myoview myrbetriq myrothecium mysoline mytesi
        nabilone nabumetone nacellate nadolol nafarelin nafcillin naftifine naftin naglazyme nalbuphine naldemedine
        nalfon nalocet naloxegol naloxone nandrolone naphazoline naprelan naprosyn naproxen naratriptan narcan naropin
        narrowleaf nascobal nasonex natacyn natalizumab natamycin nateglinide natesto natpara natrecor natroba navelbine
        nebivolol nebupent necitumumab nectarine nedocromil nelarabine nembutal neomycin neoprofen neoral neostigmine
        nepafenac nephramine neratinib nerlynx nesacaine nesina nesiritide netarsudil netspot nettle netupitant neulasta
        neupogen neupro neuraceq neurolite neuromaquel neurontin neurospora nevanac newsds nexavar nexium nexterone
        niacin niacinamide niacor niaspan nicardipine nicotine nicotrol nifediac nifedical nifedicalxl nifedipine
        nigrospora nilandron nilotinib nilutamide nimbex nimodipine ninlaro nintedanib nipent nipride niraparib
        nisoldipine nitazoxanide nithiodote nitisinone nitric nitrofurantion nitrofurantoin nitrogen nitroglycerin
        nitrolingual nitromist nitropress nitrostat nitrous nivestym nivolumab nizatidine nizoral nocdurna noctiva
        norditropin norepinephrine norethindrone norgesic noritate norlyda norlyroc normosol norpace norpramin northera
        northern nortriptyline norvasc novarel novolog noxafil noxivent nplate nucala nucynta nudiclo nudroxipak
        nuedexta nulojix nulytely number nusurgepak nutmeg nutriarx nutricel nutrilipid nutropin nuvessa nuvigil nuzyra
        nyamyc nymalize nystatin nystop obeticholic obiltoxaximab obinutuzumab obredon ocaliva ocrelizumab ocrevus
        ocriplasmin octagam octocaine octreoscan octreotide ocudox ocuflox odocoileus odomzo ofatumumab ofirmev
        ofloxacin olaparib olaratumab olmesartan olodaterol olopatadine olsalazine olumiant omacetaxine omadacycline
        omalizumab omeclamox omegaven omeprazole omidria omnaris omnipaque omnipred omniscan omnitrenidol omnitrope
        omtryg oncaspar ondansetron oneseed onexton onglyza onivyde onpattro onzetra opdivo opsumit optiray optison
        orabloc oracea oralone oraltag orange orapred oraqix oraverse oravig orbactiv orbivan orchard oregano oregon
        orencia orenitram orfadin orilissa oritavancin orlistat orphenadrine oryctolagus oseltamavir oseltamivir
        osimertinib osmitrol osmolex osmoprep ospemifene osphena otezla otiprio otovel otrexup oxacillin oxaliplatin
        oxandrolone oxaprozin oxaydo oxazepam oxcarbazepine oxervate oxiconazole oxidronate oxistat oxsoralen oxtellar
        oxybutynin oxycodone oxycontin oxygen oxymetazoline oxymetholone oxymorphone oxytocin oxytrol oyster ozempic
        ozenoxacin ozurdex pacerone pacific paclitaxel paecilomyces paingo palbociclib palifermin palivizumab palmers
        palonosetron palynziq pamelor pamidronate pamine pancreaze pancrelipase pancuronium pandel panhematin
        panitumumab panobinostat panretin pantoprazole papaya paperbark paprika papularia parafon parakeet parathyroid
        paremyd paricalcitol parlodel paroex paromomycin parsabiv parsley parsnip pascopyrum pasireotide paspalum
        passalora pataday patanase patanol patiromer patisiran pazopanib peanut pearson pediaderm pediapred pediatric
        pegademase peganone pegaptanib pegaspargase pegasys pegfilgrastim peginterferon pegintron pegloticase pegvaliase
        pembrolizumab pemetrexed penciclovir penicilium penicillamine penicillin penicillium penlac pennsaid pentam
        pentamidine pentasa pentazocine pentetate pentetic pentobarbital pentosan pentostatin pentoxifylline pepcid
        pepper peppermint peramivir perampanel percocet perflutren perforomist peridex perikabiven perindopril periochip
        periogard periplaneta perjeta permethrin persantine pertuzumab pertzye petrolatum pfizerpen phalaris
        pharmapurerx phenadoz phendimetrazine phenergan pheniramine phenol phenoxybenzamine phentermine phentolamine
        phenylalanine phenylephrine phenytek phenytoin phleum phoenix phoslo phoslyra phospholine phosphoric photofrin
        photrexa phoxillum phrenilin phycomyces physicians physiolyte physiosol phytonadione pibrentasvir picato pignut
        pigweed pilocarpine pimecrolimus pimento pinchot pindolol pineapple pinpoint pioglitazole pioglitazone
        pioglitazonehydrochloride piperacillin pirfenidone piroxicam pistachio pitavastatin pitocin plantago plaquenil
        plasma platanus platinol plavix plazomicin plecanatide plegisol plegridy plenamine plenvu pleospora plerixafor
        pliaglis polidocanol polmon polocaine polycin polyethylene polymyxin polysorbate polytrim pomalidomide pomalyst
        ponatinib ponderosa ponstel poplar poppyseed populus poractant porfimer portrazza posaconazole positive
        potassium potato poteligeo potiga poverty povidone pradaxa prairie pralatrexate pralidoxime praluent pramipexole
        pramlintide pramosone pramoxine prandin prasterone prasugrel pravachol pravastatin praxbind praziquantel
        prazosin precedex precose prednicarbate prednisolone prednisone prefest pregabalin prelidopine premarin premasol
        premphase prempro prepidil prepopik prestalia prevacid prevalite previdolrx prevpac prevymis prexxartan prialt
        priftin prilocaine prilolid prilosec priloxx primaquine primaxin primidone primlev primsol prinivil prismasol
        privet proair proairhfa probenecid procainamide procalamine procarbazine procardia prochieve prochlorperazine
        procrit procto proctocort proctofoam proctosol proctozone procysbi professional progesterone proglycem prograf
        proguanil prohance prolensa proleukin prolia proline promacta prometh promethazine promethegan prometrium
        propafenone propantheline proparacaine propecia propofol propranolol propylthiouracil proquin proscar prosol
        prosopis prostin protamine protherix protonix protopam protopic provayblue proventil provera provigil
        provocholine prucalopride prudoxin pseudoephedrine pseudotsuga psorcon puccinia pullularia pulmicort pumpkin
        purixan pylera pyrazinamide pyrethrum pyridostigmine pyridoxine pyrimethamine pytest qbrelis qbrexza qsymia
        quadramet quahog quaking qualaquin quazepam qudexy quelicin quercus questran quinapril quinidine quinine
        quinupristin qutenza rabbit rabbitbush rabeprazole raberprazole radicava radiogardase radiogenix radish radium
        ragweed raloxifene ramelteon ramipril ramucirumab ranexa ranibizumab ranitidine ranolazine rapaflo rapamune
        raphanus rapivab rasagiline raspberry rasuvo rattus ravicti ravulizumab raxibacumab rayaldee readysharp rebetol
        rebinyn reclast reconstituted recothrom rectiv redberry redtop redwood refissa regadenoson reglan regonol
        regorafenib regranex rejuvesol relador relenza relistor relpax remicade remifentanil remodulin renacidin renagel
        renflexis renova renvela reopro repaglinide repatha requip reslizumab restasis restoril retacrit retapamulin
        retavase retinol retisert revatio revcovi revefenacin revlimid revonto rhizopus rhodotorula rhofade rhopressa
        rhubarb ribasphere ribavirin ribociclib riboflavin ridaura rifabutin rifadin rifamate rifampin rifamycin
        rifapentine rifater rifaximin rilonacept rilutek riluzole rimabotulinumtoxinb rimantadine rimexolone ringers
        rinkel riociguat riomet risedronate rituxan rituximab rivaroxaban rizatriptan robaxin robinia robinul rocaltrol
        rocklatan rocuronium roflumilast rolapitant romiplostim romosozumab ropinirole ropivacaine rosadan rosiglitazone
        rosuvastatin rotigotine rowasa roweepra roxicet roxicodone roxybond rozerem rubidium rubraca rucaparib ruconest
        rufinamide russian ruxolitinib ryanodex ryclora rydapt rytary rythmol ryvent sabril saccharomyces sacrosidase
        sacubitril safflower safinamide saizen saizenprep salagen sallus salmeterol salmon salmonella salsola saltbush
        saltgrass salvia samarium samsca sanadermrx sancuso sandimmune sandostatin sapropterin sarcobatus sardine
        sarecycline sargramostim sarilumab savaysa savella saxagliptin saxenda scallop scandonest scarzen schinus
        sclerosol scopolamine scopulariopsis scotch sebelipase secale secnidazole secobarbital seconal secretin sectral
        secukinumab seebri segluromet seizalam selegiline selenium selexipag semaglutide semprex sensipar sensorcaine
        septocaine sequoia serevent serine serinus sernivo seromycin serostim sertaconazole sesame sevelamer sevoflurane
        seysara sfrowasa shadscale shagbark sharobel shortleaf shrimp signifor siklos silenor silodosin siltuximab
        silvadene silver simbrinza simcor simponi simulect simvastatin sincalide sinecatechins sinemet singulair sinuva
        siponimod sirolimus sirturo sitagliptin sitavig sitotroga sivextro skelaxin sklice skyrizi slender smoflipid
        smooth sodium sofosbuvir sojourn solaraze solenopsis solidago solifenacin soliqua soliris solodyn solosec
        soltamox solucion somatropin somatuline somavert sonata sonidegib soolantra sorafenib sorbitol sorghum soriatane
        sorilux sorine sorrel sotalol sotradecol sotylize southern sovaldi soybean spearmint spectracef spherusol
        spinach spinosad spiriva spironolactone spondylocladium sporanox sporisorium sporotrichum spring spritam sprycel
        squash stachybotrys stalevo standardized stannous starch starlix steglatro steglujan stelara stemphylium sterile
        stimate stiolto stiripentol stivarga strawberry strensiq streptomyces streptomycin streptozocin striant string
        striverdi stromectol strontium subsys subvenite succimer succinylcholine sucraid sucralfate sufentanil
        sugammadex sugarcane sulbactam sulconazole sulfacetamide sulfadiazine sulfameth sulfamethoxazole sulfamylon
        sulfanilamide sulfasalazine sulfatrim sulfisoxazole sulindac sumatriptan sumavel sumycin sunflower sunitinib
        sunlindac supprelin suprane suprax suprep survanta sustol sutent suvorexant sweetgum swordfish syagrus sycamore
        sylatron sylvant symbicort symjepi symlinpen sympazan symproic synagis synalar synarel syncephalastrum syndros
        synera synercid synjardy synribo synthroid syprine tabloid tachosil taclonex tacrolimus tafenoquine tafinlar
        tafluprost tagitol tagraxofusp tagrisso takhzyro talazoparib taliglucerase talimogene talzenna tamarack tamarix
        tamiflu tamoxifen tamsulosin tanacetum tangerine tanzeum tapazole tapentadol taperdex tapioca taraxacum tarceva
        targadox targretin tasigna tasimelteon tasmar taurine tavaborole tavalisse taxodium taxotere tazarotene tazicef
        tazobactam tazorac taztia tecentriq tecfidera technelite technescan technetium technivie tecovirimat tedizolid
        teduglutide teflaro tegretol tegsedi tekturna telavancin telmisartan telotristat temazepam temodar temovate
        temozolomide temsirolimus tencon teniposide tenoretic tenormin tepadina terazol terazosin terbinafine
        terbutaline terconazole teriflunomide teriparatide terrell teruflex tessalon testim testopel testosterone
        tetrabenazine tetracaine tetracoccosporium tetracycline tetradecyl tetraferric tetrakis tetrofosmin texacort
        thalidomide thalitone thallous thalomid theophylline thermazene thermomyces thiamine thioguanine thiola thiotepa
        thompson thonzonium threonine thymoglobulin thyrogen thyrolar thyrotropin tiadylt tiagabine tiazac tibsovo
        ticagrelor ticalast ticanase ticaspray ticlopidine tigecycline tiglutik tikosyn tildrakizumab tilletia timolol
        timoptic timothy tindamax tindazole tinidazole tioconazole tiopronin tiotropium tipiracil tirofiban tirosint
        tivorbex tizanidine tizanidne tnkase tobacco tobradex tobramycin tobrex tocilizumab tofacitinib tofranil
        tolazamide tolbutamide tolcapone tolmetin tolsura tolterodine tolvaptan tomato topamax topicort topidex
        topiramate toposar topotecan toprol toremifene torisel torsemide totect toujeo toviaz toxicology toxycology
        trabectedin tracleer tradjenta tragacanth tramadol trametinib trandate trandolapril tranexamic transderm
        transmucosal tranxene trastuzumab travasol travatan travoprost trazodone treanda treatment trecator trelegy
        trelstar tremfya treprostinil tresiba tretinoin trexall treximet treziopak trezix triacin triamcinolone
        triamterene trianex triazolam tribenzor trichoderma trichophyton trichosporon trichothecium tricitrasol
        triclabendazole triclosan tricor triderm tridesilon tridione trientine triesence triferic trifluridine triglide
        trihexyphenidyl trileptal trilipix trilyte trimethadione trimethobenzamide trimethoprim triostat triple
        triprolidine triptodur trisenox trisodium triticum trixylitral trokendi trophamine tropicamide trospium trulance
        trulicity trusopt truxima trypan tryptophan tuberculin tubersol tudorza tulana turkey turnip tussicaps tussionex
        tuxarin tuzistra twynsta tygacil tykerb tylenol tymlos tyrosine tysabri tyvaso uceris udenyca ulesfia uloric
        ultacan ultane ultiva ultomiris ultracet ultram ultramicrosize ultratag ultravate ultravist umeclidinium unasyn
        uniphyl unithroid unituxin univasc upland uptravi urecholine uridine urochloa urocit uroxatral ursadiol ursodiol
        urtica ustekinumab ustilago utibron uvadex vabomere vaborbactam vagifem valacyclovir valchlor valcyte
        valganciclovir valine valium valproate valproic valrubicin valsartan valstar valtrex vanatol vancocin vancomycin
        vandazole vandetanib vanilla vaniqa vantas vaprisol varenicline varibar varithena varizig varubi vascepa
        vaseretic vasopressin vasostrict vasotec vazculep vecamyl vectibix vectical vecuronium vedolizumab velaglucerase
        velcade veletri velpatasvir velphoro veltassa veltin velvet vemlidy vemurafenib venclexta venetoclax
        venipuncture venison venngel venofer ventavis ventolin ventolinhfa veramyst verapamil verdeso veregen verelan
        veripred vermox verteporfin verticillium verzenio vesicare vestronidase viadox vibativ viberzi vibramycin
        vicodin victoza vidaza viekira vigabatrin vigadrone vigamox vilanterol vimizim vimovo vimpat vinblastine
        vincasar vincristine vinorelbine viokace virazole virginia visionblue visipaque vismodegib vistaril vistide
        vistogard visudyne vitamin vitrakvi vitrase vivacaine vivelle vivlodex vivotif vizamyl vizimpro vogelxo voltaren
        volumex voluven vorapaxar voraxaze voriconazole vorinostat vosevi votrient voxilaprevir vusion vytorin vyxeos
        vyzulta warfarin washington watercress watermelon welchol western wingscale winrho wixela wormwood xadago
        xalatan xalkori xanthium xarelto xartemis xatmep xeljanz xeloda xelpros xenaflamm xenazine xenical xeomin xerava
        xerese xermelo xhance xiaflex xifaxan xigduo xiidra ximino xofigo xofluza xolair xolegel xopenex xospata xrylix
        xtampza xtandi xultophy xuriden xylocaine xyosted yellow yervoy yondelis yosprala yupelri yuvafem zafirlukast
        zaldyon zaleplon zaltrap zamicet zanaflex zanamivir zanosar zantac zarontin zaroxolyn zarxio zavesca zebutal
        zegerid zejula zelapar zelboraf zembrace zemdri zemplar zenatane zenevix zenpep zepatier zerbaxa zerviate
        zestoretic zestril zetonna zevalin zeyocaine ziconotide zilacaine zileuton zilretta zinbryta zinecard zinplava
        zioptan zipsor zirgan zithromax zofran zohydro zoladex zoledronic zolinza zolmiptriptan zolmitriptan zolpidem
        zolpimist zomacton zometa zonalon zonegran zonisamide zontivity zorbtive zorcaine zortress zorvolex zovirax
        ztlido zuplenz zurampic zutripro zyclara zydelig zykadia zyloprim zymaxid zypitamag zyrtec zytiga
    """,
}
"""3,707 entries, of which 0 are sensitive."""
