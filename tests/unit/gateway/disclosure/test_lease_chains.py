"""Whichever gateways deliver a lease's details and seal it, in any order, its hash covers the custodian's list."""

import random
from functools import reduce
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
from msgspec.structs import replace

from p2pledger.custodian.access_log.details import AccessDetails
from p2pledger.custodian.service.database import Tables
from p2pledger.gateway.disclosure import detail_queue
from p2pledger.gateway.disclosure.detail_queue import DetailQueue
from p2pledger.gateway.disclosure.leases import chains
from p2pledger.health.access.leases import LeaseClose
from p2pledger.primitives.errors import StoreError
from p2pledger.records.audit.leases import first_hash, next_hash
from p2pledger.service.database.lock_rows import LockRow
from p2pledger.service.database.queues import Queue
from p2pledger.wallet.keyring import Custodian
from tests.unit.gateway.stores import LEASE, PID, detail, stores_in

pytestmark = pytest.mark.usefixtures("each_database")
OTHER = b"p2gl" + b"o" * 12


class Receiver:
    """The custodian service's real list of details, without the network."""

    def __init__(self, folder: Path) -> None:
        self.list = AccessDetails(Tables(folder / "office.db", Custodian.of_box_seed(bytes(16), bytes(32))))

    async def keep_details(self, details) -> None:
        await trio.to_thread.run_sync(self.list.keep, details)


async def begin(queue: DetailQueue, *leases: bytes) -> None:
    await queue.chains.begin([SimpleNamespace(access_id=one, pid=PID, not_after_ms=0) for one in leases])


def close_for(lease_id: bytes, listed) -> LeaseClose:
    answers = [one for one in listed if lease_id in one.access_ids]
    records, head = {name for one in answers for name in one.records}, reduce(next_hash, answers, first_hash(lease_id))
    return LeaseClose(lease_id, len(answers), len(records), head, answers[-1].time_ms if answers else 0)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
async def test_answers_deliveries_and_seals_may_overlap(tmp_path: Path, monkeypatch, seed: int) -> None:
    monkeypatch.setattr(detail_queue, "DETAILS_BYTES", 400)
    chance, receiver, kept = random.Random(seed), Receiver(tmp_path), set()
    queues = [DetailQueue(stores_in(tmp_path), receiver) for _ in range(2)]
    store = queues[1].chains.stores.main
    await begin(queues[0], LEASE, OTHER)

    async def answer(number: int) -> None:
        one = detail(number, *chance.choice([(LEASE,), (OTHER,), (LEASE, OTHER)]))
        try:
            await queues[0].keep([one])
            kept.add(one)
        except StoreError as error:
            assert "outlasted its lease" in str(error)

    for start in range(0, 40, 8):
        async with trio.open_nursery() as nursery:
            for number in range(start, start + 8):
                nursery.start_soon(answer, number)
            for queue in queues:
                nursery.start_soon(queue.send)
                if start == 24:
                    nursery.start_soon(trio.to_thread.run_sync, chains.seal, chains.open_leases(store), store)
    await queues[1].send()
    listed = receiver.list.of(PID)
    assert {*listed} == kept and 24 <= len(listed) == len(kept) <= 32
    assert [one.close for one in chains.ended_leases(store)] == [close_for(LEASE, listed), close_for(OTHER, listed)]


async def test_a_delivery_while_a_lease_is_being_sealed_counts_once(tmp_path: Path, monkeypatch) -> None:
    queue = DetailQueue(stores_in(tmp_path), Receiver(tmp_path))
    store, answers, peek = queue.chains.stores.main, [detail(1), detail(2)], Queue.peek
    await begin(queue, LEASE)
    await queue.keep(answers)

    def deliver_and_peek(*arguments, **options):
        monkeypatch.setattr(Queue, "peek", peek)
        trio.from_thread.run(queue.send)
        return peek(*arguments, **options)

    monkeypatch.setattr(Queue, "peek", deliver_and_peek)
    await trio.to_thread.run_sync(chains.seal, chains.open_leases(store), store)
    assert (len(queue), [one.close for one in chains.ended_leases(store)]) == (0, [close_for(LEASE, answers)])


async def test_a_shared_commit_does_not_depend_on_a_lock_of_the_request_that_makes_it(tmp_path, monkeypatch) -> None:
    queue = DetailQueue(stores_in(tmp_path), Receiver(tmp_path))
    await begin(queue, LEASE)
    monkeypatch.setattr(LockRow, "fence", lambda *_: pytest.fail("other readers' answers would fail with this lock"))
    async with queue.chains.stores.main.locks.hold("conditions"):
        await queue.keep([detail(1)])
    assert len(queue) == 1


def test_a_write_whose_announcement_arrives_after_its_result_stays_done(tmp_path: Path) -> None:
    kept, done = Receiver(tmp_path).list, replace(detail(1), action="create")
    kept.keep([done])
    kept.keep([replace(done, result="unknown")])
    assert kept.of(PID) == [done]
