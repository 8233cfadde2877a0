"""If the FHIR server refuses a lookup or answers it in part, what depends on it is withheld and said to be missing."""

import pytest
from starlette.responses import Response

from p2pledger.gateway.sources.withheld import UNPLACED_WITHHELD
from p2pledger.gateway.upstream.notices import IN_DOUBT, LINKS_UNKNOWN
from p2pledger.wallet.consents import Scope
from tests.unit.gateway.disclosure.test_upstream_consents import hospital, to
from tests.unit.gateway.enrolling import MRN, hospital_in, link, person
from tests.unit.gateway.people.test_enrolment import object_with_wallet
from tests.unit.gateway.people.test_number_holders import JONES, publish, record
from tests.unit.gateway.place import HospitalServer, ids, observation
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.upstream.test_failing_types import ANN, SUMMARY, incomplete, serve

pytestmark = pytest.mark.slow
FORBIDDEN, NOT_FOUND = Response(status_code=403), Response(status_code=404)


@pytest.fixture(autouse=True)
def answers(monkeypatch):
    """Make the upstream server give these responses, by the end of a request's path."""
    app, responses = HospitalServer.app, {}

    def refusing(server):
        inner = app(server)

        async def answer(scope, receive, send):
            given = (one for end, one in responses.items() if scope.get("path", "").endswith(f"/{end}"))
            await next(given, inner)(scope, receive, send)

        return answer

    monkeypatch.setattr(HospitalServer, "app", refusing)
    return responses


async def test_a_permission_for_an_author_warns_only_of_records_that_a_refused_role_keeps_from_it(place, answers):
    hospital(place)
    secret = observation("test", "718-7", subject=ANN, performer=[to("PractitionerRole/surgeon")])
    place.behind.put(secret | HIV)
    weber = await place.running.directory.custodian.handles(place.people["ann"].did, [("author", "Practitioner/weber")])
    place.consent("ann", scope=Scope(labels=(), authors=weber))
    assert ids(await place.get("Observation?patient=ann")) == ["at-stay", "at-ward"]
    answers.update({"PractitionerRole": FORBIDDEN, "surgeon": FORBIDDEN})
    answer = await place.get("Observation?patient=ann")
    assert ids(answer) == ["at-stay", "incomplete"] and IN_DOUBT in answer.text
    assert ids(await place.get("Observation?patient=ann&code=718-7")) == []


@pytest.mark.parametrize("name", ["call", "step"])
async def test_a_list_says_that_it_lacks_a_task_whose_visit_is_refused(place, answers, name):
    place.patient("ann", {"resourceType": "Encounter", "id": "stay"})
    place.consent("ann")
    place.behind.put({"resourceType": "Task", "id": "call", "status": "call", "focus": to("Encounter/stay")})
    place.behind.put({"resourceType": "Task", "id": "step", "status": "step", "partOf": [to("Task/call")]})
    answers["Encounter"] = NOT_FOUND  # The visit can still be read by id.
    assert ids(await place.get(f"Task?status={name}")) == [name]
    answers["Encounter"] = FORBIDDEN
    answer = await place.get(f"Task?status={name}")
    assert ids(answer) == ["incomplete"] and UNPLACED_WITHHELD in answer.text
    assert ids(await place.get("Task?focus=Encounter/stay")) == [], "the visit might be a hidden one"


async def test_a_summary_warns_of_status_404_only_for_a_type_that_the_server_lists(tmp_path, monkeypatch, answers):
    answers.update({"Procedure": NOT_FOUND, "ServiceRequest": NOT_FOUND})
    async with hospital_in(tmp_path, monkeypatch) as clinic:
        serve(clinic, *({"type": one} for one in ("Patient", "Observation", "Procedure")))
        clinic.has("ann")
        sections = (await clinic.place.get(SUMMARY)).json()["entry"][0]["resource"]["section"]
        (failed,) = (one["title"] for one in sections if "could not be retrieved" in one["text"]["div"])
        assert "procedure" in failed.lower()


async def test_a_number_whose_search_has_partly_failed_opens_a_chart_only_in_an_emergency(
    tmp_path, monkeypatch, answers
):
    async with hospital_in(tmp_path, monkeypatch) as clinic:
        serve(clinic, {"type": "Patient", "searchParam": [{"name": "identifier"}]}, {"type": "Observation"})
        clinic.has("ann", "new")
        known, unknown = (f"Observation?patient.identifier={MRN}|{one}" for one in ("ann", "new"))
        assert ids(await clinic.place.get(known)) == ["pulse-ann"]
        answers["Patient"] = incomplete()
        assert [(await clinic.place.get(one)).status_code for one in (unknown, known)] == [502, 502]
        assert "pulse-ann" in ids(await clinic.in_emergency(known))
        assert (await clinic.in_emergency(unknown)).status_code == 502


async def test_an_emergency_opens_although_the_search_for_duplicates_has_partly_failed(tmp_path, monkeypatch, answers):
    """That holds at first sight too, unless her own Patient has a link that cannot be followed in full."""
    async with hospital_in(tmp_path, monkeypatch) as clinic:
        serve(clinic, {"type": "Patient", "searchParam": [{"name": "link"}]}, {"type": "Observation"})
        object_with_wallet(clinic, "banned", btg="never")
        clinic.has("ann", "new", "read", "linked")
        clinic.place.behind.put(person("linked", link=[link("replaces", "banned")]))
        assert ids(await clinic.pulses("ann")) == ["pulse-ann"]
        answers["Patient"] = incomplete()
        for name in ("ann", "new"):
            answer = await clinic.in_emergency(f"Observation?patient={name}")
            assert f"pulse-{name}" in ids(answer) and LINKS_UNKNOWN in answer.text
        assert (await clinic.in_emergency("Observation/pulse-read")).status_code == 200
        for path in ("Observation?patient=linked", "Observation/pulse-linked"):
            assert (await clinic.in_emergency(path)).status_code == 502
        assert (await clinic.pulses("new")).status_code == 502


async def test_an_emergency_without_that_search_gives_nobody_the_identity_of_a_mistyped_number(
    tmp_path, monkeypatch, answers
):
    async with hospital_in(tmp_path, monkeypatch) as clinic:
        serve(clinic, {"type": "Patient", "searchParam": [{"name": "link"}]}, {"type": "Observation"})
        smith, other_smith = [await clinic.registry.admit(record(number)) for number in ("7", "8")]
        publish(clinic, "jones", "7", JONES)
        publish(clinic, "smith", "8")
        answers["Patient"] = incomplete()
        assert "pulse-smith" in ids(await clinic.in_emergency("Observation?patient=smith"))
        assert clinic.pid("smith") == other_smith
        answer = await clinic.in_emergency("Observation?patient=jones")
        assert clinic.pid("jones") != smith
        assert answer.status_code == 502, "another patient's number is a sign of a duplicate"


async def test_a_patient_that_appears_during_an_emergency_does_not_get_the_identity_of_a_mistyped_number(
    tmp_path, monkeypatch, answers
):
    async def not_found_once(scope, receive, send):
        del answers["Patient/jones"]
        await NOT_FOUND(scope, receive, send)

    async with hospital_in(tmp_path, monkeypatch) as clinic:
        serve(clinic, {"type": "Patient"}, {"type": "Observation"})
        smith = await clinic.registry.admit(record("7"))
        publish(clinic, "jones", "7", JONES)
        answers["Patient/jones"] = not_found_once
        assert (await clinic.in_emergency("Observation/pulse-jones")).status_code == 200
        assert not answers and clinic.pid("jones") != smith


@pytest.mark.parametrize("failure", [incomplete(), Response(status_code=500)], ids=["in part", "wholly"])
async def test_a_mistyped_id_in_an_emergency_is_refused_as_usual_while_searches_for_patients_fail(
    tmp_path, monkeypatch, answers, failure
):
    """Status 502 would tell the doctor to wait, and not to check the id."""
    async with hospital_in(tmp_path, monkeypatch) as clinic:
        serve(clinic, {"type": "Patient", "searchParam": [{"name": "link"}]}, {"type": "Observation"})
        answers["Patient"] = failure
        paths = "Patient/typo/$summary", "Patient/typo/$everything", "Observation?patient=typo"
        assert [(await clinic.in_emergency(one)).status_code for one in paths] == [404, 403, 403]
        answers["Patient/typo"] = FORBIDDEN  # This does not say that there is no such patient.
        assert [(await clinic.in_emergency(one)).status_code for one in paths] == [502] * 3
