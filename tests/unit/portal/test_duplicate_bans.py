"""A duplicate's ban on emergency access keeps a note shut in the console, although the chain has no merge."""

import dataclasses
import time

import pytest
import trio
from msgspec.structs import replace

from p2pledger.client.drafts import Draft
from p2pledger.custodian.people.gateway_addresses import gateway_bases, note_gateway
from p2pledger.custodian.service.dispatch import CustodianDispatcher
from p2pledger.custodian.service.emergency_summaries import Summaries
from p2pledger.custodian.service.patient_reviews import Review, ReviewRows
from p2pledger.health.consent.contracts import sign_pop
from p2pledger.health_wire.api import Hello
from p2pledger.hospital.merge_links import check_merge_links, follow_links
from p2pledger.node.home.home import Home
from p2pledger.portal.gateway_client import PortalGateway
from p2pledger.portal.registration_requests import BrowserTransaction
from p2pledger.portal.staff.browser_signing import BrowserSigner
from p2pledger.portal.staff.organisation import Employer
from p2pledger.portal.staff.record_requests import RecordRequestForm, RecordRequests
from p2pledger.portal.staff.sign_in import SignedIn
from p2pledger.portal.staff.vault_client import open_vault_session
from p2pledger.primitives.errors import Unavailable
from p2pledger.vault.discovery_wire import ReadEmergencyNote
from p2pledger.vault.summary_wire import RecordWindow
from p2pledger.wallet.consents import grant_consent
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
            service.follow_links, caller = lookups.pop(0), dataclasses.replace(caller, gateway=bytes(32))
        return await answer(service, caller, request)

    async def fail(_):
        raise Unavailable("the gateway does not answer")

    async def find_twin(pid):
        with consoles.place.tables.transaction() as rows:
            ReviewRows(rows).add(Review(pid, twin.did, "shared identifier"), inherits=True)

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
        with pytest.raises(Unavailable, match="laboratory"):
            await follow_links(home, tables, place.organisation.account, pid, place.chain.now_ms)
        monkeypatch.setattr(Employer, "follow_links", lambda *_: trio.sleep(0))  # It would find the link too.
        assert await open_note(consoles, consoles.routes, browser, device, pid) != NOTE

        tables._now_s = lambda: time.time() + 86_401
        assert not await gateway_bases(tables)
