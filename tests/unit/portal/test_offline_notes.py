"""A doctor opens a patient's emergency note in the console, also while the database is down."""

import sqlite3
import time
from contextlib import closing
from types import SimpleNamespace
from unittest.mock import patch

import msgspec
import pytest
import trio
from starlette.applications import Starlette

from p2pledger.custodian.access_log import spool
from p2pledger.custodian.access_log.staff_searches import StaffSearches
from p2pledger.custodian.emergency.store import CAPSULES
from p2pledger.custodian.patients.index import PeopleTable, Person
from p2pledger.health.access.emergency import OfflineOpening, sign_opening
from p2pledger.health.key_release import policy
from p2pledger.health.wire.dry_run_api import Foresee, Foreseen, ForeseeReply
from p2pledger.portal.staff import sessions
from p2pledger.portal.staff.search_log import SearchLog
from p2pledger.primitives.codec import encode
from p2pledger.records.emergency import seal_summary
from tests.support.postgres import PostgresServer
from tests.unit.gateway.place import ReleaseClock, StoppableNode
from tests.unit.portal.test_staff_server import BASE, consoles_in

pytestmark = pytest.mark.slow

NOTE = b"allergic to penicillin"
STAFF = "subject,role,until,emergency\ndr-weber,physician,,ward\nclerk,clerk,,\n"


@pytest.fixture(autouse=True)
def foreseeing_node(monkeypatch):
    """Let the node in memory predict decisions, by the same function as a real one."""
    answer = StoppableNode._answer

    async def foresee(node, session, request):
        if not isinstance(request, Foresee):
            return await answer(node, session, request)
        now_ms, parameters = node.chain.now_ms, node.chain.founding.parameters
        moment = ReleaseClock(now_ms, now_ms, parameters.drift_ms, parameters.heartbeat_ms)
        found = (policy.foresee(node.chain.state, one, request.reader, moment) for one in request.requests)
        return ForeseeReply(request.id, tuple(Foreseen(int(one.code), one.consent_id) for one in found))

    monkeypatch.setattr(StoppableNode, "_answer", foresee)


async def doctor_and_patient(consoles):
    place, tables = consoles.place, consoles.routes.sessions.employer.tables
    (place.folder / "staff.csv").write_text(STAFF)
    patient, wallet = place.enrol("ann"), place.organisation
    PeopleTable(tables).enter({("", "4711"): Person(wallet.organisation, patient.did)})
    capsule = seal_summary(patient, wallet.organisation, place.chain.chain, wallet.custodian.box.public, NOTE, 1)
    tables.put(CAPSULES, {patient.did: capsule})
    return *await consoles.approved("dr-weber"), patient.did


async def open_note(consoles, server, browser, device, pid, before_signing=lambda: None):
    """Talk to a server as the page does. Return the note, or the status and message of the refusal."""
    headers = [(b"origin", BASE.encode()), (b"cookie", "; ".join(map("=".join, browser.cookies.items())).encode())]
    scope = {"type": "websocket", "path": "/staff/offline-note", "headers": headers, "query_string": b""}
    (to_server, from_browser), result = trio.open_memory_channel(3), []
    to_server.send_nowait({"type": "websocket.connect"})
    to_server.send_nowait({"type": "websocket.receive", "bytes": encode((device.account, pid, "unconscious"))})

    async def receive(message):
        match msgspec.msgpack.decode(message.get("bytes", encode(None))):
            case ["opening", fields]:
                before_signing()
                opening = msgspec.convert(fields, OfflineOpening)
                signature = sign_opening(device.signing, consoles.place.chain.chain, opening)
                to_server.send_nowait({"type": "websocket.receive", "bytes": encode(signature)})
            case ["note", content, _]:
                result.append(content)
            case ["done" | "failed", *refusal]:
                result.append(tuple(refusal))
                to_server.send_nowait({"type": "websocket.disconnect"})

    await Starlette(routes=server.all())(scope, from_browser.receive, receive)
    return result[0]


async def test_an_opening_is_signed_again_if_another_server_has_taken_its_number(each_database, tmp_path):
    async with consoles_in(tmp_path, servers=2) as consoles:
        browser, device, pid = await doctor_and_patient(consoles)
        other, now_ms = consoles.servers[1].requests.notes.store, consoles.place.chain.now_ms

        def overtake():
            if not other.openings():
                other.open(pid, device, "faster", now_ms)

        assert await open_note(consoles, consoles.routes, browser, device, pid, overtake) == NOTE
        assert [one.number for one in other.openings()] == [1, 2]


async def test_a_note_opens_in_the_machines_own_sequence_while_the_file_is_locked(tmp_path):
    async with consoles_in(tmp_path, rules=4) as consoles:
        (browser, device, pid), store = await doctor_and_patient(consoles), consoles.routes.requests.notes.store
        file = consoles.place.home.layout.office_tables
        with closing(sqlite3.connect(file)) as other, patch.object(spool, "WAIT_S", 0.01):
            other.execute("BEGIN IMMEDIATE")
            assert await open_note(consoles, consoles.routes, browser, device, pid) == NOTE
        assert await store.anchor(consoles.routes.sessions.employer.ledger()) == 1
        assert [(bool(one.sequence), one.is_anchored) for one in store.listed()] == [(True, True)]
        assert not spool.waiting(consoles.place.tables)


@pytest.mark.system
async def test_without_the_database_a_new_second_factor_opens_the_note_and_nothing_else(tmp_path, monkeypatch):
    with PostgresServer.create() as postgres:
        async with consoles_in(tmp_path, servers=2, database=postgres.new_store()) as consoles:
            doctor, device, pid = await doctor_and_patient(consoles)
            (_, lost), root = await consoles.approved("dr-weber"), await consoles.signed_in("root")
            about = {"subject": "dr-weber", "account": lost.account.hex()}
            assert (await root.post("/staff/end", json=about)).status_code == 200
            for server in consoles.servers:
                server.sessions.employer.tables.copy.update()
            postgres.stop()

            status, advice = await open_note(consoles, consoles.routes, doctor, device, pid)
            assert status == 503 and "second factor" in advice, "the session has ended, but no server can tell"
            await consoles.signed_in("cook", "/?staff&refused=role")
            consoles.provider.claims = {"amr": ["pwd"]}
            await consoles.signed_in("dr-weber", "/?staff&refused=database")
            consoles.provider.claims = {}

            doctor = await consoles.signed_in("dr-weber")
            me = (await doctor.post("/staff/me")).json()
            assert (me["isEmergencyOnly"], [one["state"] for one in me["devices"]]) == (True, ["approved", "ended"])
            search = {"account": device.account.hex(), "purpose": "BTG", "reason": "unconscious", "text": "4711"}
            found = (await doctor.post("/staff/find-patient", json=search)).json()["exact"]
            assert (found["pid"], found["hasOfflineNote"]) == (pid.hex(), True)
            for server in consoles.servers:
                assert await open_note(consoles, server, doctor, device, pid) == NOTE
                assert await open_note(consoles, server, doctor, lost, pid) == (403, "this device is not approved")

            postgres.start()
            for call, body in (("find-patient", {**search, "purpose": "TREAT", "reason": None}), ("gateway", search)):
                answer = await doctor.post(f"/staff/{call}", json=body)
                assert answer.status_code == 503 and "only open emergency notes" in answer.text
            assert (await root.post("/staff/devices")).status_code == 200
            for server in consoles.servers:
                server.sessions.employer.tables.note_server(is_down=False)
                server.requests.notes.store.share_own()
                StaffSearches(server.sessions.employer.tables).store_spooled()
            searches = SearchLog(server.sessions.employer)
            assert [one["text"] for one in (await searches.page("dr-weber", "", 0))["rows"]] == ["4711"]
            assert [one.reader for one in consoles.routes.requests.notes.store.unanchored()] == [device.account] * 2

            ((name, value),), forger = doctor.cookies.items(), consoles.browser()
            forger.cookies = {name: value[:-1] + ("1" if value.endswith("0") else "0")}
            assert (await forger.post("/staff/me")).status_code == 401
            later_s = time.time() + sessions.SECOND_FACTOR_MAX_AGE_S
            monkeypatch.setattr(sessions, "time", SimpleNamespace(time=lambda: later_s))
            assert (await doctor.post("/staff/me")).status_code == 401
