"""Sensitive records count as sensitive: what the source has marked, and what their codes say."""

import json
from typing import Any

import pytest

from p2pledger.health.consent.contracts import PolicyException
from p2pledger.health.fhir.code_tables import CodeTable, judge
from p2pledger.health.fhir.default_codes import DEFAULT_CODES
from p2pledger.health.fhir.own_tables import read_table, read_value_set
from p2pledger.health.fhir.sensitivity import CODES, LABELS, excluded, restricted, within
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import InvalidInput
from tests.support.health.samples import labels_of

HL7 = "http://terminology.hl7.org/CodeSystem/"
SNOMED, LOINC, ICD_10_CM = "http://snomed.info/sct", "http://loinc.org", "http://hl7.org/fhir/sid/icd-10-cm"


def coding(code: str, system: str = "v3-ActCode") -> dict[str, str]:
    return {"system": HL7 + system, "code": code}


def marked(*security: Any) -> tuple[str, ...]:
    return labels_of({"resourceType": "Observation", "meta": {"security": list(security)}})


RESTRICTED = coding("R", "v3-Confidentiality")
PLACES: dict[str, dict[str, Any]] = {
    "itself": {"meta": {"security": [RESTRICTED]}},
    "contained": {"contained": [{"resourceType": "Condition", "meta": {"security": [RESTRICTED]}}]},
    "DocumentReference.securityLabel": {"securityLabel": [{"coding": [RESTRICTED]}]},
    "AuditEvent.entity.securityLabel": {"entity": [{"securityLabel": [RESTRICTED]}]},
    "Consent.provision.securityLabel": {"provision": {"provision": [{"securityLabel": [RESTRICTED]}]}},
    "Composition.confidentiality": {"confidentiality": "R"},
    "an element's own label": {
        "name": [{"extension": [{"url": "https://example.org/label", "valueCoding": RESTRICTED}]}]
    },
}


@pytest.mark.parametrize("place", PLACES)
def test_a_source_can_mark_a_record_in_every_place_that_r4_has_for_it(place: str) -> None:
    assert labels_of({"resourceType": "Basic", **PLACES[place]}) == ("R",)


@pytest.mark.parametrize("code", CODES)
def test_every_sensitivity_code_of_hl7_restricts(code: str) -> None:
    labels = marked(coding(code))
    assert "R" in labels and CODES[code] in labels


@pytest.mark.parametrize(
    "mark",
    [
        coding("V", "v3-Confidentiality"),
        coding("NORDSCLCD"),
        coding("TREAT", "v3-ActReason"),
        {"system": "https://hospital.example/labels", "code": "VIP-7"},
        {"code": "N"},
        {"display": "confidential"},
        "R",
        None,
    ],
)
def test_a_mark_that_is_not_known_restricts(mark: Any) -> None:
    assert marked(mark) == ("R",)


def test_marks_of_normal_records_and_of_their_quality_restrict_nothing() -> None:
    normal = [coding(code, "v3-Confidentiality") for code in "ULMN"]
    quality = [coding("SUBSETTED", "v3-ObservationValue"), coding("HTEST", "v3-ActReason")]
    assert marked(*normal, *quality) == ("N",)
    assert labels_of({"resourceType": "Encounter", "class": coding("IMP")}) == ("N",)


def test_laws_and_older_spellings_say_what_they_protect() -> None:
    assert marked(coding("42CFRPart2", "v3-ActUSPrivacyLaw")) == ("ETH", "R", "SUD")
    assert marked({"system": "http://hl7.org/fhir/v3/ActCode", "code": "HIV"}) == ("HIV", "R")
    assert marked({"system": "urn:oid:2.16.840.1.113883.5.25", "code": "N"}) == ("N",)


def test_a_newer_label_stands_beside_the_topic_that_older_consents_exclude() -> None:
    assert marked(coding("PSYTHPN")) == ("PSY", "PSYTHPN", "R")
    assert marked(coding("MST")) == ("MST", "R", "SDV")


def test_labels_reach_as_far_as_hl7s_tree_and_exclusions_further() -> None:
    """Who permits substance use disorders permits those of alcohol; who excludes them means drug abuse as well."""
    assert within("SUD") == ("ETHUD", "OPIOIDUD", "SUD")
    assert set(within("SPI")) >= {*within("BH"), *within("SUD"), "PSY"}
    assert excluded("SUD") == excluded("ETH") == ("ETH", "ETHUD", "OPIOIDUD", "SUD")


def test_all_labels_fit_into_an_exception_and_those_of_a_record_into_its_leaf() -> None:
    handles = tuple(sorted(label.encode().ljust(16) for label in within("R")))
    made = encode(PolicyException(labels=handles))
    assert decode(PolicyException, made, 4096).labels == handles
    most = restricted(LABELS.values())
    assert len(most) == 16 and {"R", "PSY", "HIV", "ETH"} <= set(most)


# Codes


def coded(system: str, code: str) -> dict[str, Any]:
    return {"resourceType": "Condition", "code": {"coding": [{"system": system, "code": code}]}}


@pytest.mark.parametrize(
    ("system", "code", "label"),
    [
        (ICD_10_CM, "B20", "HIV"),
        (ICD_10_CM, "F32.1", "PSY"),
        (ICD_10_CM, "f3210", "PSY"),
        ("http://fhir.de/CodeSystem/bfarm/icd-10-gm", "F11.2", "OPIOIDUD"),
        ("urn:oid:2.16.840.1.113883.6.90", "T74.11XA", "SDV"),
        (ICD_10_CM, "O80", "SEX"),
        (ICD_10_CM, "E84.0", "GDIS"),
        (ICD_10_CM, "I10", "N"),
        (ICD_10_CM, "F17.210", "N"),
        (ICD_10_CM, "T36.0X2A", "PSY"),
        (ICD_10_CM, "T50.92XS", "PSY"),
        (ICD_10_CM, "T71.113D", "VIO"),
        (ICD_10_CM, "T40.1X2A", "OPIOIDUD"),
        (ICD_10_CM, "F10.251", "PSY"),
        (ICD_10_CM, "F10.251", "ETHUD"),
        (ICD_10_CM, "T36.0X1A", "N"),
        (SNOMED, "86406008", "HIV"),
        (LOINC, "75622-1", "HIV"),
        ("http://www.nlm.nih.gov/research/umls/rxnorm", "6813", "OPIOIDUD"),
        ("http://www.whocc.no/atc", "N06AB03", "PSY"),
    ],
)
def test_the_default_table_knows_sensitive_codes(system: str, code: str, label: str) -> None:
    assert label in labels_of(coded(system, code))
    assert not judge(coded(system, code), [DEFAULT_CODES])[1]


def test_what_no_table_could_judge_is_told() -> None:
    """A code that nobody knows; not one beside it that is known, nor tags, units and states."""
    unknown = coded(SNOMED, "1")
    assert judge(unknown, [DEFAULT_CODES]) == (set(), True)
    assert judge(coded("https://hospital.example/codes", "A"), [DEFAULT_CODES])[1]
    unknown["code"]["coding"].append({"system": ICD_10_CM, "code": "I10"})
    assert not judge(unknown, [DEFAULT_CODES])[1]
    harmless = {
        "meta": {"tag": [{"system": "https://hospital.example/tags", "code": "export"}]},
        "valueQuantity": {"system": "http://unitsofmeasure.org", "code": "kg"},
        "status": {"coding": [coding("active", "condition-clinical")]},
    }
    assert not judge(harmless, [DEFAULT_CODES])[1]


def test_a_code_of_no_system_has_not_been_judged() -> None:
    """F20 may be schizophrenia, or a shelf in the pharmacy."""
    assert judge({"code": {"coding": [{"code": "F20"}]}}, [DEFAULT_CODES]) == (set(), True)


def test_a_custodians_table_comes_before_the_default_and_the_most_exact_row_first() -> None:
    own = read_table(f"system;code;label\n{ICD_10_CM};I10;R\n{ICD_10_CM};F3*;N\n{ICD_10_CM};F32.2;PSY+SDV\n", "own.csv")
    tables = [own, DEFAULT_CODES]
    assert labels_of(coded(ICD_10_CM, "I10"), tables) == ("R",)
    assert labels_of(coded(ICD_10_CM, "F32.1"), tables) == ("N",)
    assert labels_of(coded(ICD_10_CM, "F32.2"), tables) == ("PSY", "R", "SDV")
    assert labels_of(coded(ICD_10_CM, "F20"), tables) == ("PSY", "R")
    assert own.name.startswith("own.csv@")


def test_titles_and_remarks_above_a_table_are_no_part_of_it() -> None:
    for above in ("# By Dr. Roe, Dr. Doe, and others\n", "Sensitive codes;;\n", "sep=;\n"):
        table = read_table(f"{above}system;code;label\n{SNOMED};1;PSY\n", "own.csv")
        assert table.find(SNOMED, "1") == (2, ("PSY",))


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("a,b,PSY\na,c\n", "own.csv, line 2: the columns are system, code, label, and none may be empty"),
        ("a,b,SECRET\n", "own.csv, line 1: 'SECRET' is not an HL7 sensitivity code"),
        ("# nothing\n", "own.csv has no rows"),
        ("a,b,PSY\nsystem,code,label\na,c,HIV\n", "own.csv, line 1: this row is above the header row in line 2"),
    ],
)
def test_a_table_with_a_mistake_is_refused_with_its_line(text: str, reason: str) -> None:
    with pytest.raises(InvalidInput, match=reason):
        read_table(text, "own.csv")


def test_a_value_set_gives_all_its_codes_one_label() -> None:
    def value_set(**parts: Any) -> str:
        return json.dumps({"resourceType": "ValueSet", **parts})

    expanded = {"contains": [{"system": SNOMED, "code": "1", "contains": [{"system": SNOMED, "code": "2"}]}]}
    listed = {"include": [{"system": SNOMED, "concept": [{"code": "2"}]}]}
    for text in (value_set(expansion=expanded), value_set(compose=listed)):
        assert labels_of(coded(SNOMED, "2"), [read_value_set(text, "v", "HIV")]) == ("HIV", "R")
    with pytest.raises(InvalidInput, match=r"compose\.include\[0\] needs a terminology server"):
        read_value_set(value_set(compose={"include": [{"system": SNOMED, "filter": [{"op": "is-a"}]}]}), "v", "HIV")


def test_rows_for_the_same_code_do_not_add_up() -> None:
    table = CodeTable.of("t", [("s", "a", ("PSY",)), ("s", "a", ("HIV",))])
    assert table.find("s", "A") == (2, ("HIV",))
