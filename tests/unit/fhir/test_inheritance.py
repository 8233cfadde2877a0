"""Records take labels over from what they refer to and from what presents them."""

from typing import Any

import pytest

from p2pledger.fhir.inheritance import EarlierRecord, RecordLinks, inherited
from p2pledger.fhir.sensitivity import Label
from p2pledger.fhir.spans import ExtractedResource

PSY: set[Label] = {"PSY"}


def labelled(resources: list[dict[str, Any]], sensitive: str, *earlier: EarlierRecord) -> dict[str, set[Label]]:
    """What each has in the end where the one with this id is about psychiatry."""
    records = [RecordLinks.of(ExtractedResource(index, b"", one)) for index, one in enumerate(resources)]
    own = [PSY if one["id"] == sensitive else set[Label]() for one in resources]
    found = inherited(records, own, lambda: earlier)
    return {one["id"]: labels for one, labels in zip(resources, found, strict=True)}


def a(kind: str, name: str, **members: Any) -> dict[str, Any]:
    return {"resourceType": kind, "id": name, **members}


def to(reference: str) -> dict[str, str]:
    return {"reference": reference}


CONDITION = a("Condition", "c", subject=to("Patient/p"))
DRUG = a("MedicationRequest", "d", reasonReference=[to("Condition/c")], medicationReference=to("Medication/m"))


def test_a_drug_its_bill_and_its_name_are_as_sensitive_as_the_condition() -> None:
    """Over several steps; the same medicine for something else is not."""
    bill = a("Claim", "b", prescription=to("urn:uuid:d"))
    other = a("MedicationRequest", "o", medicationReference=to("Medication/m"))
    found = labelled([a("Medication", "m"), bill, DRUG, CONDITION, a("Patient", "p"), other], "c")
    assert found == {"m": PSY, "b": PSY, "d": PSY, "c": PSY, "p": set(), "o": set()}


def test_it_does_not_matter_how_files_are_cut() -> None:
    assert labelled([DRUG], "", ("Condition", "c", ("PSY",))) == {"d": PSY}
    assert labelled([DRUG], "", ("Observation", "c", ("PSY",))) == {"d": set()}


def test_people_pass_nothing_on_and_a_ward_only_to_what_tells_of_it() -> None:
    weight = a("Observation", "w", subject=to("Patient/p"), encounter=to("Encounter/e"))
    letter = a("DocumentReference", "l", context={"encounter": [to("Encounter/e")]})
    chart = [a("Patient", "p"), a("Encounter", "e"), weight, letter]
    assert labelled(chart, "p") == {"p": PSY, "e": set(), "w": set(), "l": set()}
    assert labelled(chart, "e") == {"p": set(), "e": PSY, "w": set(), "l": PSY}


def test_a_diagnosis_labels_its_visit_and_the_prescriptions_plans_and_bills_of_that_visit() -> None:
    """Measurements and other diagnoses of the visit stay normal, or the label would spread through the whole chart."""
    revealing = ("MedicationRequest", "CarePlan", "Claim", "QuestionnaireResponse", "RiskAssessment", "Flag", "Media")
    kinds = (*revealing, "Observation", "Condition")
    chart = [a(kind, kind, encounter=to("Encounter/e")) for kind in kinds]
    found = labelled([*chart, a("Encounter", "e"), CONDITION | {"encounter": to("Encounter/e")}], "c")
    assert {name for name, labels in found.items() if labels} == {"c", "e", *revealing}


def test_a_result_passes_on_the_labels_of_its_report() -> None:
    report = a("DiagnosticReport", "r", result=[to("Observation/o")])
    drug = a("MedicationRequest", "d", reasonReference=[to("Observation/o")])
    assert labelled([drug, a("Observation", "o"), report], "r") == {"d": PSY, "o": PSY, "r": PSY}


def test_a_scan_is_as_sensitive_as_the_document_that_presents_it() -> None:
    """And restricted where nobody knows which document that is."""
    letter = a("DocumentReference", "l", content=[{"attachment": {"url": "https://fhir.example/Binary/s"}}])
    assert labelled([letter, a("Binary", "s")], "l")["s"] == PSY
    assert labelled([letter, a("Binary", "s")], "") == {"l": set(), "s": set()}
    assert labelled([a("Binary", "s")], "") == {"s": {"R"}}


IDENTIFIER = {"system": "https://clinic.example/ids", "value": "7"}


@pytest.mark.parametrize(
    "reference",
    [
        {"identifier": IDENTIFIER},
        to("Condition?identifier=https://clinic.example/ids|7"),
        to("https://clinic.example/fhir/Condition?identifier=https%3A%2F%2Fclinic.example%2Fids%7C7"),
        to("Condition?_id=c"),
        to("https://other.example/Condition/99") | {"identifier": IDENTIFIER},
    ],
)
def test_a_record_is_found_by_whatever_a_reference_calls_it(reference: dict[str, Any]) -> None:
    drug = a("MedicationRequest", "d", reasonReference=[reference])
    assert labelled([CONDITION | {"identifier": [IDENTIFIER]}, drug], "c")["d"] == PSY


def test_a_scan_is_found_by_an_address_with_a_signature() -> None:
    letter = a("DocumentReference", "l", content=[{"attachment": {"url": "https://fhir.example/Binary/s?sig=1/2"}}])
    assert labelled([letter, a("Binary", "s")], "l")["s"] == PSY
