"""The built-in table of sensitive codes, which applies unless a custodian's own table overrides it.

The table is model-labelled: a language model chose the codes and their labels, and no clinician, coder or court has
checked them. The model compared the ICD-10 codes with the titles of ICD-10-CM 2026 (`python -m tests.sensitive_titles`)
and with AHRQ's Elixhauser list of 2026, both in the public domain. It compared some SNOMED CT and LOINC codes with the
value sets of the SHIFT Task Force (CC-BY-4.0). For ATC, CPT, RxNorm and most of SNOMED CT and LOINC there was no open
source to compare with.

The table lists individual codes, with descriptions in our own words. The code systems belong to others, whose terms of
use apply: SNOMED CT (SNOMED International), LOINC (Regenstrief Institute), RxNorm (NLM), ATC and ICD-10 (WHO),
ICD-10-CM (CDC), CPT (AMA).

ICD-10, with its national editions, and ATC are classified completely. For SNOMED CT, LOINC, RxNorm and CPT this file
lists some common codes. `built_tables` adds more of them, and the NDCs of products. Any other code is unclassified, and
is judged by its display name and text (`default_terms`).
"""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import cache

from p2pledger.fhir.code_tables import ICD_10, NDC, TEXT, CodeTable, Labels, labels_in
from p2pledger.fhir.default_terms import OTHER_NAMES, TERMS
from p2pledger.fhir.sensitivity import LABELS
from p2pledger.fhir.terms import Term, index_terms

_SNOMED = "http://snomed.info/sct"
LOINC = "http://loinc.org"
_RXNORM = "http://www.nlm.nih.gov/research/umls/rxnorm"
_ATC = "http://www.whocc.no/atc"
_COVERAGE = "http://terminology.hl7.org/CodeSystem/v3-ActCode"

_CODES: Mapping[str, Mapping[str, str]] = {
    ICD_10: {
        "N": "* F17*",  # all unlisted codes; tobacco
        "PSY": """
            F06* F07* F09 F2* F3* F4* F5* F60* F61* F62* F63* F68* F69* F9* O90.6 O99.34* P04.15 P04.1A R44* R45*
            R46.2 R46.8* T14.91* T42.4* T43.0* T43.1* T43.2* T43.3* T43.4* T43.5* T43.8* T43.9* X6* X7* X80* X81* X82*
            X83* X84* Y87.0 Z03.2 Z04.6 Z13.3* Z72.81* Z81.8 Z86.5* Z91.5*
        """,  # and self-harm
        "COGN": "F0* F06.7* G30* G31.0* G31.1 G31.8* G31.9",
        "DVD": "F7* F8*",
        "ETHUD": """
            E24.4 F10* G31.2 G62.1 G72.1 I42.6 K29.2* K70* K85.2* K86.0 O35.4* O99.31* P04.3 Q86.0 R78.0 T51* X45*
            Y15* Y90* Y91* Z02.83 Z50.2 Z71.4* Z72.1 Z81.1
        """,
        "OPIOIDUD": "F11* P04.14 T40.0* T40.1* T40.2* T40.3* T40.4* T40.6* T50.7*",
        "SUD": """
            F12* F13* F14* F15* F16* F18* F19* O35.5* O99.32* P04.16 P04.17 P04.4* P04.81 P96.1 R11.16 R78.1 R78.2
            R78.3 R78.4 R78.5 T40.5* T40.7* T40.8* T40.9* T43.6* Z50.3 Z63.72 Z71.5* Z72.2 Z81.3 Z81.4 Z86.4
        """,
        "HIV": "B20* B21* B22* B23* B24* B97.35 E88.14 F02.4 O98.7* R75* Z11.4 Z20.6 Z21* Z29.81 Z71.7 Z83.0",
        "STD": """
            A50* A51* A52* A53* A54* A55* A56* A57* A58* A59* A60* A63* A64* N34.1 O98.1* O98.2* O98.3* Z11.3 Z20.2
            Z22.4
        """,
        "SEX": """
            A34 F52* F65* F66* G44.82 M83.0 N46* N52* N53* N96* N97* N98* O* R37 T38.4* T83.3* Z30* Z31* Z32* Z33*
            Z34* Z35* Z36* Z37* Z39* Z3A* Z64.0 Z70* Z72.5* Z79.3 Z86.32 Z87.5* Z92.0 Z97.5 Z98.5* Z98.870
        """,  # and pregnancy
        "GENDER": "F64* Z87.890",
        "SDV": """
            O9A.3* O9A.4* O9A.5* T74* T76* Y06* Y07* Z04.4* Z04.5 Z04.7* Z04.81 Z04.82 Z56.81 Z61.4 Z61.5 Z61.6
            Z62.81* Z65.4 Z69* Z91.41* Z91.42*
        """,
        "VIO": "X85* X86* X87* X88* X89* X9* Y00* Y01* Y02* Y03* Y04* Y05* Y08* Y09*",
        "GDIS": """
            D56* D58* D59.32 D64.0 D66* D67* D68.0* D68.1* D68.2* D69.42 D72.0 D80.0 D82.3 D89.44 E34.32* E70* E71*
            E72* E74* E75* E76* E77* E79.82 E80* E83.0* E83.1* E83.32 E84* E88.0* G10* G11* G12* G24.1 G60.0 G60.2
            G71* H18.5* H31.2* H35.5* H47.22 I67.858 I78.0 K00.5 N07* Q78.0 Q79.6* Q82.0 Q85* Q87* Q9* QA0* Z05.41
            Z13.7* Z14* Z15* Z31.43* Z31.44* Z31.5 Z71.83 Z84.81
        """,
        "SCA": "D57* H36.81* H36.82*",
    },
    _ATC: {
        # all unlisted codes; drugs used only for hepatitis B; for COVID-19; for nausea
        "N": "* J05AF08 J05AF10 J05AF11 J05AF12 J05AE30 N05AB04 N05AD08",
        "PSY": "N05A* N05B* N06A* N06BA* N06C*",
        "COGN": "N06D*",
        "ETHUD": "N07BB*",
        "OPIOIDUD": "N07BC*",
        "HIV": "J05AE* J05AF* J05AG* J05AJ* J05AR* J05AX07 J05AX09 J05AX29",
        "SEX": "G02* G03A* G03G* G03XB* G04BE*",
    },
    _SNOMED: {
        # disorders in general, depressions, bipolar, schizophrenia, psychosis, personality, adjustment; anxieties,
        # compulsion, post-traumatic stress; eating disorders; suicidal thoughts, attempts, screening, attention deficit
        "PSY": """
            74732009 35489007 370143000 36923009 78667006 13746004 58214004 69322001 33449004 20010003 17226007
            197480006 21897009 48694002 80583007 371631005 191736004 47505003
            72366004 56882008 78004001
            6471006 82313006 171207006 406506008
            310496002 1376001 192127007 86849004 287182007 287185009 287191006 287193009 44301001 183401008
            720433000 444175001 228557008 90407005 88848003 372767007
        """,  # last two rows: more of the same disorders; questionnaires, therapies, visits, fluoxetine
        "COGN": "52448006 26929004 230265002 386257007",  # dementia
        "DVD": "408856003 41040004 110359009",  # autism, Down's syndrome, intellectual disability
        "ETHUD": "7200002 15167005 25702006 10939881000119105",  # dependence, abuse, intoxication, unhealthy drinking
        "OPIOIDUD": "5602001 75544000 145121000119106 425741009",
        # overdose, misuse, abuse; rehabilitation, therapy, counselling, detoxification; dependence; cocaine, cannabis
        "ETH": """
            55680006 361055000 66214007 26416006 56876005 266707007 60112009 61480009 191816009
            78267003 31956009 37344009 85005007 6525002 724713006 1149222004
        """,
        "HIV": "86406008 62479008 91947003 165816005 31676001",  # infection, AIDS, without symptoms, positive, test
        # any, gonorrhoea, syphilis, chlamydia, herpes; their tests
        "STD": "8098009 15628003 76272004 105629000 33839006 310861008 165829005 269828009",
        # pregnancy, its test, scan and visits; miscarriages, ectopic, terminated; sterilisation, implants, coils
        "SEX": """
            72892002 77386006 252160004 169230002 424441002 424619006
            19169002 156073000 17369002 34801009 57797005
            267020005 301807007 755621000000101 46706006 65200003
            134435003 274804006 225158009 47200007 271442007 275833003 169673001 398254007 198992004 183460006 31208007
            237001001 85548006 236974004 177157003 386216000 11466000 85116003 35999006 236931002 445912000 609496007
            10383002 714812005 386394001 169762003 79586000 161744009
        """,
        "GENDER": "93461009",
        "SDV": "706893006 397940009",  # partner abuse, child abuse
        "VIO": "424393004",
        # cystic fibrosis with its complications and tests, Huntington's disease; prenatal tests
        "GDIS": """
            190905008 67799006 86964003 444260001 707418001 707577004 427089005 58756001
            443529005 267253006
        """,
        "SCA": "127040003 417357006",
    },
    LOINC: {
        "HIV": "75622-1 56888-1 20447-9 7917-8 7918-6 29893-5 31201-7 25835-0 25836-8 68961-2",  # serology, RNA
        "PSY": "44249-1 44261-6 89204-2 55757-9 55758-7 69737-5 70274-6 34788-0",  # PHQ, GAD-7, consultation note
        "COGN": "72106-8",  # MMSE
        "ETHUD": "72109-2 75626-2",  # AUDIT-C
        "ETH": "82667-7",  # DAST-10
        "SDV": "76504-0",  # HARK
        "STD": "21613-5 24111-7 20507-0 22461-8",  # chlamydia, gonorrhoea, syphilis
        "SEX": "82810-3 2106-3 2118-8 11778-8 76690-7",  # pregnancy, hCG, date of delivery; sexual orientation
        "GENDER": "76691-5",
        "GDIS": "69548-6 51969-4 81247-9 55233-1",  # variants and reports of them
    },
    _RXNORM: {
        "ETHUD": "3554 82819",  # disulfiram, acamprosate
        "OPIOIDUD": "6813 1819 7243",  # methadone, buprenorphine, naltrexone
        # zidovudine, lamivudine, efavirenz, abacavir, emtricitabine, tenofovir; dolutegravir, raltegravir, darunavir,
        # atazanavir, ritonavir, lopinavir, nevirapine
        "HIV": """
            11413 68244 195085 190521 276237 117466
            1433868 719872 460132 343047 85762 195088 53654
        """,
        # clozapine, olanzapine, quetiapine, risperidone, aripiprazole, haloperidol, lithium; fluoxetine, sertraline,
        # citalopram, escitalopram, paroxetine, venlafaxine, bupropion, mirtazapine, duloxetine, amitriptyline
        "PSY": """
            2626 61381 51272 35636 89013 5093 6448
            4493 36437 2556 321988 32937 39786 42347 15996 72625 704
        """,
    },
    "http://www.ama-assn.org/go/cpt": {
        "PSY": """
            80159 80173 80178 80342 90785 90791 90792 9083* 9084* 9085* 9086* 9087* 9088* 90899 96127 9613* 96146 99484
            99492 99493 99494
        """,  # drug levels; therapy, assessment and care
        "COGN": "99483",
        "DVD": "9715*",
        "ETHUD": "80320 80321 80322 82075 82077",
        "ETH": "80305 80306 80307 80324 80325 80326 80348 80349 80353 80356 80358 80359 80361 83992 99408 99409",
        "HIV": "86360 86361 86689 86701 86702 86703 87389 87390 87391 87534 87535 87536 87537 87538 87539 87806 87901",
        "STD": "86592 86593 86780 87110 87490 87491 87492 87563 87590 87591 87592 87660 87661 87808 87810 87850",
        "SEX": """
            11976 54400 54401 54405 55250 55400 57170 58300 58301 58321 58322 58323 58600 58605 58611 58615 58670 58671
            58970 58974 58976 59* 7680* 7681* 81025 84702 84703 8925* 8926* 8927* 8928* 8929* 893*
        """,  # contraception, fertility and pregnancy
        "GENDER": "55970 55980",
        "SDV": "99170",
        "GDIS": """
            81162 81163 81164 81165 81166 81167 81212 81215 81216 81217 81220 81225 81226 81227 81229 81240 81241 81243
            81256 81271 81291 81292 81295 81298 81317 81329 81412 81415 81418 81420 81425 81432 81435 81443 96040 96041
        """,
    },
    "http://hl7.org/fhir/sid/cvx": {"N": "*"},  # vaccines
    _COVERAGE: {"PSY": "MENTPOL", "ETH": "SUBPOL"},  # insurance for one kind of treatment
}


def _rows() -> Iterator[tuple[str, str, Labels]]:
    for system, by_label in _CODES.items():
        for label, codes in by_label.items():
            yield from ((system, code, (LABELS[label],)) for code in codes.split())


def _further_reasons(table: CodeTable) -> Iterator[tuple[str, str, Labels]]:
    """Yield rows for ICD-10 codes whose later characters add a label to those of their prefix.

    These characters say whether a poisoning was self-harm (2) or an assault (3), which ICD-10-CM puts before the
    encounter type, and whether a substance caused a mood disorder (4) or a psychosis (5).
    """
    causes = [f"T{number}{digit}" for number in (*range(36, 66), 71) for digit in "0123456789ABZ"]
    found = [
        (f"{cause}{one}{intent}", label) for cause in causes for one in "X0123456789" for intent, label in _INTENTS
    ]
    found += [(f"{cause}{intent}X", label) for cause in causes for intent, label in _INTENTS]
    substances = [f"F1{digit}" for digit in range(10) if digit != 7]
    found += [(f"{one}{use}", "PSY") for one in substances for use in ("5", "14", "15", "24", "25", "94", "95")]
    for beginning, label in found:
        known = table.find(ICD_10, beginning)
        assert known is not None, "the row * matches every ICD-10 code"
        yield ICD_10, f"{beginning}*", tuple(sorted({LABELS[label], *known[1]} - {"N"}))


def written_terms() -> Iterator[Term]:
    """Yield the terms of `default_terms`."""
    return (Term.of(term, (LABELS[label],)) for label, terms in TERMS.items() for term in terms.split(","))


def _by_code(by_label: Mapping[str, str]) -> dict[str, Labels]:
    found: dict[str, Labels] = {}
    for label, codes in by_label.items():
        found |= dict.fromkeys(codes.split(), labels_in(label, "a built table"))
    return found


@cache
def _terms() -> CodeTable:
    from p2pledger.fhir.built_tables.brands import BRANDS

    brands = (Term.of(brand, labels) for brand, labels in _by_code(BRANDS).items())
    return CodeTable(_NAME, {}, {}, index_terms([*brands, *written_terms()]))


@cache
def _products() -> CodeTable:
    from p2pledger.fhir.built_tables import ndc

    return CodeTable(_NAME, {}, {NDC: _by_code(ndc.NDC)})  # A product's code is the beginning of its packages' codes.


@cache
def _common_codes() -> CodeTable:
    from p2pledger.fhir.built_tables import common_codes as built

    by_system = {LOINC: built.LOINC, _RXNORM: built.RXNORM, _SNOMED: built.SNOMED}
    return CodeTable(_NAME, {system: _by_code(codes) for system, codes in by_system.items()}, {})


@cache
def ordinary_medicines() -> frozenset[str]:
    """Return the words by which a text names an ordinary medicine: ingredients and brands, in lower case."""
    from p2pledger.fhir.built_tables.medicines import MEDICINES

    return frozenset((*MEDICINES["N"].split(), *OTHER_NAMES.split()))


def sensitive_loinc_codes() -> list[str]:
    """Return the LOINC codes that the built-in table labels as sensitive, sorted."""
    known = {**_common_codes().codes[LOINC], **DEFAULT_CODES.codes[LOINC]}
    return sorted(code for code, labels in known.items() if labels != ("N",))


_INTENTS = (("2", "PSY"), ("3", "VIO"))
_NAME = "p2pledger-3"
"""Increase the number whenever a code, term or label changes."""
DEFAULT_CODES = replace(
    CodeTable.of(_NAME, [*_rows(), *_further_reasons(CodeTable.of(_NAME, _rows()))]),
    more={TEXT: _terms, NDC: _products, **dict.fromkeys((LOINC, _RXNORM, _SNOMED), _common_codes)},
)
