"""A declared source writes without reading, and nobody makes an open copy (docs/reference/fhir-writes.md)."""

import pytest

from p2pledger.health.fhir.sensitivity import coding_of
from tests.unit.gateway.disclosure.test_access_details import details
from tests.unit.gateway.formats.test_patches import fhirpath_patch, operation
from tests.unit.gateway.place import ids, observation
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.vaults import finding, vault_place
from tests.unit.gateway.writes.test_everyday_writes import AMEND, HIDDEN, numbered, responses, stored, to
from tests.unit.gateway.writes.test_overlay_write import ANN, FIRST, bundle, send

pytestmark = pytest.mark.slow

BEN = {"subject": to("Patient/ben")}
HIV_DISEASE = {"coding": [{"system": "http://hl7.org/fhir/sid/icd-10", "code": "B20"}]}


def program(place, name="feed", scope="system/*.cu"):
    """Return the token of `feed`, which is declared as a source, or of `lab`, which is not."""
    place.staff("dr-weber,physician,", "audit,auditor,", "feed,physician,", "lab,physician,")
    return place.token(name, scope)


async def test_a_source_files_and_corrects_records_in_a_closed_chart_and_each_write_is_logged(place):
    place.patient("ann", numbered("Encounter", "V", id="stay", **FIRST), numbered("Observation", "7", id="k", **FIRST))
    place.patient("ben")
    place.behind.put(numbered("Patient", "M", id="ann", **FIRST))
    feed, lab = program(place), program(place, "lab", "system/*.cruds")
    in_stay = observation("x", encounter=to("Encounter/stay"), **ANN)
    by_search = {"subject": to("Patient?identifier=M"), "encounter": to("Encounter?identifier=V")}
    messages = [
        ("POST", "Observation", in_stay),
        ("POST", "Observation", in_stay | by_search),
        ("POST", "Observation", observation("x", hasMember=[{"identifier": {"value": "7"}}], **ANN)),
        ("POST", "", bundle(("POST", "Observation", in_stay), ("POST", "Observation", observation("x", **BEN)))),
        ("PUT", "Patient?identifier=M", numbered("Patient", "M", gender="female")),
        ("PUT", "Observation?identifier=8", numbered("Observation", "8", **ANN)),
        ("PUT", "Observation/k", numbered("Observation", "7", id="k", status="entered-in-error", **ANN)),
        ("PATCH", "Encounter?identifier=V", [{"op": "replace", "path": "/status", "value": "finished"}]),
    ]
    for message in messages:
        before = dict(place.behind.records)
        assert (await send(place, *message, **lab)).is_client_error and place.behind.records == before, message
        assert (await send(place, *message, **feed)).is_success and place.behind.records != before, message
    assert (stored(place, "Patient/ann")["gender"], stored(place, "Encounter/stay")["status"]) == ("female", "finished")
    assert [one.result for one in await details(place) if one.requestor.subject == "feed"] == ["done"] * len(messages)
    missing = await send(place, "POST", "Observation", in_stay | {"encounter": to("Encounter/none")}, **feed)
    assert missing.status_code == 422
    rules = place.running.rules
    (found,) = await place.running.fhir.feeds.findings(rules.undeclared_programs())
    assert found.is_fault and "[services.lab]" in found.remedy


async def test_a_source_repeats_and_corrects_a_conditional_update_that_has_its_own_id(place):
    place.patient("ann")
    feed, result = program(place), numbered("Observation", "7", id="own", status="final", **ANN)
    bodies = result, result, result | {"status": "corrected"}, result | {"id": "other"}
    answers = [await send(place, "PUT", "Observation?identifier=7", one, **feed) for one in bodies]
    assert [one.status_code for one in answers] == [201, 200, 200, 400]
    results = [one.resource for (kind, _), one in place.behind.records.items() if kind == "Observation"]
    assert [one["status"] for one in results] == ["corrected"]


async def test_a_source_does_so_in_a_vault_too(tmp_path):
    async with vault_place(tmp_path, sample=False) as place:
        place.hospital.staff("dr-weber,physician,,", "feed,clerk,,")
        await place.take(finding("first"))
        result, feed = (
            numbered("Observation", "7", id="own", status="final", **ANN),
            {"who": "feed", "scope": "system/*.cu"},
        )
        bodies = result, result, result | {"status": "corrected"}, result | {"id": "other"}
        answers = [await place.ask("PUT", "Observation?identifier=7", one, **feed) for one in bodies]
        assert [one.status_code for one in answers] == [201, 200, 200, 400]
        found = await place.ask("GET", "Observation?patient=ann&identifier=7")
        assert [one["resource"]["status"] for one in found.json()["entry"]] == ["corrected"]


async def test_only_a_source_is_told_that_a_patient_is_unknown(place):
    for name, text in (("feed", "not enrolled here"), ("lab", "No consent allows")):
        answer = await send(place, "POST", "Observation", observation("x", **BEN), **program(place, name))
        assert answer.status_code == 403 and text in answer.text


async def test_a_source_gets_no_content_and_stays_within_its_scopes(place):
    place.patient("ann", numbered("Observation", "7", id="virus", valueString="secret", **HIDDEN))
    place.consent("ann")
    feed = program(place, scope="system/*.cruds") | {"Prefer": "return=representation"}
    again = await send(
        place, "POST", "Observation", numbered("Observation", "7", **ANN), **feed, **{"If-None-Exist": "identifier=7"}
    )
    assert [(one.result, one.records) for one in await details(place)] == [("refused", ("Observation/virus",))]
    patched = await send(place, "PATCH", "Observation/virus", AMEND, **feed)
    assert [(one.status_code, one.text) for one in (again, patched)] == [(200, "")] * 2
    for patch in (
        [{"op": "test", "path": "/valueString", "value": "secret"}],
        [{"op": "copy", "from": "/valueString", "path": "/language"}],
        fhirpath_patch(operation("delete", "Observation.where(value = 'secret').value")),
    ):
        assert (await send(place, "PATCH", "Observation/virus", patch, **feed)).status_code == 404
    assert (await place.get("Observation/virus", **feed)).status_code == 404
    narrow = program(place, scope="system/Observation.u?code=8867-4")
    assert (await send(place, "PUT", "Observation/virus", observation("virus", **ANN), **narrow)).status_code == 403


async def test_a_sources_update_lifts_no_protection(place):
    secret = {
        "marked": HIDDEN,
        "coded": {"valueCodeableConcept": HIV_DISEASE},
        "derived": {"derivedFrom": [to("Observation/marked")]},
        "in-stay": {"encounter": to("Encounter/stay")},
    }
    stay = numbered("Encounter", "V", id="stay", **FIRST, **ANN)
    place.patient("ann", stay | {"type": [HIV_DISEASE]}, observation("open", **FIRST))
    place.consent("ann")
    feed = program(place)
    for name, elements in secret.items():
        place.behind.put(observation(name, **FIRST, **ANN) | elements)
    for name in (*secret, "open"):
        assert (await send(place, "PUT", f"Observation/{name}", observation(name, **FIRST, **ANN), **feed)).is_success
    assert (await send(place, "PUT", "Encounter/stay", stay, **feed)).is_success
    removal = [{"op": "remove", "path": "/meta/security"}]
    assert (await send(place, "PATCH", "Observation/marked", removal, **feed)).is_success
    assert ids(await place.get("Observation?patient=ann")) == ["open"]
    assert coding_of("HIV") in stored(place, "Observation/coded")["meta"]["security"]
    transfer = [{"op": "replace", "path": "/type", "value": [{"text": "Surgery"}]}]
    assert (await send(place, "PATCH", "Encounter/stay", transfer, **feed)).is_success
    assert ids(await place.get("Encounter?patient=ann")) == ["stay"]


async def test_a_source_does_not_file_one_result_under_two_patients(place):
    result = numbered("Observation", "7", identifier=[{"system": "urn:lab", "value": "7"}])
    place.patient("ann", result | FIRST | {"id": "wrong"})
    place.patient("ben")
    feed, path = program(place), "Observation?identifier=urn:lab|7"
    steps = (BEN, ANN | {"status": "entered-in-error"}, BEN, BEN)
    assert [(await send(place, "PUT", path, result | one, **feed)).status_code for one in steps] == [422, 200, 201, 200]


async def test_another_writer_neither_copies_a_hidden_record_nor_learns_its_code(place):
    place.patient("ann", observation("virus", "1-1", identifier=[{"value": "7"}], **HIDDEN))
    place.consent("ann")
    result, before = observation("x", identifier=[{"value": "7"}], **ANN), dict(place.behind.records)
    for condition in ("identifier=7", "code:not=1-1", "code:not=2-2", "code=8867-4,1-1", "code=8867-4,2-2"):
        assert (await send(place, "PUT", f"Observation?{condition}", result)).status_code == 409
    assert place.behind.records == before
    assert {one.records for one in await details(place) if one.result == "refused"} == {("Observation/virus",)}
    assert (await send(place, "PUT", "Observation?identifier=7&code=8867-4", result)).status_code == 201
    by_number = observation("x", encounter={"identifier": {"value": "V"}}, **ANN)
    assert (await send(place, "POST", "Observation", by_number, **program(place, "lab"))).status_code == 201


async def test_another_writer_does_not_update_the_open_twin_of_a_hidden_record(place):
    place.patient(
        "ann", numbered("Observation", "7", id="virus", **HIDDEN), numbered("Observation", "7", id="k", **FIRST)
    )
    place.consent("ann")
    before = dict(place.behind.records)
    for method, body in (("PUT", numbered("Observation", "7", valueString="secret", **ANN)), ("PATCH", AMEND)):
        assert (await send(place, method, "Observation?identifier=7", body)).status_code == 409
    assert place.behind.records == before


async def test_a_record_must_meet_its_own_condition(place):
    for name in ("ann", "ben"):
        place.patient(name)
        place.consent(name)
    result = numbered("Observation", "Ö+1", effectiveDateTime="2024-03-04T00:30:00+01:00", **ANN)
    for token in ({}, program(place)):
        for condition in ("identifier=Ö+1", "_id=x", "patient=ben", "date=2024-03-05"):
            path, header = f"Observation?{condition}", {"If-None-Exist": condition.encode()}
            for answer in (
                await send(place, "PUT", path, result, **token),
                await send(place, "POST", "Observation", result, **token, **header),
                await send(place, "POST", "", bundle(("PUT", path, result)), **token),
            ):
                assert (answer.status_code, "its own condition" in answer.text) == (400, True), condition
    for encoding, status in (("utf-8", 201), ("utf-8", 200), ("latin-1", 200)):
        header = {"If-None-Exist": "identifier=Ö%2B1".encode(encoding)}
        assert (await send(place, "POST", "Observation", result, **header)).status_code == status


async def test_the_same_conditional_create_twice_in_a_transaction_stores_one_record(place):
    place.patient("ann")
    place.consent("ann")
    visit = ("POST", "Encounter", numbered("Encounter", "V", **ANN))
    sent = bundle(visit, visit, ("POST", "Observation", observation("x", encounter=to("urn:uuid:1"), **ANN)))
    for entry in sent["entry"][:2]:
        entry["request"]["ifNoneExist"] = "identifier=V"
    first, second, (_, result) = responses(await send(place, "POST", "", sent))
    assert (first[0], second, stored(place, result)["encounter"]) == ("201", ("200", first[1]), to(first[1]))
    misspelt = await send(place, "PATCH", result, [{"op": "add", "path": "/notes", "value": [{"text": "x"}]}])
    assert (misspelt.status_code, "'notes'" in misspelt.text) == (400, True)
    assert (await send(place, "PATCH", result, [])).headers["etag"] == 'W/"1"'


async def test_a_source_corrects_a_hidden_record_in_a_vault_and_it_stays_hidden(tmp_path):
    async with vault_place(tmp_path, sample=False) as place:
        place.hospital.staff("dr-weber,physician,,", "feed,clerk,,")
        await place.take(finding("open"), finding("marked", **HIV), finding("coded", code=HIV_DISEASE))

        async def put(name, **headers):
            return await place.ask(
                "PUT", f"Observation/{name}", finding(name, "71 kg"), "feed", "system/*.cu", **headers
            )

        for name in ("open", "marked", "coded"):
            first, again = await put(name), await put(name)
            assert (first.status_code, first.headers["etag"]) == (200, again.headers["etag"])
        assert (await put("coded", **{"If-Match": first.headers["etag"]})).status_code == 200
        assert [(await put(name, **{"If-Match": 'W/"1"'})).status_code for name in ("open", "none")] == [412, 404]
        derived = finding("x", derivedFrom=[to("Observation/marked")])
        assert (await place.ask("POST", "Observation", derived, "feed", "system/*.cu")).status_code == 201
        place.hospital.ward.chain.tick()
        found = await place.ask("GET", "Observation?patient=ann")
        assert (ids(found), found.json()["entry"][0]["resource"]["valueString"]) == (["open"], "71 kg")


async def test_a_condition_in_a_vault_finds_a_record_by_its_number_and_reveals_no_content(tmp_path):
    async with vault_place(tmp_path, sample=False) as place:
        place.hospital.staff("dr-weber,physician,,", "feed,clerk,,")
        seven, visit = finding("k", identifier=[{"value": "7"}]), numbered("Encounter", "V", **ANN)
        await place.take(seven | HIV, *(finding(name, identifier=[{"value": "2"}]) for name in "ab"))
        feed, path = ("feed", "system/*.cu"), "Observation?patient=ann&identifier="
        for status, *message in (
            (409, "PUT", f"{path}7", seven),
            (409, "PATCH", f"{path}7", AMEND),
            (400, "PUT", f"{path}8", seven, *feed),
            (400, "PUT", f"{path}7&status=final", seven, *feed),
            (400, "PUT", "Observation?patient=ben&identifier=7", seven, *feed),
            (400, "PATCH", "Observation?identifier=7", AMEND, *feed),
            (400, "PATCH", f"{path}7", [{"op": "add", "path": "/valueBoolean", "value": True}], *feed),
            (400, "PATCH", f"{path}7", [{"op": "add", "path": "/id", "value": "a"}], *feed),
            (422, "PATCH", f"{path}7", [{"op": "add", "path": "/subject", "value": to("Patient/ben")}], *feed),
            (404, "PATCH", f"{path}7", [{"op": "test", "path": "/status", "value": "final"}], "feed", "system/*.cruds"),
            (404, "PATCH", f"{path}8", AMEND, *feed),
            (412, "PATCH", f"{path}2", AMEND, *feed),
            (200, "PATCH", f"{path}7", [{"op": "remove", "path": "/meta/security"}, *AMEND], *feed),
        ):
            answer = await place.ask(*message, **{"Purpose-Of-Use": "TREAT"})
            assert (answer.status_code, "70 kg" in answer.text) == (status, False), (message, answer.text)
        sent = bundle(
            *[("POST", "Encounter", visit)] * 2, ("POST", "Observation", finding("x", encounter=to("urn:uuid:1")))
        )
        for entry in sent["entry"][:2]:
            entry["request"]["ifNoneExist"] = "identifier=V"
        first, again = [responses(await place.ask("POST", "", sent, *feed)) for _ in range(2)]
        assert [status for status, _ in first] == ["201", "200", "201"] and again == [first[1], *first[1:]]
        assert len(ids(await place.ask("GET", "Observation?patient=ann"))) == 3
        assert (await place.ask("GET", first[2][1])).json()["encounter"] == to(first[0][1])
