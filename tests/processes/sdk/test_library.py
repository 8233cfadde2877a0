"""The blocking and the asyncio client against a real node."""

import asyncio
import gc
import logging
import multiprocessing
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from itertools import islice

import pytest
import trio

import p2pledger
from p2pledger.client.submission import Submitter
from p2pledger.primitives.errors import Code, ConfigError
from p2pledger.sdk import events
from tests.processes.sdk.site import BEDS, HOSPITAL, until

pytestmark = pytest.mark.process


@pytest.fixture
def ledger(small_site):
    with p2pledger.connect(**small_site.options) as connected:
        yield connected


@pytest.fixture
def beds(ledger):
    return ledger.contract("beds")


@pytest.fixture
def ward(small_site, beds):
    """A ward with 100 free beds."""
    beds.call("offer", number := small_site.new_ward(), 100)
    return number


def place(orders, number, *codes, stage="open"):
    return orders.call("place", bytes([number]) * 16, stage, False, bytes(32), [{"code": code} for code in codes])


def test_a_call_returns_its_events_and_a_refusal_the_authors_words(small_site, ledger, beds):
    ward = small_site.new_ward()
    assert beds.row("wards", ward) is None
    with pytest.raises(p2pledger.Declined, match="beds: this ward has no free bed"):
        beds.call("book", ward=ward)
    result = beds.call("offer", ward=ward, beds=2)
    assert [(one.name, one.fields) for one in result.events] == [("Changed", {"ward": ward, "free": 2})]
    assert beds.row("wards", ward) == {"hospital": ledger.organisations()[HOSPITAL], "free": 2}
    assert next(beds.events(result.cursor)) == result.events[0]
    with pytest.raises(p2pledger.InvalidInput, match="expected ward=<int>"):
        beds.call("book", room=ward)


def test_rows_are_listed_in_pages_and_by_an_index(ledger):
    orders = ledger.contract("orders")
    for number in range(1, 4):
        place(orders, number, "J1100", stage="paid")
    first = orders.page("by_stage", "paid", limit=2)
    second = orders.page("by_stage", "paid", after=first.next)
    assert [key[0] for key, _ in first.rows + second.rows] == [1, 2, 3] and second.next is None
    assert tuple(orders.rows("by_stage", "paid")) == first.rows + second.rows


def test_a_cursor_resumes_between_the_events_of_one_call(small_site, ledger):
    result = place(ledger.contract("orders"), 9, "A1", "A2", "A3")
    with p2pledger.connect(**small_site.options) as other:
        assert tuple(islice(other.contract("orders").events(result.events[0].cursor), 2)) == result.events[1:]


def test_readers_that_outnumber_the_sessions_and_the_buffer_get_every_event(beds, ward, monkeypatch):
    monkeypatch.setattr(events, "_BUFFERED_MAX", 8)
    monkeypatch.setattr(events, "_AHEAD_MAX", 2)
    start = beds.call("book", ward).cursor
    with ThreadPoolExecutor(30) as pool:
        read = [pool.submit(lambda: [one.fields["free"] for one in islice(beds.events(start), 20)]) for _ in range(20)]
        list(pool.map(lambda _: beds.call("book", ward), range(19)))
        assert [one.result() for one in read] == [list(range(99, 79, -1))] * 20
    assert [one.fields["free"] for one in islice(beds.events(start), 20)] == list(range(99, 79, -1))


def test_a_prepared_call_executes_once_however_often_it_is_sent(ledger, beds, ward):
    call = beds.prepare("book", ward)
    assert ledger.lookup(call).state == "unsent"
    with ThreadPoolExecutor(8) as pool:
        results = list(pool.map(ledger.send, [call] * 8))
    assert results == [ledger.lookup(call).result] * 8
    assert beds.row("wards", ward)["free"] == 99
    with pytest.raises(p2pledger.UnknownCall):
        ledger.send("never-prepared")


def test_an_own_id_needs_a_journal_and_outlives_the_connection(small_site, beds, ward, tmp_path):
    def once(*arguments):
        with p2pledger.connect(**small_site.options, journal=tmp_path / "calls.db") as ledger:
            return ledger.contract("beds").call_once("order-17", *arguments)

    with pytest.raises(p2pledger.InvalidInput, match="journal=FILE"):
        beds.call_once("order-17", "book", ward)
    with ThreadPoolExecutor(3) as pool:
        first, *others = pool.map(lambda _: once("book", ward), range(3))
    assert [*others, once("book", ward)] == [first] * 3
    with pytest.raises(p2pledger.CallIdReused):
        once("book", ward + 1)
    assert beds.row("wards", ward)["free"] == 99


@pytest.mark.parametrize("ending", ["rejected", "closed"])
def test_a_call_that_ends_after_it_was_sent_names_its_id(small_site, ward, tmp_path, monkeypatch, ending):
    send, sent, options = Submitter.send, threading.Event(), {**small_site.options, "journal": tmp_path / "calls"}

    async def send_and_lose_the_receipt(self, data):
        await send(self, data)
        sent.set()
        if ending == "rejected":
            raise p2pledger.Rejected(Code.E_QUOTA, "says one node")
        await trio.sleep_forever()

    with monkeypatch.context() as patch, ThreadPoolExecutor(1) as pool, p2pledger.connect(**options) as ledger:
        patch.setattr(Submitter, "send", send_and_lose_the_receipt)
        call = pool.submit(ledger.contract("beds").call, "book", ward)
        until(sent.is_set if ending == "closed" else call.done)
    error = call.exception()
    assert isinstance(error, p2pledger.OutcomeUnknown)
    assert error.rejection is (Code.E_QUOTA if ending == "rejected" else None)
    with p2pledger.connect(**options) as ledger:
        beds = ledger.contract("beds")
        assert ledger.send(error.call_id).events[0].fields["free"] == beds.row("wards", ward)["free"] == 99
        with pytest.raises(p2pledger.Declined) as declined:
            beds.call("book", small_site.new_ward())
        assert ledger.lookup(declined.value.call_id).state == "refused"


def test_a_cancelled_call_is_looked_up_and_resumed(small_site, ward):
    node = small_site.cluster.member(HOSPITAL).process

    async def main():
        async with p2pledger.aio.connect(**small_site.options) as ledger:
            beds = await ledger.contract("beds")
            await beds.call("book", ward)
            call, journal = await beds.prepare("book", ward), ledger._runner._journal
            node.send_signal(signal.SIGSTOP)
            try:
                sending = asyncio.ensure_future(ledger.send(call))
                await asyncio.to_thread(until, lambda: journal.get(call).attempts)
                sending.cancel()
                await asyncio.wait([sending])
            finally:
                node.send_signal(signal.SIGCONT)
            assert sending.cancelled() and (await ledger.lookup(call)).state in ("pending", "committed")
            assert await ledger.send(call) == (await ledger.lookup(call)).result
            assert (await beds.row("wards", ward))["free"] == 98

    asyncio.run(main())


def test_a_connection_works_on_both_sides_of_a_fork(ledger, beds, ward):
    call = beds.prepare("book", ward)

    def child():
        beds.call("book", ward)
        with pytest.raises(p2pledger.UnknownCall):  # Otherwise both processes could send it.
            ledger.send(call)

    children = [multiprocessing.get_context("fork").Process(target=child) for _ in range(2)]
    for one in children:
        one.start()
    ledger.send(call)
    for one in children:
        one.join()
    assert [one.exitcode for one in children] == [0, 0]
    assert beds.row("wards", ward)["free"] == 97


def test_after_an_upgrade_the_error_says_so_and_an_earlier_id_keeps_its_result(small_site, tmp_path):
    small_site.deploy("cots", BEDS)
    with p2pledger.connect(**small_site.options, journal=tmp_path / "calls.db") as ledger:
        old = ledger.contract("cots")
        result = old.call_once("first", "offer", 1, 5)
        small_site.deploy("cots", BEDS.replace("def offer", "def add"))
        with pytest.raises(p2pledger.ContractUpgraded, match=r"cots has been upgraded to version 2.*open it again"):
            old.call("book", 1)
        new = ledger.contract("cots")
        assert new.call_once("first", "offer", 1, 5) == result
        assert new.call("book", 1).events[0].fields["free"] == 4


def test_events_wait_through_an_outage_and_a_call_is_resumed(small_site, ward, caplog):
    with ThreadPoolExecutor(1) as pool, p2pledger.connect(**small_site.options, timeout_s=0.2) as hasty:
        with p2pledger.connect(**small_site.options) as ledger:
            beds, hasty_beds = ledger.contract("beds"), hasty.contract("beds")
            feed = beds.events(beds.call("book", ward).cursor)
            assert next(feed).fields["free"] == 99
            hasty.run(lambda client: client.next_nonce())
            with small_site.outage():
                waiting = pool.submit(next, feed)
                with pytest.raises(p2pledger.OutcomeUnknown) as unknown:
                    hasty_beds.call("book", ward)
                with pytest.raises(p2pledger.Unavailable):
                    hasty.lookup(unknown.value.call_id)
                until(lambda: any(one.levelno == logging.WARNING for one in caplog.records))
            assert hasty.lookup(unknown.value.call_id).state == "pending"
            until(lambda: succeeds(lambda: hasty.send(unknown.value.call_id)))
            assert waiting.result().fields["free"] == 98
            assert beds.row("wards", ward)["free"] == 98
            waiting = pool.submit(next, feed, "ended")
        assert waiting.result() == "ended"


def succeeds(work):
    try:
        return work()
    except p2pledger.OutcomeUnknown:
        return None


def test_a_patient_consents_a_doctor_asks_and_the_log_shows_it(small_site):
    alice, _ = small_site.person("alice", "patient")
    bob, doctor = small_site.person("bob", "practitioner", "physician")
    part = b"p" * 16
    with (
        p2pledger.connect(home=small_site.home, wallet=alice) as patient,
        p2pledger.connect(home=small_site.home, wallet=bob) as reader,
    ):
        card = patient.grant_consent("physician", purposes=["HRESCH"], duration=timedelta(1), compartments=[part])
        assert [one.terms.consent_id for one in patient.consents()] == [card.consent_id]
        assert reader.request_access(card, purpose="HRESCH").is_allowed
        assert not reader.request_access(card, purpose="HRESCH", labels=[b"s" * 16]).is_allowed
        patient.revoke_consent(card.consent_id)
        assert reader.request_access(card, purpose="HRESCH").decision == Code.E_REVOKED
        lines = until(lambda: len(found := patient.log().lines) == 3 and found)
        assert [(one.reader, one.decision == Code.OK) for one in lines] == [
            (doctor.account, one) for one in (True, False, False)
        ]
        with pytest.raises(p2pledger.Rejected, match="E_ROLE"):
            next(patient.contract("beds").events("1:0"))


def test_a_home_alone_acts_as_its_organisation_and_an_abandoned_connection_ends(small_site):
    before = set(threading.enumerate())
    ledger = p2pledger.connect(home=small_site.home)
    assert ledger.whoami().role == "organisation"
    (thread,) = [one for one in set(threading.enumerate()) - before if one.name == "p2pledger"]
    del ledger
    gc.collect()
    until(lambda: not thread.is_alive())


@pytest.mark.parametrize(
    ("changes", "error", "words"),
    [
        ({"wallet": None}, p2pledger.InvalidInput, "pass wallet= and at="),
        ({"at": None}, p2pledger.InvalidInput, "also needs at="),
        ({"nodes": None}, p2pledger.InvalidInput, "pass nodes="),
        ({"at": "Nowhere"}, p2pledger.InvalidInput, HOSPITAL),
        ({"genesis": "missing"}, ConfigError, "genesis missing"),
        ({"journal": "missing/calls.db"}, ConfigError, "folder exists"),
        ({"node": "127.0.0.1:1"}, TypeError, "no option 'node'"),
    ],
)
def test_wrong_options_say_what_to_pass(small_site, changes, error, words):
    with pytest.raises(error, match=words):
        p2pledger.connect(**{name: value for name, value in (small_site.options | changes).items() if value})
