"""Products, local codes and their names are recognised, and ordinary care that only sounds sensitive is not."""

import subprocess
import sys
from zipfile import ZipFile

import pytest

from p2pledger.health.fhir.code_systems import NDC
from p2pledger.health.fhir.code_tables import judge, tag_labels
from p2pledger.health.fhir.default_codes import DEFAULT_CODES
from p2pledger.health.fhir.own_tables import read_table
from p2pledger.health.fhir.sensitivity import has_only_unknown_labels, has_security_label, marks
from p2pledger.primitives.errors import InvalidInput
from packages.code_tables import code_labels, product_labels, products_in

RXNORM, LOINC = "http://www.nlm.nih.gov/research/umls/rxnorm", "http://loinc.org"
LOCAL, HL7 = "https://hospital.example/codes", "http://terminology.hl7.org/CodeSystem/"


def concept(system, code, display=""):
    return {"coding": [{"system": system, "code": code, "display": display}]}


def labels(rows="", **elements):
    tables = [read_table(rows, "own.csv"), DEFAULT_CODES] if rows else [DEFAULT_CODES]
    return judge({"resourceType": "Observation", **elements}, tables)[0]


@pytest.mark.parametrize(
    ("system", "code", "expected"),
    [
        (RXNORM, "351266", {"OPIOIDUD"}),
        (RXNORM, "748856", {"SEX"}),
        (RXNORM, "855332", set()),
        *((NDC, biktarvy, {"HIV"}) for biktarvy in ("61958-2501-1", "61958-2501", "6195825011", "61958250101")),
        *((NDC, zoloft, {"PSY"}) for zoloft in ("0049-0050-01", "0049005001", "00049005001", "00049-0050-01")),
        *((NDC, antabuse, {"ETHUD"}) for antabuse in ("51285-523-02", "5128552302", "51285052302")),
        ("urn:oid:2.16.840.1.113883.6.69", "0069-4200-30", {"SEX"}),
        (NDC, "0069-0336-21", set()),  # The same ingredient, for pulmonary hypertension.
    ],
)
def test_a_product_is_known_by_its_code_alone(system, code, expected):
    assert judge({"code": concept(system, code)}, [DEFAULT_CODES]) == (expected, False)


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("HIV1/2 Ab", "HIV"),
        ("anti-hiv", "HIV"),
        ("AIDS", "HIV"),
        ("Tivicay 50mg", "HIV"),
        ("Dépression", "PSY"),
        ("ST depression, and a history of depression", "PSY"),
        ("Lithium level", "PSY"),
        ("Cipralex 10mg", "PSY"),
        ("Labor & Delivery", "SEX"),
        *((name, None) for name in ("Pain score 4 at rest", "Prostate core 10", "Trace amts", "DBT mammogram")),
        *((name, None) for name in ("Hives", "archive", "Hearing aids", "ST depression", "Lithium heparin tube")),
        *((name, None) for name in ("nirmatrelvir 150 MG / ritonavir 100 MG", "amitriptyline", "Call back today")),
    ],
)
def test_a_local_code_is_judged_by_its_display_name_or_text(name, expected):
    for code in (concept(LOCAL, "1", name), {"text": name}, concept(LOCAL, "1") | {"text": name}):
        assert labels(code=code) == ({expected} - {None})


def test_a_known_code_decides_for_its_own_concept_only():
    potassium = concept(LOINC, "2823-3") | {"text": "Potassium (HIV clinic profile)"}
    assert labels(code=potassium) == set()
    assert labels(code=potassium, reasonCode=[{"text": "HIV"}]) == {"HIV"}
    assert labels(type=concept(LOINC, "34117-2") | {"text": "Psychiatry admission note"}) == {"PSY"}


def test_titles_wards_and_named_medicines_are_read_but_not_people_reactions_or_advice():
    assert labels(content=[{"attachment": {"title": "Psychiatric report"}}]) == {"PSY"}
    assert labels(location=[{"location": {"display": "Addiction unit"}}]) == {"ETH"}
    assert labels(medicationReference={"reference": "Medication/1", "display": "Suboxone"}) == {"OPIOIDUD"}
    assert labels(contained=[{"resourceType": "Medication", "code": {"text": "clozapine"}}]) == {"PSY"}
    assert not labels(
        performer=[{"display": "Dr Sickle"}],
        reaction=[{"manifestation": [{"text": "anxiety"}], "description": "panic"}],
        dosageInstruction=[{"text": "not in pregnancy", "additionalInstruction": [{"text": "not in pregnancy"}]}],
    )
    assert not labels(resourceType="Patient", contact=[{"code": {"text": "psychiatrist"}}])


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("Valley Hospital & Behavioral Health", set()),
        ("Valley Medical Center and Mental Health Services", set()),
        ("Valley Psychiatric and General Hospital", set()),
        ("Valley General Hospital Psychiatry", {"PSY"}),
        ("Valley Hospital and Clinics, Psychiatry", {"PSY"}),
        ("Medical and Psychiatric Unit", {"PSY"}),
        ("Valley Psychiatric Hospital and Addiction Center", {"PSY", "ETH"}),
    ],
)
def test_a_place_that_offers_general_care_too_is_ordinary(name, expected):
    assert labels(serviceProvider={"display": name}) == labels(resourceType="Location", name=name) == expected
    assert "PSY" in labels(title=name)


@pytest.mark.parametrize("odd", [None, 7, "HIV?", [[]], {"coding": 1}, {"coding": [None, {"code": 1, "display": []}]}])
def test_a_malformed_concept_does_not_keep_the_others_from_being_read(odd):
    assert labels(code=odd, location=odd, reasonCode=[{"text": "HIV"}]) == {"HIV"}


def test_a_hospital_overrides_terms_and_products_and_adds_its_own_language():
    rows = f"text,Sucht*,ETH\ntext,Panic,N\n{LOCAL},7,N\n{NDC},0049-0050-01,N\n{LOINC},*,R\n"
    assert labels(rows, code={"text": "SUCHTAMBULANZ"}) == {"ETH"}
    assert labels(rows, code={"text": "panic"}) == labels(rows, code=concept(LOCAL, "7", "HIV")) == set()
    assert labels(rows, code=concept(NDC, "00049005001")) == set()
    assert labels(rows, code=concept(LOINC, "2823-3")) == {"R"}


@pytest.mark.parametrize("term", ["*", "a*", "...", "hiv &"])
def test_a_term_that_would_match_anything_or_nothing_is_refused(term):
    with pytest.raises(InvalidInput, match=r"own\.csv, line 1: .* is not a term"):
        read_table(f"text,{term},N\n", "own.csv")


def test_a_hospital_classifies_its_own_security_labels_but_not_those_of_hl7():
    rows = f"tag:urn:x,north,N\ntag:urn:x,sti,STD\ntag:none,old,N\nurn:x,*,N\ntag:{HL7}v3-Confidentiality,R,N\n"
    tags = tag_labels([read_table(rows, "own.csv"), DEFAULT_CODES])

    def tagged(*codes, system="urn:x"):
        return {"meta": {"security": [{"system": system, "code": code} for code in codes]}}

    assert marks(tagged("north"), tags) == marks(tagged("old", system=None), tags) == set()
    assert not has_security_label(tagged("north"), tags)
    assert marks(tagged("north", "sti"), tags) == {"STD"}
    assert marks(tagged("north", "vip"), tags) == {"R"} and has_only_unknown_labels(tagged("north", "vip"), tags)
    assert marks(tagged("R", system=f"{HL7}v3-Confidentiality"), tags) == {"R"}


@pytest.mark.slow
def test_the_large_tables_are_not_loaded_before_a_record_needs_them():
    script = "import p2pledger.health.fhir.default_codes as tables; assert tables._table.cache_info().currsize == 1"
    subprocess.run([sys.executable, "-c", script], check=True)


def test_the_builder_labels_codes_by_their_official_names(tmp_path):
    columns = "PRODUCTNDC PROPRIETARYNAME SUBSTANCENAME MARKETINGCATEGORYNAME PRODUCTTYPENAME PROPRIETARYNAMESUFFIX"
    columns += " NONPROPRIETARYNAME DOSAGEFORMNAME ROUTENAME ACTIVE_NUMERATOR_STRENGTH ACTIVE_INGRED_UNIT"
    rows = ["0001-0002 A RITONAVIR NDA", "00003-004 B WARFARIN NDA", "0005-0006 C LITHIUM HOMEOPATHIC"]
    with ZipFile(tmp_path / "source.zip", "w") as archive:
        archive.writestr("product.txt", "\n".join([columns, *(row + " x" * 7 for row in rows)]).replace(" ", "\t"))
    with ZipFile(tmp_path / "source.zip") as archive:
        assert product_labels(products_in(archive)) == {"00001-0002": "HIV", "00003-0004": "N"}
    assert code_labels([(RXNORM, "1", "clozapine 25 MG")], {}) == {RXNORM: {"1": "PSY"}}
