"""A colleague's confirmation holds for one reader, device, purpose and patient, and ends with their second factor.

The reader and the colleague use different servers.
"""

import time

import pytest
import trio
from msgspec.structs import replace

from p2pledger.client.drafts import Draft
from p2pledger.health.consent.contracts import ConsentRevoke
from p2pledger.home.store_settings import Location
from p2pledger.portal.staff import confirmations
from p2pledger.portal.staff.confirmation_rows import WantedAccess
from p2pledger.portal.staff.confirmations import PER_READER_MAX, Confirmations, require_patient
from p2pledger.portal.staff.sign_in import SignedIn
from p2pledger.primitives.crypto import Domain, signed_bytes
from p2pledger.primitives.errors import InvalidInput, Rejected, Unavailable
from p2pledger.service.database.keys import StoreKeys
from p2pledger.service.database.store import Store
from tests.support.custodian.database_probes import raw_bytes
from tests.support.ledger.ledger import id16, key
from tests.unit.portal.test_staff_server import consoles_in

READER, COLLEAGUE, OTHER = (SignedIn(name, name, 9e9, 1_000.0) for name in ("reader", "colleague", "other"))
DEVICE, THEIRS = key("device"), key("their device")
WANTED = WantedAccess("reader", "Rita Reader", DEVICE.public, id16("ann"), "TREAT")


class Office:
    def __init__(self, folder):
        self.now_s = 1_100.0
        self.store = Store(Location(folder / "sessions.db"), StoreKeys.derive(bytes(32), "test"), lambda: self.now_s)
        self.readers, self.colleagues = Confirmations(self.store), Confirmations(self.store)

    async def ask(self):
        self.id = (await self.readers.ask(WANTED, "colleague")).id

    async def confirm(self, by=COLLEAGUE):
        await self.colleagues.confirm(by, self.id, THEIRS.public)
        return await self.readers.of_reader(READER, self.id)

    async def holds(self, reader=READER, device=DEVICE, purpose="TREAT", patient="ann"):
        try:
            require_patient(
                await self.readers.require_confirmed(self.id, reader, device.public, purpose), id16(patient)
            )
        except Rejected:
            return False
        return True

    async def next_request(self):
        inbox = await self.colleagues.inbox(COLLEAGUE)
        while not inbox.confirmations[0].requests:
            inbox = await self.colleagues.inbox(COLLEAGUE, inbox.version, 120)
        return inbox.confirmations[0].requests[0]


@pytest.fixture
async def office(each_database, tmp_path):
    await (made := Office(tmp_path)).ask()
    return made


async def test_a_confirmation_holds_only_for_what_was_asked(office):
    assert not await office.holds()
    await office.confirm()
    assert await office.holds()
    for other in ({"reader": OTHER}, {"device": THEIRS}, {"purpose": "HRESCH"}, {"patient": "ben"}):
        assert not await office.holds(**other)
    assert not any(one in raw_bytes(office.store) for one in (b"Rita", WANTED.pid, DEVICE.public, office.id.encode()))


async def test_only_the_colleague_who_was_asked_confirms_and_needs_a_fresh_factor(office):
    assert (await office.colleagues.inbox(OTHER)).confirmations == []
    for person in (READER, OTHER, SignedIn("colleague", "", 9e9, None), SignedIn("colleague", "", 9e9, 700.0)):
        with pytest.raises(Rejected):
            await office.confirm(person)
    with pytest.raises(Rejected, match="another person"):
        await office.readers.ask(WANTED, "reader")


async def test_it_ends_with_the_factor_or_when_either_of_them_says_so(office):
    for end, person in ((office.colleagues.decline, COLLEAGUE), (office.readers.withdraw, READER)):
        await office.confirm()
        await end(person, office.id)
        assert not await office.holds()
        await office.ask()
    await office.confirm()
    office.now_s = 1_299.0
    assert await office.holds()
    office.now_s = 1_300.0
    assert not await office.holds()


async def test_a_reader_has_a_limited_number_of_requests(office):
    for number in (*range(2 * PER_READER_MAX), 1, 1):
        await office.readers.ask(replace(WANTED, pid=id16(str(number))), "colleague")
    patients = [one.wanted.pid for one in (await office.colleagues.inbox(COLLEAGUE)).confirmations]
    assert len(set(patients)) == len(patients) <= PER_READER_MAX and patients[-1] == id16("1")


async def test_a_transaction_and_a_question_wait_for_the_colleagues_own_signature(office, monkeypatch):
    confirmed, operation = await office.confirm(), ConsentRevoke(id16("any"), "withdrawn")
    draft = Draft.new(bytes(32), DEVICE.public, 1, 2**50, [operation], [THEIRS.public]).signed(DEVICE)
    monkeypatch.setattr(confirmations, "SIGNING_S", 0)
    with pytest.raises(Unavailable, match="keep the page"):
        await office.readers.cosigned(confirmed, draft)
    monkeypatch.setattr(confirmations, "SIGNING_S", 120)

    async def browser():
        for _ in range(2):
            request = await office.next_request()
            with pytest.raises(InvalidInput):
                await office.colleagues.sign(COLLEAGUE, office.id, request.body, DEVICE.sign(request.signed_bytes))
            await office.colleagues.sign(COLLEAGUE, office.id, request.body, THEIRS.sign(request.signed_bytes))
        await office.next_request()
        await office.colleagues.decline(COLLEAGUE, office.id)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(browser)
        signed = await office.readers.cosigned(confirmed, draft)
        question = await office.readers.cosigned_question(confirmed, bytes(32), b"question")
        with pytest.raises(Rejected, match="has ended"):
            await office.readers.cosigned(confirmed, draft)
    assert signed.transaction().data == draft.signed(THEIRS).transaction().data
    assert question == THEIRS.sign(signed_bytes(Domain.HOUSE_QUESTION, bytes(32), b"question")) + b"question"


@pytest.mark.slow
async def test_it_ends_when_the_colleague_signs_out_or_loses_the_device(each_database, tmp_path):
    async with consoles_in(tmp_path, servers=2) as consoles:
        held, colleague = consoles.routes.requests.confirmations, SignedIn("dr-weber", "", 9e9, time.time())
        browser, device = await consoles.approved("dr-weber")
        unanswered = await held.ask(replace(WANTED, pid=consoles.place.enrol("ben").did), "dr-weber")
        inbox = await browser.post("/staff/confirmation/inbox", json={"account": device.account.hex(), "version": -1})
        assert [(one["id"], one["reader"]) for one in inbox.json()["requests"]] == [(unanswered.id, "Rita Reader")]
        for leave in (lambda: browser.post("/staff/sign-out"), lambda: consoles.decide("end", "dr-weber", device)):
            await held.confirm(colleague, (await held.ask(WANTED, "dr-weber")).id, device.account)
            await leave()
            assert (await held.inbox(colleague)).confirmations == [unanswered]
