"""Chains, `_has`, `:iterate` and wildcards look only at records that the reader may see."""

import pytest

from p2pledger.gateway.operations import joins
from p2pledger.gateway.upstream.client import Upstream
from p2pledger.wallet.consents import EVERYTHING
from tests.unit.gateway.place import ids, observation
from tests.unit.gateway.sources.test_overlay import HIV, shown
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


def report(name, family, **more):
    """Return a report that contains its performer, her role, and a result that refers back to the report."""
    contained = [
        resource("Practitioner/weber", name=[{"family": family}]),
        resource("PractitionerRole/role", practitioner=ref("#weber"), organization=ref("Organization/city")),
        resource("Practitioner/other", name=[{"family": "Other"}]),
        observation("value", focus=[ref("#")], valueQuantity={"value": 5}),
    ]
    references = {"performer": [ref("#weber")], "resultsInterpreter": [ref("#role")], "result": [ref("#value")]}
    return resource(f"DiagnosticReport/{name}", status="final", contained=contained, **references, **more)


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
    for path in ("Patient/ann/Observation", "Observation/$stats?subject=ann", "Observation/_history"):
        answer = await place.get(path)
        assert (answer.status_code, answer.json()["issue"][0]["code"]) == (400, "not-supported"), path


@pytest.mark.extended("privacy")
async def test_a_vault_evaluates_chains_within_a_chart(tmp_path):
    async with vault_place(tmp_path, sample=False) as place:
        ann = {"subject": ref("Patient/ann")}
        stay, own = resource("Encounter/stay-ann", status="finished"), report("own", "Weber")
        await place.take(resource("Patient/ann"), *({**one, **ann} for one in (*CHART[:3], stay, own)))
        assert ids(await place.ask("GET", "DiagnosticReport?patient=ann&_id=own&performer.family=Weber")) == ["own"]
        answer = await place.ask("GET", "Patient?_id=ann&_revinclude=*")
        assert {"report", "panel", "own", "stay-ann"} <= {*found(answer, "include")}
        for query, expected in (("result.encounter.status=finished", ["report"]), ("result.code=2823-3", [])):
            assert ids(await place.ask("GET", f"DiagnosticReport?patient=ann&_id=report&{query}")) == expected


@pytest.mark.slow
async def test_a_chain_looks_into_the_resources_that_a_visible_record_contains(place):
    fill(place)
    put(place, *(report(name, name.title(), subject=ref("Patient/ann")) for name in ("weber", "adler")))
    put(place, report("secret", "Weber", subject=ref("Patient/ben"), **HIV))
    for query, expected in {
        "performer.family=Weber": ["report", "weber"],
        "performer.family=Other": [],
        "performer._id=weber": ["report"],
        "results-interpreter:PractitionerRole.practitioner.family=Adler": ["adler"],
        "results-interpreter:PractitionerRole.organization._id=city": ["weber", "adler"],
        "result.focus:DiagnosticReport._id=adler": ["adler"],
        "performer.family=Adler,Weber&_sort=performer.family": ["adler", "report", "weber"],
    }.items():
        for patient in ("patient=ann&", ""):
            answer = await place.get(f"DiagnosticReport?{patient}{query}")
            assert (found(answer), warnings(answer)) == (expected, []), patient + query
    assert found(await place.get("Patient?_has:DiagnosticReport:patient:performer.family=Adler")) == ["ann"]
    assert place.log("ben") == []
    answer = await place.get("DiagnosticReport?patient=ann&_id=adler&result.value-quantity=5")
    assert (answer.status_code, "contained" in answer.text) == (400, True)
    assert found(await place.get("DiagnosticReport?patient=ben&result.value-quantity=5")) == []


@pytest.mark.extended("privacy")
async def test_a_chain_over_too_many_records_to_examine_warns_or_is_refused_if_the_client_is_strict(place):
    fill(place)
    put(place, *(report(name, "Adler", subject=ref("Patient/ann")) for name in "abcd"))
    object.__setattr__(place.running.fhir.reads.records.upstream, "records_max", 4)
    path = "DiagnosticReport?performer.family=Weber"
    answer = await place.get(path, Prefer="handling=strict")
    assert (answer.status_code, "contain" in answer.text) == (400, True)
    assert joins.CONTAINED_SKIPPED in warnings(await place.get(f"{path}&_summary=count"))


@pytest.mark.extended("privacy")
async def test_a_chain_is_applied_by_the_gateway_to_a_type_that_the_server_cannot_search_by_it(place, monkeypatch):
    fill(place)
    listed = [{"type": one} for one in ("Patient", "DiagnosticReport", "Organization")]
    listed.append({"type": "Practitioner", "searchParam": [{"name": "_id", "type": "token"}]})

    async def capabilities(_):
        return {"rest": [{"mode": "server", "resource": listed}]}

    monkeypatch.setattr(Upstream, "capabilities", capabilities)
    for patient in ("patient=ann&", ""):
        answers = [await place.get(f"DiagnosticReport?{patient}performer.name={one}") for one in ("Weber", "Adler")]
        assert [*map(found, answers)] == [["report"], []]


@pytest.mark.slow
async def test_a_search_in_one_chart_finds_the_referrers_that_name_another_patient_or_none(place):
    admit(place, "ann")
    admit(place, "baby", partOf=ref("Encounter/stay-ann"), consents=False)
    stay = ref("Encounter/stay-ann")
    put(place, resource("Task/job", focus=stay), resource("List/work", entry=[{"item": stay}]))
    assert found(await place.get("Encounter?patient=ann&_list=work")) == ["stay-ann"]
    path = "Encounter?patient=ann&_revinclude=Task:focus&_revinclude=Encounter:part-of"
    assert found(await place.get(path), "include") == ["job"]
    place.consent("baby")
    assert found(await place.get(path), "include") == ["job", "stay-baby"]
    put(place, resource("Communication/note", sender=ref("Patient/ann")))
    assert found(await place.get("Patient?_id=ann&_revinclude=Communication:sender"), "include") == ["note"]


@pytest.mark.extended("privacy")
@pytest.mark.usefixtures("without_leases")
async def test_a_wildcard_asks_the_chain_only_about_what_it_finds(place):
    admit(place, "ann", observation("pulse", **AT_STAY))
    await place.get("Location")
    before = rounds(place)
    assert found(await place.get("Encounter?patient=ann&_revinclude=*"), "include") == ["pulse"]
    assert rounds(place) - before == 2
    for token in (place.token(), place.token(patient="ann")):
        before = rounds(place)
        assert {*found(await place.get("Patient?_id=ann&_revinclude=*", **token), "include")} == {"pulse", "stay-ann"}
        assert rounds(place) - before <= 3


@pytest.mark.slow
async def test_an_objector_on_a_handover_list_takes_nobody_else_off_it(place):
    for name in ("ann", "ben", "cy"):
        admit(place, name, consents=name != "ben")
    put(place, resource("List/night", title="Ben", entry=[{"item": ref(f"Patient/{one}")} for one in ("ann", "ben")]))
    answer = await place.get("Patient?_list=night&_revinclude=List:item")
    assert (found(answer), found(answer, "include"), "withheld" in answer.text) == (["ann"], [], True)
    assert not found(await place.get("Patient?_list=night&_has:List:item:title=Ben"))
    assert (await place.get("List/night")).status_code == 404
