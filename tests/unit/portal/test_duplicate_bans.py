"""A duplicate's ban on emergency access keeps a note shut in the console, although the chain has no merge."""

import dataclasses
import inspect
import time
from functools import partial
from types import SimpleNamespace

import pytest
import trio
from msgspec.structs import replace

from p2pledger.cli.access_log import emergency
from p2pledger.client.drafts import Draft
from p2pledger.custodian.emergency.summaries import Summaries
from p2pledger.custodian.naming.gateway_addresses import gateway_bases, note_gateway
from p2pledger.custodian.patients.link_lookups import FoundLinks, LinkLookups
from p2pledger.custodian.patients.merges import MergeRows
from p2pledger.custodian.patients.reviews import Review, ReviewRows
from p2pledger.custodian.service.dispatch import CustodianDispatcher
from p2pledger.health.consent.contracts import sign_pop
from p2pledger.health.wire.api import Hello
from p2pledger.home.home import Home
from p2pledger.hospital.merge_links import check_merge_links, follow_links
from p2pledger.portal.gateway_client import PortalGateway
from p2pledger.portal.registration_requests import BrowserTransaction
from p2pledger.portal.staff.browser_signing import BrowserSigner
from p2pledger.portal.staff.organisation import Employer
from p2pledger.portal.staff.record_requests import RecordRequestForm, RecordRequests
from p2pledger.portal.staff.sign_in import SignedIn
from p2pledger.portal.staff.vault_client import open_vault_session
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from p2pledger.records.wire.discovery_wire import ReadEmergencyNote
from p2pledger.records.wire.summary_wire import RecordWindow
from p2pledger.service.database.sql.sqlite import SqliteConnection
from p2pledger.service.http.portal_wire import LINKS_TARGET
from p2pledger.wallet.consents import grant_consent
from tests.unit.gateway.operations.test_emergency_summary import summary
from tests.unit.gateway.people.test_staff_readers import break_glass as read_in_emergency
from tests.unit.portal.test_offline_notes import NOTE, doctor_and_patient, foreseeing_node, open_note  # noqa: F401
from tests.unit.portal.test_staff_server import consoles_in

pytestmark = pytest.mark.slow


class Browser:
    """Breaks the glass as the page does, and collects the notes."""

    def __init__(self, place, device, pid):
        self.ledger, self.device, self.notes = place.running.ledger.as_account(device.signing), device, set()
        windows = (RecordWindow(("allergy",), (), 0, 9),)
        self.reply = RecordRequestForm(device.account, pid.hex(), windows, "BTG", "unconscious")

    async def receive(self, _):
        return self.reply

    async def send(self, kind, *fields):
        if kind == "sign":
            self.reply = await self._signed(*fields[:2])
        elif kind == "note" and fields[0]:
            self.notes.add(fields[0])

    async def _signed(self, request, cosigners):
        ledger, chain, key = self.ledger, self.ledger.founding.chain, self.device.signing
        pop = sign_pop(key, chain, request.reader_eph_x25519, request.access_id, request.scope_commit)
        nonce, operations = await ledger.next_nonce(), [replace(request, pop=pop)]
        draft = Draft.new(chain, key.public, nonce, ledger.expiry(), operations, cosigners).signed(key)
        return BrowserTransaction(draft.signatures[key.public], draft.body_bytes, draft.operations_bytes)


async def find_no_links(*_):
    return ()


def ban(place, patient):
    now_ms = place.chain.now_ms
    place.submit(patient, grant_consent(patient, bytes(16), (), ("TREAT",), now_ms - 1000, 2**50, btg="never")[0])


@pytest.fixture
def break_glass(monkeypatch):
    async def run(consoles, device, pid):
        place, service = consoles.place, consoles.place.running.directory.custodian

        async def hello(_, vault) -> Hello:
            vault.multiplexer.in_name_of(device.signing, b"")
            return vault.multiplexer._hellos[device.account]

        session = service.address, service.links._account, place.chain.chain
        monkeypatch.setattr(RecordRequests, "connect_to_vault", lambda *_: open_vault_session(*session))
        monkeypatch.setattr(BrowserSigner, "hello", hello)
        browser = Browser(place, device, pid)
        await consoles.routes.requests.serve(SignedIn("dr-weber", "Weber", time.time() + 60, time.time()), browser)
        return browser.notes

    return run


@pytest.mark.parametrize("does_vault_fail", [False, True])
async def test_the_ban_of_a_duplicate_under_review_holds(tmp_path, break_glass, monkeypatch, does_vault_fail):
    async def fail(*_):
        raise Unavailable("the note cannot be read")

    if does_vault_fail:
        monkeypatch.setattr(Summaries, "note", fail)
    async with consoles_in(tmp_path, rules=4) as consoles:
        (_, device, pid), twin = await doctor_and_patient(consoles), consoles.place.enrol("twin")
        with consoles.place.tables.transaction() as rows:
            ReviewRows(rows).add(Review(pid, twin.did, "shared identifier"), inherits=True)
        assert await break_glass(consoles, device, pid) == {NOTE}
        ban(consoles.place, twin)
        assert not await break_glass(consoles, device, pid)


@pytest.mark.parametrize("is_offline", [False, True])
async def test_the_console_has_a_new_link_followed_unless_the_gateway_fails(tmp_path, break_glass, is_offline):
    async with consoles_in(tmp_path, rules=4) as consoles:
        (browser, device, pid), place = await doctor_and_patient(consoles), consoles.place
        ban(place, place.patient("twin"))
        link = {"type": "replaces", "other": {"reference": "Patient/twin"}}
        place.behind.put({"resourceType": "Patient", "id": "ann", "link": [link]})

        async def opens_with(gateway):
            object.__setattr__(consoles.routes.requests.employer, "gateway", PortalGateway(gateway))
            if is_offline:
                return await open_note(consoles, consoles.routes, browser, device, pid) == NOTE
            return await break_glass(consoles, device, pid) == {NOTE}

        assert await opens_with(f"{place.url}/wrong")
        await place.running.directory.naming.require()
        await place.running.directory.naming.announce(place.url)
        assert not place.setup.config.portal and not await opens_with(f"{place.url}/wrong")


async def test_the_vault_service_has_links_followed_for_a_partner_unless_that_fails(tmp_path, break_glass, monkeypatch):
    answer = CustodianDispatcher.answer

    async def as_for_a_partner(service, caller, request):
        if isinstance(request, ReadEmergencyNote):
            service.links, caller = LinkLookups(lookups.pop(0)), dataclasses.replace(caller, gateway=bytes(32))
        return await answer(service, caller, request)

    async def fail(*_):
        return FoundLinks(failure="the gateway does not answer")

    async def find_twin(pid, _):
        with consoles.place.tables.transaction() as rows:
            ReviewRows(rows).add(Review(pid, twin.did, "shared identifier"), inherits=True)
        return FoundLinks()

    lookups = [fail, find_twin]
    monkeypatch.setattr(CustodianDispatcher, "answer", as_for_a_partner)
    async with consoles_in(tmp_path, rules=4) as consoles:
        (_, device, pid), twin = await doctor_and_patient(consoles), consoles.place.enrol("twin")
        object.__setattr__(consoles.routes.requests.notes, "store", None)  # A partner has no copy of the note.
        ban(consoles.place, twin)
        assert await break_glass(consoles, device, pid) == {NOTE}
        assert not await break_glass(consoles, device, pid)


async def test_a_home_without_gateway_settings_has_links_followed_or_doctor_fails(tmp_path, monkeypatch):
    async with consoles_in(tmp_path, rules=4) as consoles:
        place, naming = consoles.place, consoles.place.running.directory.naming
        place.home.layout.config.write_text(f'vault.gateways.fhir = "{"ab" * 32}"')
        home, tables = Home.load(place.home.layout.root, {}), place.tables

        async def faults():
            return " ".join(one.reason for one in (await check_merge_links(home, None, place.chain.now_ms)).findings)

        await naming.require()
        assert not await faults(), "there is no note yet"
        browser, device, pid = await doctor_and_patient(consoles)
        assert "no gateway has announced" in await faults()
        await naming.announce(f"{place.url}/wrong")
        assert f"at {place.url}/wrong" in await faults()
        await naming.announce(place.url)
        await naming.announce(f"{place.url}/wrong")
        assert not await faults(), "one gateway of each server is enough"
        note_gateway(tables, "urn:laboratory", f"{place.url}/laboratory")
        assert f"at {place.url}/laboratory" in await faults()

        ban(place, place.patient("twin"))
        link = {"type": "replaces", "other": {"reference": "Patient/twin"}}
        place.behind.put({"resourceType": "Patient", "id": "ann", "link": [link]})
        found = await follow_links(home, tables, place.organisation.account, pid, place.chain.now_ms)
        assert "laboratory" in found.failure
        monkeypatch.setattr(Employer, "follow_links", find_no_links)  # It would find the link too.
        assert await open_note(consoles, consoles.routes, browser, device, pid) != NOTE

        tables._now_s = lambda: time.time() + 86_401
        with monkeypatch.context() as patch:
            refuse_writes(patch)
            assert len(await gateway_bases(tables)) == 2, "no gateway could have announced itself"
        assert len(await gateway_bases(tables)) == 2, "writes have only just resumed"
        note_gateway(tables, place.running.directory.people, place.url)
        tables._now_s = lambda: time.time() + 86_401 + 300
        assert await gateway_bases(tables) == [[place.url]]


WAYS = {"console", "offline", "partner", "gateway", "command"}


@pytest.fixture
def ways_that_open(break_glass, monkeypatch):
    """Return a function that tries the ways to Ann's note."""
    answer = CustodianDispatcher.answer

    async def run(consoles, browser, device, pid, ways=WAYS):
        place, notes = consoles.place, consoles.routes.requests.notes

        async def as_for_a_partner(service, caller, request):
            account, now_ms = place.organisation.account, place.chain.now_ms
            service.links = LinkLookups(lambda pid, _: follow_links(place.home, place.tables, account, pid, now_ms))
            partner = dataclasses.replace(caller, gateway=bytes(32))
            return await answer(service, partner if isinstance(request, ReadEmergencyNote) else caller, request)

        async def console():
            return await break_glass(consoles, device, pid) == {NOTE}

        async def offline():
            found = await open_note(consoles, consoles.routes, browser, device, pid)
            assert found in (NOTE, (403, "the patient has not allowed you emergency access"))
            return found == NOTE

        async def partner():
            with monkeypatch.context() as patch:
                patch.setattr(CustodianDispatcher, "answer", as_for_a_partner)
                patch.setattr(Employer, "follow_links", find_no_links)
                return await console()

        async def gateway():
            found = await summary(place)
            assert found.status_code in (200, 403), found.text
            return found.content == NOTE

        async def command():
            monkeypatch.setattr(emergency, "_summary_store_in_outages", lambda _: notes.store)
            given = SimpleNamespace(
                home=lambda: place.home, organisation=lambda: place.organisation, persona=lambda: device
            )
            given.session = SimpleNamespace(now_ms=lambda: place.chain.now_ms, say=print)
            try:
                await trio.to_thread.run_sync(inspect.unwrap(emergency.open_.callback), given, pid, "unconscious")
            except Rejected as error:
                return error.code is not Code.E_BTG_FORBIDDEN and pytest.fail(str(error))
            return True

        tried = (one for one in (console, offline, partner, gateway, command) if one.__name__ in ways)
        return {one.__name__ for one in tried if await one()}

    return run


def link_ann_to(place, *others):
    links = [{"type": "replaces", "other": {"reference": f"Patient/{one}"}} for one in others]
    place.behind.put({"resourceType": "Patient", "id": "ann", "link": links})


def refuse_writes(monkeypatch):
    begin = SqliteConnection.begin_small

    def begin_read_only(connection):
        connection.raw.execute(f"PRAGMA query_only = {connection._path.name == 'office.db'}")
        begin(connection)

    monkeypatch.setattr(SqliteConnection, "begin_small", begin_read_only)


async def test_a_ban_holds_for_the_chart_if_only_its_own_record_links_to_a_duplicate(tmp_path):
    async with consoles_in(tmp_path, rules=4) as consoles:
        place = consoles.place
        await doctor_and_patient(consoles)
        place.patient("harmless")
        ban(place, place.patient("twin"))
        link_ann_to(place, "harmless")
        assert (await read_in_emergency(place, "Observation?patient=ann")).status_code == 200
        link = {"type": "replaced-by", "other": {"reference": "Patient/harmless"}}
        place.behind.put({"resourceType": "Patient", "id": "twin", "link": [link]})
        assert (await read_in_emergency(place, "Observation?patient=ann")).status_code == 403


async def test_a_link_that_cannot_be_recorded_brings_its_ban_and_no_other(tmp_path, ways_that_open, monkeypatch):
    async def fail(*_):
        raise Unavailable("the vault service is down")

    async with consoles_in(tmp_path, rules=4) as consoles:
        (browser, device, pid), place = await doctor_and_patient(consoles), consoles.place
        opened = partial(ways_that_open, consoles, browser, device, pid)
        twin, stranger, _ = (place.patient(name) for name in ("twin", "stranger", "harmless"))
        place.behind.put({"resourceType": "Patient", "id": "unenrolled"})
        link_ann_to(place)
        ban(place, twin)
        ban(place, stranger)
        assert await opened({"gateway"})
        await place.running.directory.naming.announce(place.url)
        with place.tables.transaction() as rows:
            MergeRows(rows).decide(pid, stranger.did, is_merged=False)

        refuse_writes(monkeypatch)
        place.behind.put({"resourceType": "Patient", "id": "ann", "name": [{"family": "Newname"}]})
        assert (await read_in_emergency(place, "Observation?patient=ann")).status_code == 200
        link_ann_to(place, "harmless", "stranger", "unenrolled")
        assert await opened() == WAYS
        link = {"type": "replaced-by", "other": {"reference": "Patient/harmless"}}
        place.behind.put({"resourceType": "Patient", "id": "twin", "link": [link]})
        assert await opened() == set()
        assert [one.purpose for one in place.log("ann")] == ["BTG"] * 8, "refused attempts are logged too"
        assert (await read_in_emergency(place, "Observation?patient=ann")).status_code == 403
        monkeypatch.setattr(CustodianDispatcher, "answer", fail)
        assert await opened({"offline", "command"}) == set()
        with place.tables.reading() as rows:
            assert not MergeRows(rows).group(pid)

        object.__setattr__(consoles.routes.charts, "gateway", PortalGateway(place.url))
        target = LINKS_TARGET + encode([[(place.running.directory.people, "ann")]]).hex()
        call = {"account": device.account.hex(), "purpose": "TREAT", "reason": None, "target": target}
        assert "only the organisation's own services" in (await browser.post("/staff/gateway", json=call)).text
