"""Records take labels over from what they refer to and from what presents them."""

from pathlib import Path
from typing import Any

import pytest

from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.health.fhir.inheritance import EarlierRecord, RecordLinks, inherited
from p2pledger.health.fhir.sensitivity import Label
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.primitives.errors import InvalidInput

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


def test_people_pass_nothing_on() -> None:
    chart = [a("Patient", "p"), a("Observation", "w", subject=to("Patient/p"))]
    assert labelled(chart, "p") == {"p": PSY, "w": set()}


def coded(system: str, code: str) -> dict[str, Any]:
    return {"coding": [{"system": system, "code": code}]}


DELIRIUM, LOCAL = coded("http://hl7.org/fhir/sid/icd-10", "F05"), coded("urn:local", "1")
PSYCHIATRY = coded("http://terminology.hl7.org/CodeSystem/v3-ActCode", "PSY")
MARKED = {"security": PSYCHIATRY["coding"]}
_AT = {"encounter": to("Encounter/ward")}
ORDINARY = [
    a("MedicationRequest", "warfarin", medicationCodeableConcept=LOCAL, **_AT),
    a("MedicationAdministration", "dose", medicationCodeableConcept=LOCAL, context=to("Encounter/ward")),
    a("DiagnosticReport", "panel", result=[to("Observation/potassium")], basedOn=[to("ServiceRequest/order")], **_AT),
    a("Observation", "potassium", basedOn=[to("ServiceRequest/order")], **_AT),
    *(a(kind, kind, **_AT) for kind in ("Immunization", "AllergyIntolerance", "Procedure")),
    a("ServiceRequest", "lab", code=LOCAL, category=[coded("http://snomed.info/sct", "108252007")], **_AT),
    a("MedicationRequest", "named", medicationCodeableConcept={"text": "IV Vancomycin 1,250 mg"}, **_AT),
    a("ServiceRequest", "culture", code={"text": "URINE CULTURE"}, **_AT),
    a("ServiceRequest", "scan", code=LOCAL, category=[{"text": "Imaging"}], **_AT),
    a("ServiceRequest", "inr", code=coded("http://loinc.org", "6301-6"), **_AT),
]
REVEALING = [
    a("Encounter", "ward", partOf=to("Encounter/stay")),
    a("ServiceRequest", "order", code=LOCAL, **_AT),
    a("ServiceRequest", "referral", code={"text": "Referral to the review panel"}, **_AT),
    a("MedicationRequest", "free-text", medicationCodeableConcept={"text": "the white pills"}, **_AT),
    a("DiagnosticReport", "note", code=LOCAL, presentedForm=[{"data": "SGk="}], **_AT),
    *(a(kind, kind, **_AT) for kind in ("DocumentReference", "CarePlan", "Claim", "QuestionnaireResponse", "Flag")),
]
BY_DIAGNOSIS = [
    [a("Encounter", "stay"), a("Condition", "why", code=DELIRIUM, encounter=to("Encounter/stay"))],
    [a("Encounter", "stay", diagnosis=[{"condition": to("Condition/why")}]), a("Condition", "why", code=DELIRIUM)],
    [a("Encounter", "stay", reasonCode=[DELIRIUM])],
    [a("Encounter", "stay", contained=[a("Condition", "inner", code=DELIRIUM)])],
]
BY_SERVICE = [
    [a("Encounter", "stay", meta=MARKED)],
    [a("Encounter", "stay", serviceType=PSYCHIATRY)],
    [a("Encounter", "stay", episodeOfCare=[to("EpisodeOfCare/why")]), a("EpisodeOfCare", "why", type=[PSYCHIATRY])],
    [a("Encounter", "stay", location=[{"location": to("Location/why")}]), a("Location", "why", meta=MARKED)],
]


def hidden(chart: list[dict[str, Any]], policy: LabellingPolicy | None = None) -> set[str]:
    found = (policy or LabellingPolicy()).label([ExtractedResource(0, b"", one) for one in chart]).labels
    return {one["id"] for one, labels in zip(chart, found, strict=True) if labels != ("N",)}


def names(chart: list[dict[str, Any]]) -> set[str]:
    return {one["id"] for one in chart}


@pytest.mark.parametrize("stay", BY_DIAGNOSIS)
def test_a_diagnosis_labels_its_visit_with_its_letters_and_bills_but_not_its_ordinary_care(stay: Any) -> None:
    assert hidden([*stay, *ORDINARY, *REVEALING]) == names([*stay, *REVEALING])


@pytest.mark.parametrize("stay", BY_SERVICE)
def test_a_security_label_or_a_sensitive_service_covers_the_whole_visit(stay: Any) -> None:
    chart = [*stay, *ORDINARY, *REVEALING]
    assert hidden(chart) == names(chart)


def test_a_place_that_is_merely_restricted_does_not_label_a_visit() -> None:
    place = a("Location", "l", meta={"security": [{"system": "urn:campus", "code": "north"}]})
    assert hidden([place, a("Encounter", "e", location=[{"location": to("Location/l")}])]) == {"l"}


def test_one_setting_keeps_the_wide_inheritance(tmp_path: Path) -> None:
    (tmp_path / "settings.toml").write_text('inheritance = "wide"')
    chart, wide = [*BY_DIAGNOSIS[0], *ORDINARY, *REVEALING], LabellingPolicy.of_folder(tmp_path)
    medicines, tests = {"warfarin", "dose", "named"}, {"panel", "potassium", "lab", "culture", "scan", "inr"}
    assert hidden(chart, wide) - hidden(chart) == medicines | tests
    assert wide.names != LabellingPolicy().names
    for text in ('inheritance = "wider"', 'inherit = "wide"', "inheritance = wide"):
        (tmp_path / "settings.toml").write_text(text)
        with pytest.raises(InvalidInput, match=r"settings\.toml"):
            LabellingPolicy.of_folder(tmp_path)


MADE_FOR = [
    a("ServiceRequest", "order"),
    a("Specimen", "blood", request=[to("ServiceRequest/order")]),
    a("Observation", "virus", meta=MARKED, specimen=to("Specimen/blood")),
    a("ImagingStudy", "study"),
    a("DiagnosticReport", "scan", meta=MARKED, imagingStudy=[to("ImagingStudy/study")]),
    a("ServiceRequest", "referral"),
    a("Appointment", "booking", basedOn=[to("ServiceRequest/referral")]),
    a("Encounter", "visit", appointment=[to("Appointment/booking")]),
    a("Condition", "delirium", code=DELIRIUM, encounter=to("Encounter/visit")),
]
BESIDE = [
    a("Observation", "sodium", specimen=to("Specimen/blood"), basedOn=[to("ServiceRequest/order")]),
    a("CarePlan", "plan"),
]


def test_what_exists_for_a_record_shares_its_labels_and_does_not_pass_them_to_other_results() -> None:
    planned = a("Procedure", "therapy", meta=MARKED, basedOn=[to("CarePlan/plan")])
    assert hidden([*MADE_FOR, *BESIDE, planned]) == names([*MADE_FOR, planned])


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
