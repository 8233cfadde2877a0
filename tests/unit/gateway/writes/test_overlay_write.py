"""Records are written to the upstream server through the gateway, which tells nothing of hidden ones (F-38)."""

import json
from typing import Any

import httpx2
import pytest

from p2pledger.gateway.errors import NO_SERVICE
from p2pledger.gateway.sources.overlay import OverlayReader
from p2pledger.service.http.errors import RequestError
from tests.unit.gateway.place import Place, ids, observation
from tests.unit.gateway.sources.test_overlay import HIV, shown

pytestmark = pytest.mark.slow

FIRST = {"meta": {"versionId": "1"}}
ANN = {"subject": {"reference": "Patient/ann"}}


async def send(place: Place, method: str, path: str, body: dict[str, Any], **headers: str) -> httpx2.Response:
    """As a doctor who may write."""
    given = place.token(scope="user/*.cruds") | headers
    return await place.http.request(method, f"{place.url}/{path}", headers=given, content=json.dumps(body))


async def test_a_record_is_created_and_changed_upstream(place: Place) -> None:
    """An update replaces only the version that was read, and creating asks nothing of the chain."""
    place.patient("ann")
    by = {"performer": [{"reference": "Practitioner/weber"}]}
    made = await send(place, "POST", "Observation", {**observation("mine"), **ANN, **by})
    assert (made.status_code, place.log("ann")) == (201, [])
    path = made.headers["location"].removeprefix(f"{place.url}/")
    place.consent("ann")
    read = (await place.get(path)).json()
    assert (await send(place, "PUT", path, {**read, "status": "amended"}, **{"If-Match": 'W/"7"'})).status_code == 412
    changed = await send(place, "PUT", path, {**read, "status": "amended"})
    assert (changed.status_code, changed.json()["status"], changed.headers["etag"]) == (200, "amended", 'W/"2"')
    assert (await place.get(path)).json()["status"] == "amended"
    assert (await send(place, "PUT", path, read)).status_code == 412


async def test_a_representation_that_was_asked_for_gets_more_time(place: Place, monkeypatch) -> None:
    """If the request has no time to spare for it, the write is still confirmed."""
    place.patient("ann")
    place.consent("ann")
    sent = observation("x", **ANN)
    monkeypatch.setattr("p2pledger.gateway.api.write._READ_BACK_S", 0)
    made = await send(place, "POST", "Observation", sent, Prefer="return=representation")
    assert (made.status_code, made.json()["subject"]) == (201, ANN["subject"])
    monkeypatch.setattr("p2pledger.gateway.api.write._READ_BACK_SHARE", 0)
    made = await send(place, "POST", "Observation", sent, Prefer="return=representation")
    assert (made.status_code, made.content) == (201, b"")


@pytest.mark.parametrize(
    ("method", "path", "body"),
    [
        ("PUT", "Observation/virus", {**observation("virus"), **ANN, **FIRST}),
        ("POST", "Observation", {**observation("x"), **ANN, "hasMember": [{"reference": "Observation/virus"}]}),
        ("POST", "Observation", {**observation("x"), **ANN, "hasMember": [{"reference": "/Observation/virus"}]}),
        ("POST", "Observation", {**observation("x"), **ANN, "hasMember": [{"reference": "Observation?code=1"}]}),
        ("POST", "Observation", {**observation("x"), **ANN, "hasMember": [{"reference": "Contract/virus"}]}),
    ],
)
async def test_writing_tells_nothing_of_a_hidden_record(
    place: Place, method: str, path: str, body: dict[str, Any]
) -> None:
    """Two hospitals that differ in one record give the same answer, and store nothing."""
    place.patient("ann", observation("pulse"))
    place.consent("ann")
    without = await send(place, method, path, body)
    place.behind.put({**observation("virus"), **ANN, "meta": {**FIRST["meta"], **HIV["meta"]}})
    before = dict(place.behind.records)
    with_it = await send(place, method, path, body)
    assert (without.status_code, shown(without)) == (with_it.status_code, shown(with_it))
    assert (without.status_code, place.behind.records) == (404 if method == "PUT" else 422, before)


def bundle(*entries: tuple[str, str, dict[str, Any]], kind: str = "transaction") -> dict[str, Any]:
    """Requests (method, address, resource), each to be referred to by its number."""
    sent = [
        {"fullUrl": f"urn:uuid:{number}", "request": {"method": method, "url": url}, "resource": resource}
        for number, (method, url, resource) in enumerate(entries)
    ]
    return {"resourceType": "Bundle", "type": kind, "entry": sent}


async def test_a_transaction_is_carried_out_as_a_whole(place: Place) -> None:
    """By the upstream server; the answer says where the records are, and has none of them."""
    place.patient("ann", observation("pulse", **FIRST))
    place.consent("ann")
    visit = {"resourceType": "Encounter", "status": "finished", **ANN}
    weight = {**observation("theirs"), **ANN, "encounter": {"reference": "urn:uuid:0"}}
    changed = {**observation("pulse", **FIRST), **ANN, "status": "amended"}
    sent = bundle(("POST", "Encounter", visit), ("POST", "Observation", weight), ("PUT", "Observation/pulse", changed))
    answer = await send(place, "POST", "", sent)
    assert {name for entry in answer.json()["entry"] for name in entry} == {"response"}
    first, second, third = [entry["response"] for entry in answer.json()["entry"]]
    assert third["location"] == "Observation/pulse"
    assert (await place.get(second["location"])).json()["encounter"] == {"reference": first["location"]}
    assert (await place.get("Observation/pulse")).json()["status"] == "amended"


async def test_a_transaction_tells_nothing_of_a_hidden_record_and_leaves_nothing_half_done(place: Place) -> None:
    """One wrong request is the end of all."""
    place.patient("ann", observation("pulse", **FIRST))
    place.consent("ann")
    good = ("POST", "Observation", {**observation("x"), **ANN})
    virus = {**observation("virus", **FIRST), **ANN}
    wrong = [
        (("PUT", "Observation/virus", virus), 404),
        (("POST", "Observation", {**observation("x"), **ANN, "hasMember": [{"reference": "Observation/virus"}]}), 422),
        (("PUT", "Observation/pulse", {**observation("pulse", meta={"versionId": "7"}), **ANN}), 412),
        (("POST", "Observation", {**observation("x"), "subject": {"reference": "Patient/stranger"}}), 403),
        (("DELETE", "Observation/pulse", {}), 405),
        (("POST", "Consent", {"resourceType": "Consent"}), 400),
    ]

    async def answers() -> list[tuple[int, object]]:
        found = [await send(place, "POST", "", bundle(good, one)) for one, _ in wrong]
        return [(one.status_code, shown(one)) for one in found]

    without, before = await answers(), dict(place.behind.records)
    assert [status for status, _ in without] == [status for _, status in wrong]
    place.behind.put({**virus, "meta": {**FIRST["meta"], **HIV["meta"]}})
    assert await answers() == without
    assert place.behind.records.keys() - before.keys() == {("Observation", "virus")}


async def test_each_request_of_a_batch_is_answered_as_if_it_had_come_alone(place: Place) -> None:
    """Reading and searching among them, and what fails does so by itself."""
    place.patient("ann", observation("pulse", **FIRST), observation("virus", **HIV))
    place.consent("ann")
    asked = [("GET", "Observation?patient=ann"), ("GET", "Observation/pulse"), ("GET", "Observation/virus")]
    entries = [{"request": {"method": method, "url": url}} for method, url in asked]
    entries += bundle(("POST", "Encounter", {"resourceType": "Encounter", **ANN}))["entry"]
    entries += [
        {"request": {"method": "DELETE", "url": "Observation/pulse"}},
        {"request": {"method": "POST", "url": ""}},
    ]
    sent = {"resourceType": "Bundle", "type": "batch", "entry": entries}
    found, peer_activity, virus, made, gone, again = (await send(place, "POST", "", sent)).json()["entry"]
    assert [entry["resource"]["id"] for entry in found["resource"]["entry"]] == ["pulse"]
    notice = peer_activity["response"].pop("outcome")["issue"][0]
    assert notice["details"]["coding"][0]["code"] == "sensitive-left-out"
    assert (peer_activity["resource"]["id"], peer_activity["response"]) == ("pulse", {"status": "200", "etag": 'W/"1"'})
    assert (virus["response"]["status"], virus["response"]["outcome"]["resourceType"]) == ("404", "OperationOutcome")
    assert (made["response"]["status"], "Encounter/new" in made["response"]["location"]) == ("201", True)
    assert (gone["response"]["status"], again["response"]["status"]) == ("405", "404")


async def test_an_identifier_leads_to_a_record_that_its_writer_sees_or_nowhere(place: Place) -> None:
    """Else the new record would be as hidden as the other, and so tell of it. A person's number is no record's."""
    ours, theirs = ({"identifier": {"system": "urn:laboratory", "value": name}} for name in ("1", "2"))
    place.patient("ann", observation("pulse", identifier=[ours["identifier"]]))
    place.consent("ann")

    async def found() -> list[int]:
        sent = [{"hasMember": [ours]}, {"hasMember": [theirs]}, {"performer": [theirs]}]
        return [
            (await send(place, "POST", "Observation", {**observation("x"), **ANN, **more})).status_code for more in sent
        ]

    assert await found() == [201, 422, 201]
    place.behind.put({**observation("virus", identifier=[theirs["identifier"]]), **ANN, **HIV})
    assert await found() == [201, 422, 201]


async def test_a_failed_search_for_an_identifier_is_not_blamed_on_the_record(place: Place, monkeypatch) -> None:
    """A sender does not repeat a request after status 422."""
    place.patient("ann")
    place.consent("ann")

    async def fail(*_):
        raise RequestError(NO_SERVICE)

    monkeypatch.setattr(OverlayReader, "search", fail)
    member = {"identifier": {"system": "urn:laboratory", "value": "1"}}
    assert (await send(place, "POST", "Observation", observation("x", **ANN, hasMember=[member]))).status_code == 503


async def test_a_result_may_name_a_visit_of_another_system_by_its_number(place: Place) -> None:
    place.patient("ann")
    place.consent("ann")
    visit = {"type": "Encounter", "identifier": {"system": "urn:visits", "value": "7"}}
    assert (await send(place, "POST", "Observation", observation("x", **ANN, encounter=visit))).status_code == 201


async def test_records_are_about_one_patient_of_the_hospital(place: Place) -> None:
    """And stay with that patient."""
    place.patient("ann", observation("pulse", **FIRST))
    place.patient("ben")
    place.consent("ann")
    moved = {**observation("pulse", **FIRST), "subject": {"reference": "Patient/ben"}}
    assert (await send(place, "PUT", "Observation/pulse", moved)).status_code == 422
    assert (await send(place, "POST", "Observation", observation("nobodys"))).status_code == 422
    strangers = {**observation("x"), "subject": {"reference": "Patient/stranger"}}
    assert (await send(place, "POST", "Observation", strangers)).status_code == 403
    assert (await send(place, "POST", "Condition", {**observation("x"), **ANN})).status_code == 400
    assert ids(await place.get("Observation?patient=ann")) == ["pulse"]


async def test_who_may_only_write_sees_nothing_and_who_may_only_read_writes_nothing(place: Place) -> None:
    """Scopes of both versions."""
    place.patient("ann", observation("pulse"))
    place.consent("ann")
    body = json.dumps({**observation("x"), **ANN})
    for reading, writing in (("user/*.read", "user/*.write"), ("user/*.rs", "user/*.c")):
        found = await place.http.get(f"{place.url}/Observation/pulse", headers=place.token(scope=writing))
        made = await place.http.post(f"{place.url}/Observation", headers=place.token(scope=reading), content=body)
        assert (found.status_code, made.status_code) == (403, 403)


@pytest.mark.slow
async def test_a_write_is_answered_with_what_was_sent_and_reads_nothing(place: Place) -> None:
    place.patient("ann")
    meta = {"versionId": "7", "lastUpdated": "2020-01-01T00:00:00Z", "source": "urn:lab"}
    sent, headers = (
        observation("own", subject={"reference": "Patient/ann"}, meta=meta),
        place.token(scope="user/*.cruds"),
    )
    answer = await place.http.post(f"{place.url}/Observation", headers=headers, json=sent)
    identifier = answer.headers["location"].rpartition("/")[2]
    assert answer.json() == sent | {"id": identifier, "meta": {"versionId": "1", "source": "urn:lab"}}
    assert not any(asked.startswith("/Observation/") for asked in place.behind.asked)
    minimal = await place.http.post(
        f"{place.url}/Observation", headers=headers | {"Prefer": "return=minimal"}, json=sent
    )
    assert (minimal.status_code, minimal.content) == (201, b"")
