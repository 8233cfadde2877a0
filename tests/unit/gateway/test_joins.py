"""Chains, `_has`, `:iterate` and wildcards look only at records that the reader may see."""

import pytest

from p2pledger.gateway.operations import joins
from p2pledger.wallet.consents import EVERYTHING
from tests.unit.gateway.place import ids, observation
from tests.unit.gateway.test_overlay import HIV, shown
from tests.unit.gateway.vaults import vault_place
from tests.unit.gateway.ward import admit, found, put, ref, resource, rounds, warnings

pytestmark = pytest.mark.slow
AT_STAY = {"encounter": ref("Encounter/stay-ann")}
CHART = (
    observation("part", "2823-3"),
    observation("panel", "51990-0", hasMember=[ref("Observation/part")], **AT_STAY),
    resource("DiagnosticReport/report", result=[ref("Observation/panel")], performer=[ref("Practitioner/weber")]),
    resource("MedicationRequest/rx", medicationReference=ref("Medication/drug")),
    resource("QuestionnaireResponse/answers", questionnaire="urn:example:form|2"),
    resource(
        "Composition/letter",
        custodian=ref("Organization/city"),
        section=[{"section": [{"entry": [AT_STAY["encounter"]]}]}],
    ),
)
DIRECTORY = (
    resource("Location/ward", name="North Ward", partOf=ref("Location/wing")),
    resource("Location/wing", name="East Wing"),
    resource("Organization/city"),
    resource("Practitioner/weber", name=[{"family": "Weber"}]),
    resource("PractitionerRole/role", practitioner=ref("Practitioner/weber")),
    resource("Medication/drug", code={"coding": [{"code": "197361"}]}),
    *(resource(f"Questionnaire/form-{one}", url="urn:example:form", version=one) for one in "12"),
)
MATCHES = {
    "MedicationRequest?patient=ann&medication.code=197361": ["rx"],
    "MedicationRequest?patient=ann&medication.code=1": [],
    "DiagnosticReport?patient=ann&result.has-member.code=2823-3": ["report"],
    "DiagnosticReport?performer.name=Weber": ["report"],
    "Observation?patient=ann&_has:DiagnosticReport:result:performer:Practitioner.family=Weber": ["panel"],
    "Observation?patient=ann&_has:Procedure:reason-reference:status=completed": [],
    "Observation?encounter.location.partof.name=East&patient.family=Ann": ["panel"],
    "Encounter?status=in-progress&subject:Patient.name=Ben,Cem": ["stay-ben"],
    "Patient?_has:Encounter:patient:location=Location/ward": ["ann"],
    "Patient?_has:Observation:patient:code=2823-3&_has:Encounter:patient:status=in-progress": ["ann"],
    "Patient?_has:Observation:patient:code=8867-4": [],
    "Patient?_list=mine": ["ben"],
    "Location?_has:Encounter:location:status=in-progress": ["ward"],
    "Location?partof.name=East": ["ward"],
    "PractitionerRole?practitioner.name=Weber": ["role"],
}
INCLUDED = {
    "DiagnosticReport?patient=ann&_include=DiagnosticReport:result"
    "&_include:iterate=Observation:has-member": {"panel", "part"},
    "Encounter?_id=stay-ann&_include=Encounter:location&_include:iterate=Location:partof": {"ward", "wing"},
    "Observation?patient=ann&_id=part&_revinclude:iterate=Observation:has-member"
    "&_revinclude:iterate=DiagnosticReport:*": {"panel", "report"},
    "Encounter?_id=stay-ann&_revinclude=*": {"panel"},
    "Location?_id=ward&_revinclude=Encounter:location&_include:iterate=Encounter:patient": {"stay-ann", "ann"},
    "QuestionnaireResponse?patient=ann&_include=QuestionnaireResponse:questionnaire": {"form-2"},
}  # fmt: skip


def fill(place):
    admit(place, "ann", *CHART)
    admit(place, "ben", ward="other")
    put(place, *DIRECTORY, resource("List/mine", entry=[{"item": ref("Patient/ben")}]))


@pytest.mark.extended("privacy")
async def test_hidden_records_satisfy_no_chain_and_change_no_answer(place):
    fill(place)

    async def world():
        answers = {path: await place.get(path) for path in (*MATCHES, *INCLUDED)}
        assert {path: found(answers[path]) for path in MATCHES} == MATCHES
        assert {path: {*found(answers[path], "include")} for path in INCLUDED} == INCLUDED
        assert not any(map(warnings, answers.values()))
        return [*map(shown, answers.values())]

    without = await world()
    admit(place, "cem", observation("cems", "2823-3"), ward="wing", consents=False)
    reason = {"status": "completed", "reasonReference": [ref("Observation/part")], **AT_STAY}
    put(place, resource("Procedure/test", subject=ref("Patient/ann"), **reason, **HIV))
    put(place, observation("virus", subject=ref("Patient/ben"), **HIV))
    assert await world() == without
    assert place.log("cem") == []


@pytest.mark.slow
async def test_a_record_that_satisfies_a_chain_is_decided_with_its_label_and_nobody_else_is_logged(place):
    admit(place, "ann", observation("virus", **HIV))
    admit(place, "ben")
    place.consent("ann", scope=EVERYTHING)
    assert found(await place.get("Encounter?status=in-progress&patient._has:Observation:patient:_id=virus")) == [
        "stay-ann"
    ]
    assert (any(line.labels for line in place.log("ann")), place.log("ben")) == (True, [])


@pytest.mark.extended("privacy")
async def test_a_ward_by_has_opens_with_one_round_from_whichever_end_it_starts(place, monkeypatch):
    for name in ("ann", "ben", "cem"):
        admit(place, name)
    await place.get("Location")
    monkeypatch.setattr(joins, "PAGE_MAX", 1)
    before = rounds(place)
    for more, expected in (("", ["ann", "ben", "cem"]), ("&family=Ben", ["ben"])):
        assert found(await place.get(f"Patient?_has:Encounter:patient:location=Location/ward{more}")) == expected
    assert rounds(place) - before == 1


@pytest.mark.extended("privacy")
async def test_a_chain_needs_a_search_scope_for_the_types_that_it_goes_through(place):
    fill(place)
    token = place.token(scope="user/DiagnosticReport.rs user/Practitioner.rs user/Observation.r")
    assert (await place.get("DiagnosticReport?patient=ann&result.code=51990-0", **token)).status_code == 403
    answer = await place.get("DiagnosticReport?patient=ann&performer.name=Weber", **token)
    assert (found(answer), len(warnings(answer))) == (["report"], 1)


@pytest.mark.extended("privacy")
async def test_a_labelled_medication_satisfies_a_chain_only_with_its_visible_prescription(place):
    admit(place, "ann", CHART[3])
    put(place, {**DIRECTORY[5], **HIV})
    paths = [f"MedicationRequest?{one}medication.code=197361" for one in ("patient=ann&", "")]
    assert [found(await place.get(path)) for path in paths] == [[], []]
    place.consent("ann", scope=EVERYTHING)
    assert [found(await place.get(path)) for path in paths] == [["rx"], ["rx"]]


@pytest.mark.extended("privacy")
async def test_operations_collect_the_records_around_a_visit_a_letter_or_a_patient(place):
    fill(place)
    visit = await place.get("Encounter/stay-ann/$everything")
    assert found(visit)[0] == "stay-ann"
    assert {*found(visit)} == {"stay-ann", "panel", "part", "ann", "ward", "wing"}
    document = await place.get("Composition/letter/$document")
    assert (document.json()["type"], ids(document)[0]) == ("document", "letter")
    assert {*ids(document)} == {"letter", "ann", "city", "stay-ann", "ward", "wing"}
    arguments = [{"name": "_type", "valueCode": "Encounter"}, {"name": "start", "valueDate": "2030-01-01"}]
    body = {"resourceType": "Parameters", "parameter": arguments}
    posted = await place.http.post(f"{place.url}/Patient/ann/$everything", json=body, headers=place.token())
    assert (found(posted), found(posted, "include")) == (["stay-ann"], ["ann"])
    assert "start and end were not applied" in warnings(posted)[0]
    for path in ("Patient/ann/Observation", "Observation/$lastn?patient=ann", "Observation/_history"):
        answer = await place.get(path)
        assert (answer.status_code, answer.json()["issue"][0]["code"]) == (400, "not-supported"), path


@pytest.mark.extended("privacy")
async def test_a_vault_evaluates_chains_within_a_chart(tmp_path):
    async with vault_place(tmp_path) as place:
        ann = {"subject": ref("Patient/ann")}
        await place.take(*({**one, **ann} for one in (*CHART[:3], resource("Encounter/stay-ann", status="finished"))))
        for query, expected in (("result.encounter.status=finished", ["report"]), ("result.code=2823-3", [])):
            assert ids(await place.ask("GET", f"DiagnosticReport?patient=ann&_id=report&{query}")) == expected
