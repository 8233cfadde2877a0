"""Many callers share one key on four real nodes. No call fails, and none is executed twice.

All calls are equal, and each takes one bed. So the numbers of free beds in their events must all differ.
"""

import multiprocessing
import signal
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from itertools import islice

import httpx2
import pytest
import trio

import p2pledger
from p2pledger.client.contracts import open_contract
from p2pledger.client.ledger import open_ledger
from p2pledger.network.port import ClientSettings
from tests.processes.sdk.site import HOSPITAL, Api, until

pytestmark = [pytest.mark.process, pytest.mark.extended("applications")]
MANY = ClientSettings().sessions_per_account_max + 8


@pytest.fixture
def beds(site):
    with p2pledger.connect(**site.options) as ledger:
        yield ledger.contract("beds")


@pytest.fixture
def ward(site, beds):
    beds.call("offer", number := site.new_ward(), 1_000)
    return number


def test_a_thousand_calls_from_32_threads(beds, ward):
    with ThreadPoolExecutor(32) as pool:
        results = list(pool.map(lambda _: beds.call("book", ward), range(1_000)))
    events = sorted((one.events[0] for one in results), key=lambda event: -event.fields["free"])
    assert [one.fields["free"] for one in events] == list(range(999, -1, -1))
    assert beds.row("wards", ward)["free"] == 0
    first = next(one for one in results if one.events[0] == events[0])
    assert list(islice(beds.events(first.cursor), 1_000)) == events


def test_more_forked_workers_than_the_key_has_sessions(beds, ward):
    context = multiprocessing.get_context("fork")
    seen, connected = context.SimpleQueue(), context.Barrier(MANY)

    def work():
        beds.row("wards", 0)
        connected.wait(120)
        seen.put([beds.call("book", ward).events[0].fields["free"] for _ in range(5)])

    workers = [context.Process(target=work) for _ in range(MANY)]
    for one in workers:
        one.start()
    for one in workers:
        one.join()
    assert {one.exitcode for one in workers} == {0}
    assert sorted(free for _ in workers for free in seen.get()) == list(range(1_000 - 5 * MANY, 1_000))
    assert beds.row("wards", ward)["free"] == 1_000 - 5 * MANY


def test_trio_clients_that_each_know_one_node_of_four(site, beds, ward):
    receipts = []

    async def work(node):
        async with open_ledger(site.cluster.founding, [node], site.service.signing) as ledger:
            contract = await open_contract(ledger, "beds")
            receipts.extend([await contract.call("book", ward) for _ in range(5)])

    async def main():
        async with trio.open_nursery() as nursery:
            for node in site.cluster.addresses() * 5:
                nursery.start_soon(work, node)

    trio.run(main)
    assert len({one.executed.receipt.transaction for one in receipts}) == 100
    assert beds.row("wards", ward)["free"] == 900


def test_a_call_whose_nonce_others_have_passed_is_signed_again_after_asking_other_members(site, beds, ward, tmp_path):
    """The client lists only its own node, whose word is not enough."""

    async def pass_window(ledger):
        operation = (await open_contract(ledger, "beds")).operation("book", ward)
        await ledger.next_nonce()  # This is the one that the call has.
        for _ in range(2):
            for _ in range(600):
                await ledger.next_nonce()
            await ledger.submit(operation)

    with p2pledger.connect(**site.options, journal=tmp_path / "calls.db") as ledger:
        call, journal = ledger.contract("beds").prepare("book", ward), ledger._runner._journal
        journal.replace_attempts(call, (), [ledger.run(lambda client: client.sign(journal.get(call).operation))])
        site.ask(site.service.signing, pass_window)
        until(lambda: ledger.lookup(call).state == "dropped")
        assert ledger.send(call).events[0].fields["free"] == 997


def test_calls_survive_a_kill_of_the_api_while_they_wait_for_a_quorum(site, beds, ward):
    others = [site.cluster.member(name).process for name in site.cluster.names if name != HOSPITAL]

    def book(number):
        headers = {"Idempotency-Key": f"killed-{number}"}
        with suppress(httpx2.TransportError):
            return api.http.post("/contracts/beds/actions/book", json={"ward": ward}, headers=headers).json()

    def signed():
        with closing(sqlite3.connect(api.folder / "calls.db")) as journal:
            query = "SELECT count(*) FROM calls WHERE id LIKE 'tests/killed-%' AND length(attempts) > 1"
            return journal.execute(query).fetchone()[0]

    with Api(site) as api, ThreadPoolExecutor(20) as pool:
        book(0)
        try:
            for node in others:
                node.send_signal(signal.SIGSTOP)
            lost = pool.map(book, range(1, 20))
            until(lambda: signed() == 20)
            api.kill()
        finally:
            for node in others:
                node.send_signal(signal.SIGCONT)
        assert set(lost) == {None}
        api.start()
        assert sorted(int(one["events"][0]["fields"]["free"]) for one in pool.map(book, range(20))) == list(
            range(980, 1_000)
        )
    assert beds.row("wards", ward)["free"] == 980
