"""Queues lose nothing and keep each group's order, in both databases."""

from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from p2pledger.service.database.queues import Batch, NewItem
from tests.support.custodian.database_processes import forked, has_succeeded
from tests.support.postgres import wait_until

HOUR_S = 3_600


@pytest.fixture
def queue(store):
    return store.queue("details")


def values(items):
    return [item.value for item in items]


def test_items_are_claimed_oldest_first_and_by_one_consumer(queue, store):
    queue.append([b"1", b"2", b"3"])
    store.queue("other").append([b"4"])
    first, second = queue.claim(HOUR_S, items_max=2), queue.claim(HOUR_S)
    assert (values(first), values(second), queue.claim(HOUR_S)) == ([b"1", b"2"], [b"3"], [])
    assert queue.delete(second) == second and queue.delete(second) == []
    assert (queue.count(), values(queue.peek()), values(queue.peek(after=first[0].id))) == (2, [b"1", b"2"], [b"2"])


def test_a_claim_stops_at_its_size_but_always_gets_an_item(queue):
    queue.append([bytes(1_000)] * 4)
    assert [len(queue.claim(HOUR_S, bytes_max=size)) for size in (1, 1_500, 1_500)] == [1, 2, 1]


def test_a_group_has_one_consumer_at_a_time(queue):
    queue.append([b"a1", b"a2"], b"ann")
    queue.append([b"b1"], b"ben")
    first = queue.claim(HOUR_S, items_max=1)
    assert [(item.group, item.value) for item in queue.claim(HOUR_S)] == [(b"ben", b"b1")]
    assert values(queue.peek(b"ann")) == [b"a1", b"a2"]
    queue.delete(first)
    assert values(queue.claim(HOUR_S)) == [b"a2"]


def test_a_claim_that_has_ended_passes_on_and_its_old_holder_cannot_release_it(queue):
    queue.append([b"1"], b"ann")
    ended, current = queue.claim(0), queue.claim(HOUR_S)
    assert values(ended) == values(current) == [b"1"]
    queue.release(ended)
    assert queue.claim(HOUR_S) == []
    queue.release(current)
    queue.release(queue.claim(HOUR_S), after_s=2 * HOUR_S)
    assert (queue.claim(HOUR_S), queue.count()) == ([], 1)


def test_a_claim_ends_by_the_clock_of_the_database(queue, store, clock):
    queue.append([b"1"])
    queue.claim(HOUR_S)
    clock.now_s += HOUR_S
    assert values(queue.claim(HOUR_S)) == ([] if store.is_shared else [b"1"])


def test_a_late_deletion_does_not_hit_a_newer_item(queue):
    queue.append([b"old"])
    old = queue.claim(0)
    queue.delete(old)
    queue.append([b"new"])
    assert (queue.delete(old), values(queue.peek())) == ([], [b"new"])


def test_a_batch_is_refused_whole_unless_all_its_groups_are_open(queue):
    queue.open([b"lease 1", b"lease 2", b"lease 3"])
    queue.open([b"lease 1"])
    queue.seal([b"lease 2"])
    needs = [(b"lease 1",), (b"lease 1", b"lease 2"), (), (b"never opened",), (b"lease 3", b"lease 1")]
    batches = [Batch([NewItem(b"%da" % n, b"ann"), NewItem(b"%db" % n)], groups) for n, groups in enumerate(needs)]
    assert queue.append_batches(batches) == [True, False, True, False, True]
    assert values(queue.peek()) == [b"0a", b"0b", b"2a", b"2b", b"4a", b"4b"]
    assert queue.append_batches([]) == []


def test_a_lone_item_is_refused_only_if_its_own_batch_needs_a_sealed_group(queue):
    queue.open([b"open", b"sealed"])
    queue.seal([b"sealed"])
    assert queue.append_batches([Batch([NewItem(b"1", b"ann")], [b"open"])]) == [True]
    assert queue.append_batches([Batch([NewItem(b"2", b"ann")], [b"sealed"])]) == [False]
    assert queue.append_batches([Batch([], [b"sealed"]), Batch([NewItem(b"3", b"ann")])]) == [False, True]
    assert values(queue.peek(b"ann")) == [b"1", b"3"]


def test_a_queue_and_rows_change_in_one_transaction(queue, store):
    queue.append([b"1"])
    claimed = queue.claim(HOUR_S)
    for fails in (True, False):
        with suppress(KeyboardInterrupt), store.transaction() as rows:
            rows.increment("delivered", b"", len(rows.queue("details").delete(claimed)))
            rows.queue("details").append([b"2"])
            if fails:
                raise KeyboardInterrupt
        with store.reading() as rows:
            assert (values(queue.peek()), rows.counter("delivered", b"")) == (([b"1"], 0) if fails else ([b"2"], 1))


@pytest.mark.slow
def test_two_writers_and_two_consumers_lose_nothing_and_keep_the_order_of_each_group(queue, store):
    """Deleting up to an id would lose items here, and ids that are committed out of order would be overtaken."""

    def write(writer):
        for number in range(60):
            queue.append([b"%d %d" % (writer, number)], b"%d" % (number % 2))

    def consume(writers):
        while any(one.is_alive() for one in writers) | bool(items := queue.claim(HOUR_S, items_max=5)):
            with store.transaction() as rows:
                assert rows.queue("details").delete(items) == items
                rows.queue("delivered").append(b"%b %d %b" % (item.group, item.id, item.value) for item in items)

    with forked(write, 1) as first, forked(write, 2) as second, ThreadPoolExecutor(2) as threads:
        [*threads.map(consume, [(first, second)] * 2)]
        assert has_succeeded(first) and has_succeeded(second)
    consume(())
    delivered, ids = [item.value.split(b" ", 2) for item in store.queue("delivered").peek()], defaultdict(list)
    for group, number, _ in delivered:
        ids[group].append(int(number))
    assert sorted(value for *_, value in delivered) == sorted(b"%d %d" % (w, n) for w in (1, 2) for n in range(60))
    assert all(numbers == sorted(numbers) for numbers in ids.values())


@pytest.mark.parametrize("group", [b"", b"ann"])
def test_whatever_was_accepted_is_visible_after_the_seal(queue, group):
    queue.open([b"lease"])

    def write():
        accepted = 0
        while queue.append_batches([Batch([NewItem(b"answer", group)], [b"lease"])]) == [True]:
            accepted += 1
        return accepted

    with ThreadPoolExecutor(2) as threads:
        writers = [threads.submit(write) for _ in range(2)]
        try:
            wait_until(queue.count, "an answer")
        finally:
            queue.seal([b"lease"])
        at_the_seal = queue.count()
    assert sum(one.result() for one in writers) == at_the_seal
