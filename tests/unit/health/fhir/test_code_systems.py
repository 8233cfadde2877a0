"""Classifications and security labels are recognised under their national names, in FHIR and in CDA."""

import pytest

from p2pledger.health.fhir.code_systems import ATC, ICD_9_CM, ICD_10, SNOMED
from p2pledger.health.fhir.code_tables import judge, tag_labels
from p2pledger.health.fhir.default_codes import DEFAULT_CODES
from p2pledger.health.fhir.file_contents import examine
from p2pledger.health.fhir.own_tables import read_table
from p2pledger.health.fhir.sensitivity import marks

GERMAN, FRENCH = "http://fhir.de/CodeSystem/bfarm/icd-10-gm", "https://smt.esante.gouv.fr/terminologie-cim-10"


def verdict(system, code, display="", rows=""):
    """Return the labels, or N, with a ? if the code is unclassified."""
    tables = [read_table(rows, "own.csv"), DEFAULT_CODES] if rows else [DEFAULT_CODES]
    labels, is_unknown = judge({"code": {"coding": [{"system": system, "code": code, "display": display}]}}, tables)
    return ("+".join(sorted(labels)) or "N") + "?" * is_unknown


def cda(content):
    return examine([f'<ClinicalDocument xmlns="urn:hl7-org:v3">{content}</ClinicalDocument>'.encode()]).coded


def test_icd_10_and_atc_are_known_under_their_national_names():
    icd_10 = f"""
        {GERMAN} {FRENCH} https://fhir.ee/CodeSystem/rhk10 https://uzis.cz/terminology/CodeSystem/mkn-10
        http://hl7.org.pl/fhir/CodeSystem/pl-icd10Condition-CS urn:oid:2.16.578.1.12.4.1.1.7110
        urn:oid:1.2.276.0.76.5.409 1.2.246.537.6.1.1999
        urn:oid:1.2.752.116.1.1.1.1.3 http://terminology.hl7.org/CodeSystem/icd10CM https://www.icd10.se/
        https://kostat.or.kr/CodeSystem/kcd-8 https://pcs.city.example/icd-10
        https://icd.who.int/browse10/2019/en urn:oid:1.2.643.5.1.13.13.11.1489 МКБ-10
    """
    atc = (
        "http://fhir.de/CodeSystem/bfarm/atc https://fhir.ee/CodeSystem/atc-ee urn:oid:1.2.276.0.76.5.1 urn:oid:1.2.3.4"
    )
    for systems, sensitive, ordinary in ((icd_10, "B20.4", "I10"), (atc, "J05AR03", "G01AF02")):
        for system in systems.split():
            assert (verdict(system, sensitive), verdict(system, ordinary)) == ("HIV", "N"), system


@pytest.mark.parametrize(
    ("system", "code", "display", "expected"),
    [
        ("urn:oid:1.2.208.176.2.4.12", "DF339", "", "PSY"),
        ("urn:oid:1.2.208.176.2.4.12", "DE11", "", "N"),
        ("urn:oid:1.2.208.176.2.4", "MN05AH02", "", "PSY"),
        (GERMAN, "U60.3!", "", "HIV"),
        (f"{ICD_10}-am", "U60.3", "", "N"),
        (GERMAN, "G20.0† F02.3*", "", "COGN"),
        (GERMAN, "I10.90 G", "", "N"),
        (FRENCH, "F03+01", "", "COGN"),
        (FRENCH, "Z71.70", "", "HIV"),
        (GERMAN, "Z51.87", "", "N?"),  # National additions,
        (GERMAN, "U98.1", "HIV", "HIV?"),
        (GERMAN, "B99.1", "HIV", "HIV"),  # a national subdivision,
        (ICD_10, "P05.1", "Small for gestational age", "N"),  # and a code whose meaning we know.
        (f"{ICD_10}-am", "Z63.71", "", "ETHUD"),
        ("urn:oid:2.16.156.10011.2.3.3.11", "F32.900x001", "", "PSY"),
        ("urn:oid:1.2.276.0.76.5.479", "I20105", "", "N?"),  # An Alpha-ID is a serial number.
        ("https://icd9.city.example", "042", "", "HIV"),
        (ATC, "J05AX99", "", "N?"),
        (ATC, "N02AE01", "buprenorphine", "N"),
        ("http://www.cms.gov/Medicare/Coding/ICD10", "B211010", "", "N"),
        (f"{ICD_10}-pcs", "GZ50ZZZ", "", "PSY"),
        ("https://fhir.hl7.org.uk/Id/opcs-4", "F10.4", "", "N?"),
        (ICD_9_CM, "042", "", "HIV"),
        (ICD_9_CM, "04.2", "", "N"),
        (ICD_9_CM, "94.27", "", "PSY"),
        (ICD_9_CM, "295", "", "PSY"),
        (ICD_9_CM, "960.0", "", "N"),
        ("urn:oid:2.16.840.1.113883.6.103", "E950.0", "", "PSY"),
        (SNOMED, "66557003", "No cognitive impairment", "N?"),
    ],
)
def test_a_code_is_read_as_its_own_edition_means_it(system, code, display, expected):
    assert verdict(system, code, display) == expected


@pytest.mark.parametrize(
    ("system", "code", "display", "expected"),
    [
        (ICD_9_CM, "V58.69", "Methadone maintenance", "OPIOIDUD"),
        (ICD_9_CM, "311", "Depression due to HIV", "HIV+PSY"),
        (ICD_9_CM, "764.90", "Fetal growth retardation", "N"),
        (ICD_9_CM, "760.2", "Fetus exposed to HIV", "HIV"),
        (FRENCH, "C46.0", "Sarcome de Kaposi de la peau", "HIV"),
        (FRENCH, "B59", "Pneumocystose (VIH)", "HIV"),
        (FRENCH, "P13.4", "Traumatisme obstétrical", "N"),
        ("urn:own", "B59", "Pneumocystosis in HIV", "HIV"),
        ("urn:own", "P05.1", "Small for gestational age", "N"),
        ("https://smt.esante.gouv.fr/terminologie-atc", "N02AE01", "buprénorphine", "N"),
    ],
)
def test_recognising_a_system_does_not_show_what_its_names_hide(system, code, display, expected):
    assert verdict(system, code, display, "urn:own,*,ICD-10\ntext,VIH,HIV") == expected


def test_a_broad_translation_does_not_silence_the_name_of_a_precise_code():
    code = '<value code="1" codeSystem="2.999.1.1" displayName="HIV neuropathy">'
    translation = '<translation code="357.4" codeSystem="2.16.840.1.113883.6.103"/>'
    assert judge(cda(f"{code}{translation}</value>"), [DEFAULT_CODES])[0] == {"HIV"}


def test_a_hospitals_stem_labels_a_medicine_that_is_ordinary_as_shipped():
    assert [verdict("urn:own", "1", "Diazepam 5 mg", rows) for rows in ("", "text,diazep*,PSY")] == ["N?", "PSY?"]


def test_a_hospitals_rows_under_a_national_name_keep_their_effect_and_their_scope():
    rows = f"{FRENCH},*,R\n{FRENCH},F32.1,N\n{ICD_9_CM},4*,R\n{GERMAN},U07.1!,R"
    for system, code in ((FRENCH, "I10"), (ICD_9_CM, "401.9"), (GERMAN, "U07.1!")):
        assert verdict(system, code, rows=rows) == "R"
    assert [verdict(system, "F32.1", rows=rows) for system in (FRENCH, ICD_10)] == ["N", "PSY"]


def test_cda_uses_the_same_names_and_the_same_rows():
    tables = [read_table("1.2.3.5,*,icd-10", "own.csv"), DEFAULT_CODES]
    for system in ('"1.2.276.0.76.5.409"', '"1.2.3.4" codeSystemName="CIM-10"', '"1.2.3.5"'):
        assert judge(cda(f'<value code="B24" codeSystem={system}/>'), tables)[0] == {"HIV"}


@pytest.mark.parametrize(
    ("system", "normal", "restricted"),
    [
        (SNOMED, "17621005", "263856008"),
        ("2.16.756.5.30.1.127.3.4", "1051000195109", "1141000195107"),
        ("2.16.840.1.113883.1.11.16926", "N", "V"),
        ("https://terminology.hl7.org/CodeSystem/v3-confidentiality", "normal", "R"),
        ("http://terminology.hl7.org/ValueSet/v3-ConfidentialityClassification", "N", "?"),
    ],
)
def test_what_calls_itself_normal_is_normal(system, normal, restricted):
    for code, expected in ((normal, set()), (restricted, {"R"})):
        assert marks({"securityLabel": [{"coding": [{"system": system, "code": code}]}]}) == expected
        assert marks(cda(f'<confidentialityCode code="{code}" codeSystem="{system}"/>')) == expected


def test_a_document_without_a_confidentiality_is_restricted_until_the_hospital_decides():
    document = cda('<confidentialityCode nullFlavor="NI"/>')
    own = read_table("tag:http://terminology.hl7.org/CodeSystem/v3-NullFlavor,NI,N", "own.csv")
    assert (marks(document), marks(document, tag_labels([own]))) == ({"R"}, set())
