"""Reads appear as reads and writes as writes, with their records, query and application, before the answer leaves."""

import json
from base64 import b64decode
from pathlib import Path
from typing import Any

import pytest
import trio
from fhir.resources.R4B.auditevent import AuditEvent

from p2pledger.custodian.access_log.details import AccessDetails
from p2pledger.custodian.client import CustodianClient
from p2pledger.gateway.disclosure.detail_queue import DetailQueue
from p2pledger.gateway.errors import NO_UPSTREAM
from p2pledger.gateway.sources import lists
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Rejected, StoreError, Unavailable
from p2pledger.records.audit.access_details import latest
from p2pledger.records.wire.details_wire import AccessDetail
from p2pledger.records.wire.links import VaultConnectionPool
from p2pledger.service.database.queues import Queue
from p2pledger.service.http.errors import RequestError
from tests.support.health.world import PID
from tests.unit.gateway.next_door import next_door
from tests.unit.gateway.operations.test_export import finished
from tests.unit.gateway.place import Place, ids, observation
from tests.unit.gateway.search.test_search import binary, document, next_page
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.vaults import finding, vault_place
from tests.unit.gateway.writes.test_overlay_write import ANN, send
from tests.unit.records.audit.test_balp import PROFILES, faults

pytestmark = pytest.mark.slow
VERSION = {"meta": {"versionId": "1"}}


async def details(place: Place, name: str = "ann") -> list[AccessDetail]:
    await place.running.details.send()
    return latest(await place.running.directory.custodian.details(place.people[name].did))


async def told(place: Place, name: str = "ann") -> list[tuple[str, ...]]:
    """Return the action and the records of each detail, without versions."""
    return [(one.action, *(name.split("/_history")[0] for name in one.records)) for one in await details(place, name)]


async def events(place: Place, name: str = "ann", *, as_patient: bool = False) -> list[dict[str, Any]]:
    """Return the patient's AuditEvents, oldest first."""
    place.chain.tick()
    place.chain.tick()
    token = place.token(name, "patient/*.rs", fhirUser=f"Patient/{name}") if as_patient else place.token("audit")
    answer = await place.get(f"AuditEvent?patient={name}", **token)
    assert answer.status_code == 200, answer.text
    return [one["resource"] for one in reversed(answer.json()["entry"])]


def references(event: dict[str, Any]) -> list[str]:
    found = (one.get("what", {}).get("reference") for one in event["entity"])
    return [one.split("/_history")[0] for one in found if one]


def shape(event: dict[str, Any]) -> tuple[str, list[str], list[str]]:
    """Return an event's subtype, the types of its agents, and the roles of its System Objects."""
    roles = [one["role"]["code"] for one in event["entity"] if one["type"]["code"] == "2"]
    return event["subtype"][0]["code"], [one["type"]["coding"][0]["code"] for one in event["agent"]], roles


async def test_each_request_becomes_the_balp_event_of_its_kind(place: Place) -> None:
    place.patient("ann", observation("pulse", **VERSION), observation("virus", **HIV))
    place.consent("ann")
    app = place.token(scope="user/*.cruds", azp="ward-app")
    await place.get("Observation/pulse", **app)
    await place.get("Observation?patient=ann&status=final", **app)
    made = await send(place, "POST", "Observation", observation("new", **ANN), **app)
    await send(place, "PUT", "Observation/pulse", observation("pulse", **ANN, **VERSION), **app)
    found = [one for one in await events(place) if one["type"]["code"] == "rest"]
    new = "/".join(made.headers["location"].split("/")[-2:])
    assert [(one["action"], one["meta"]["profile"], references(one)) for one in found] == [
        ("R", [PROFILES + "PatientRead"], ["Patient/ann", "Observation/pulse"]),
        ("E", [PROFILES + "PatientQuery"], ["Patient/ann", "Observation/pulse"]),
        ("C", [PROFILES + "PatientCreate"], ["Patient/ann", new]),
        ("U", [PROFILES + "PatientUpdate"], ["Patient/ann", "Observation/pulse"]),
    ]
    assert faults(found[0], PROFILES + "PatientRead") == []
    assert [shape(one) for one in found[1:]] == [  # As BALP's Query, Create and Update profiles require.
        ("search-type", ["110153", "110152", "IRCP"], ["24"]),
        ("create", ["110153", "110152", "AUT"], ["4"]),
        ("update", ["110153", "110152", "AUT"], ["4"]),
    ]
    assert b64decode(found[1]["entity"][1]["query"]) == b"GET /r4/Observation?patient=ann&status=final"
    for event in found:
        AuditEvent.model_validate(event)
        client, _, user = event["agent"]
        assert (client["who"]["identifier"]["value"], client["network"]["address"]) == ("ward-app", "127.0.0.1")
        assert user["who"]["identifier"] == {"system": place.issuer.url, "value": "dr-weber"}
    accounting = (await place.get("Patient/ann/$accounting", "audit")).text
    assert "handed out by a gateway" in accounting and "Observation/pulse" in accounting and "0 of" not in accounting
    assert not any(word in encode(line) for line in place.log("ann") for word in (b"pulse", b"final", b"ward-app"))


async def test_details_list_what_the_answer_had_and_nothing_that_was_only_checked(place: Place) -> None:
    place.patient("ann", observation("a", hasMember=[{"reference": "Observation/b"}]), observation("b"))
    place.behind.put(document("note", "text"))
    place.behind.put(binary("text"))
    place.consent("ann")
    await next_page(place, await place.get("Observation?patient=ann&_count=1&_sort=_id"))
    await place.get("Observation?patient=ann&_summary=count")
    await place.get("Observation?patient=ann&_id=a&_include=Observation:has-member")
    await place.get("Binary/text")
    await place.get("Observation/none")
    entries = [{"request": {"method": "GET", "url": "Observation/b"}}]
    await send(place, "POST", "", {"resourceType": "Bundle", "type": "batch", "entry": entries})
    await finished(place, await place.get("Patient/ann/$export?_type=DocumentReference"))
    await send(place, "POST", "Observation", observation("new", **ANN, derivedFrom=[{"reference": "Observation/a"}]))
    *reads, write = await told(place)
    assert reads == [
        ("search-type", "Observation/a"),
        ("search-type", "Observation/b"),
        ("search-type",),
        ("search-type", "Observation/a", "Observation/b"),
        ("read", "Binary/text"),
        ("read", "Observation/b"),
        ("operation", "DocumentReference/note"),
    ]
    assert write[0] == "create" and "Observation/a" not in write
    used = {access_id for one in await details(place) for access_id in one.access_ids}
    assert used == {line.access_id for line in place.log("ann")}


async def test_a_patient_learns_nothing_about_other_people(place: Place) -> None:
    """Neither the staff member's account and address, nor whom else a search named or found."""
    for name in ("ann", "ben"):
        place.patient(name, observation(f"{name}s"))
        place.consent(name)
    assert len(ids(await place.get("Observation?_id=anns,bens"))) == 2
    for as_patient in (True, False):
        (event,) = [one for one in await events(place, as_patient=as_patient) if one["type"]["code"] == "rest"]
        text = json.dumps(event) + b64decode(event["entity"][1]["query"]).decode()
        assert references(event) == ["Patient/ann", "Observation/anns"]
        assert [word in text for word in ("bens", "dr-weber", '"127.0.0.1"')] == [not as_patient] * 3


async def test_nothing_is_shown_or_written_that_cannot_be_recorded(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    def full(*_: object) -> None:
        raise StoreError("disk full")

    place.patient("ann", observation("pulse"))
    place.consent("ann")
    monkeypatch.setattr(Queue, "append_batches", full)
    stored = len(place.behind.records)
    answers = [await place.get(path) for path in ("Observation/pulse", "Observation?patient=ann")]
    answers.append(await send(place, "POST", "Observation", observation("new", **ANN)))
    assert ([one.status_code for one in answers], len(place.behind.records)) == ([503] * 3, stored)


async def test_a_write_whose_result_is_unknown_is_recorded_as_such(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def broken(*_: object) -> None:
        raise RequestError(NO_UPSTREAM)

    place.patient("ann")
    monkeypatch.setattr("p2pledger.gateway.writes.overlay.send_record", broken)
    assert (await send(place, "POST", "Observation", observation("new", **ANN))).status_code == 502
    (event,) = await events(place)
    assert (event["action"], event["outcome"], "meta" in event) == ("C", "8", False)


@pytest.mark.usefixtures("each_database")
async def test_details_survive_a_restart_and_a_lost_reply_exactly_once(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    place.patient("ann", *(observation(f"o{number}") for number in range(8)))
    place.consent("ann")
    async with trio.open_nursery() as nursery:
        for number in range(8):
            nursery.start_soon(place.get, f"Observation/o{number}")
    assert place.setup is not None
    custodian = place.running.directory.custodian
    restarted = DetailQueue(place.setup.open_stores(), custodian)
    assert len(restarted) == 8
    assert not any(b"Observation" in path.read_bytes() for path in place.folder.glob("gateway.db*") if path.is_file())
    keep = type(custodian).keep_details

    async def unanswered(*arguments: Any) -> None:
        await keep(*arguments)
        raise Unavailable("the reply was lost")

    with monkeypatch.context() as patch, pytest.raises(Unavailable):
        patch.setattr(type(custodian), "keep_details", unanswered)
        await restarted.send()
    await restarted.send()
    kept = AccessDetails(place.tables).of(place.people["ann"].did)
    assert (sorted(one.records[0][:14] for one in kept), len(restarted)) == ([f"Observation/o{n}" for n in range(8)], 0)


@pytest.mark.usefixtures("without_leases")
async def test_a_long_list_of_patients_tells_nothing_about_anybody_whose_log_lacks_it(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It has no total. The matches that make it long, and the one that makes a next page, are logged."""
    monkeypatch.setattr(lists, "PAGE", 2)
    names = [f"p{number}" for number in range(6)]
    for name in names:
        place.patient(name)
        place.consent(name)
    search = f"Patient?_id={','.join(names)}&_sort=_id"
    first = await place.get(f"{search}&_count=2")
    assert (ids(first), "total" in first.json()) == (names[:2], False)
    assert [len(place.log(name)) for name in names] == [1, 1, 1, 0, 0, 0]
    second = await next_page(place, first)
    assert (ids(second), "total" in second.json()) == (names[2:4], False)
    assert [len(place.log(name)) for name in names] == [1, 1, 2, 1, 1, 0]
    assert await told(place, "p4") == [("search-type",)]
    assert (await place.get(f"{search}&_summary=count")).status_code == 400
    assert (await place.get("Patient?_id=p4,p5&_summary=count")).json()["total"] == 2


async def test_reads_and_writes_in_a_vault_are_recorded_too(tmp_path: Path) -> None:
    async with vault_place(tmp_path) as place:
        await place.take(finding("weight"))
        assert ids(await place.ask("GET", "Observation?patient=ann&_id=weight")) == ["weight"]
        tag = (await place.ask("GET", "Observation/weight")).headers["etag"]
        await place.ask("PUT", "Observation/weight", finding("weight", "71 kg"), **{"If-Match": tag})
        await place.ask("POST", "Observation", finding("new"))
        await place.details.send()
        found = latest(await place.custodian.details(PID))
    assert [(one.action, one.result, len(one.records)) for one in found] == [
        (action, "done", 1) for action in ("search-type", "read", "update", "create")
    ]
    assert all(one.records[0].startswith("Observation/weight/_history/") for one in found[:3])


async def test_the_custodian_records_what_it_hands_to_another_organisation(place: Place) -> None:
    place.patient("ann", observation("pulse"))
    place.consent("ann", to=place.homes[1])
    async with next_door(place) as other:
        other.knows("ann")
        assert ids(await other.get("Observation?patient=ann")) == ["pulse"]
    assert await told(place) == [("search-type", "Observation/pulse")]
    profiles = [one["meta"]["profile"][0].removeprefix(PROFILES) for one in await events(place)]
    assert sorted(profiles) == ["AuthZconsent", "PatientQuery", "PrivacyDisclosure.Source"]


async def test_a_patient_can_list_only_their_own_details_at_the_custodian_service(place: Place) -> None:
    ann, ben = place.patient("ann", observation("pulse")), place.patient("ben")
    place.consent("ann")
    await place.get("Observation/pulse")
    await place.running.details.send()
    assert place.setup is not None
    async with trio.open_nursery() as nursery:
        links = VaultConnectionPool(nursery, place.chain.chain, ann.signing)
        custodian = CustodianClient(links, place.setup.custodian_address, ann.organisation)
        (detail,) = await custodian.details(ann.did)
        with pytest.raises(Rejected, match="only for"):
            await custodian.details(ben.did)
        nursery.cancel_scope.cancel()
    assert (detail.records[0].startswith("Observation/pulse"), detail.requestor.subject) == (True, "")
