"""How large a primary makes its blocks, how long it gathers, and how much is taken in ahead."""

from collections import deque
from itertools import count, islice
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from p2pledger.engine.mempool import UNDECIDED_LEAST, Mempool
from p2pledger.engine.pacing import BlockSizeTarget, batch_pace
from p2pledger.engine.round_time import RoundTime
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import AccountKey, Height, Nonce
from p2pledger.primitives.limits import BLOCK_TRANSACTIONS_LEAST, BLOCK_TRANSACTIONS_TARGET
from tests.unit.engine.test_pools import transaction

TIME_MS = 500


def timed(pace: BlockSizeTarget, height: int, transactions: int, took_ms: int) -> int:
    pace.built(Height(height), transactions, 1_000)
    pace.executed(Height(height), 1_000 + took_ms)
    return pace.transactions


def test_blocks_that_take_too_long_get_smaller_and_grow_again() -> None:
    pace = BlockSizeTarget(TIME_MS)
    assert pace.transactions == BLOCK_TRANSACTIONS_TARGET
    assert timed(pace, 1, 1_000, TIME_MS + 1) == 500
    assert timed(pace, 2, 500, TIME_MS + 1) == 250
    assert timed(pace, 3, 250, TIME_MS) == 312
    assert timed(pace, 4, 100, 10) == 312, "a small block says nothing about large ones"


def test_blocks_that_are_under_way_together_are_timed_from_one_to_the_next() -> None:
    pace = BlockSizeTarget(TIME_MS)
    for height in (1, 2, 3):
        pace.built(Height(height), 1_000, 0)
    pace.executed(Height(1), TIME_MS)
    pace.executed(Height(3), 3 * TIME_MS)
    assert pace.transactions == BLOCK_TRANSACTIONS_TARGET
    pace.built(Height(4), 1_000, 10 * TIME_MS)
    pace.executed(Height(4), 11 * TIME_MS)
    assert pace.transactions == BLOCK_TRANSACTIONS_TARGET, "nothing was under way before it was built"


@pytest.mark.parametrize(("idle_ms", "loaded_ms", "size"), [(150, 200, 5_000), (150, 300, 1_000), (10, 12, 3_000)])
def test_full_blocks_outgrow_the_target_if_they_are_quick_or_wait_for_the_network(idle_ms, loaded_ms, size) -> None:
    pace = BlockSizeTarget(TIME_MS, RoundTime(is_adaptive=True))
    timed(pace, 1, 1, idle_ms)
    assert [timed(pace, height, pace.transactions, loaded_ms) for height in range(2, 20)][-1] == size
    assert [timed(pace, height, pace.transactions, TIME_MS) for height in range(20, 40)][-1] == 1_000


@pytest.mark.parametrize(("us_each", "size"), [(50, 3_000), (125, 2_000), (400, 1_000)])
def test_on_busy_machines_a_block_grows_to_a_quarter_of_the_timeout_and_shrinks_with_the_load(us_each, size) -> None:
    pace = BlockSizeTarget(TIME_MS, RoundTime(is_adaptive=True))
    timed(pace, 1, 1, 10)
    for height in range(2, 20):
        timed(pace, height, pace.transactions, pace.transactions * us_each // 1_000)
    assert pace.transactions == size
    assert [timed(pace, height, 100, 20) for height in range(20, 26)][-1] == BLOCK_TRANSACTIONS_TARGET


@pytest.mark.parametrize(("ahead", "delay_ms"), [(0, 100), (500, 100), (1_000, 200), (5_000, 250)])
def test_a_block_waits_longer_to_fill_only_behind_much_work(ahead, delay_ms) -> None:
    pace = BlockSizeTarget(TIME_MS, RoundTime(is_adaptive=True))
    pace.built(Height(1), ahead, 0)
    assert pace.delay_ms == delay_ms
    pace.executed(Height(1), 10)
    assert pace.delay_ms == 100


@pytest.mark.parametrize(
    ("in_flight", "timeout_ms", "expected"),
    [(200, 1_000, (200, 100)), (300, 1_000, (300, 150)), (9_000, 8_000, (500, 250)), (9_000, 200, (500, 100))],
)
def test_a_batch_grows_with_the_transactions_ahead_of_it(in_flight, timeout_ms, expected) -> None:
    """Up to the size that all releases accept. Protocol versions 1 and 2 keep their pacing."""
    assert batch_pace(in_flight, RoundTime(is_adaptive=True), timeout_ms) == expected
    assert batch_pace(in_flight, RoundTime(), timeout_ms) == (200, 100)


def test_a_block_that_was_lost_is_forgotten() -> None:
    pace = BlockSizeTarget(TIME_MS)
    pace.built(Height(5), 1_000, 0)
    pace.executed(Height(4), 10_000)
    assert pace.transactions == BLOCK_TRANSACTIONS_TARGET
    pace.forget()
    pace.executed(Height(6), 10_000)
    assert pace.transactions == BLOCK_TRANSACTIONS_TARGET


def test_a_view_change_ends_large_blocks() -> None:
    """A block that outlasts the timeout is never timed, so its primary would repeat the mistake in its next view."""
    pace = BlockSizeTarget(TIME_MS, RoundTime(is_adaptive=True))
    assert [timed(pace, height, pace.transactions, 10) for height in range(1, 10)][-1] == 3_000
    pace.forget()
    assert pace.transactions == BLOCK_TRANSACTIONS_TARGET


@pytest.mark.slow
@given(blocks=st.lists(st.tuples(st.integers(0, 5_000), st.integers(0, 3_000))))
@pytest.mark.parametrize(("is_adaptive", "most"), [(False, BLOCK_TRANSACTIONS_TARGET), (True, 5_000)])
def test_the_size_stays_within_its_bounds(is_adaptive: bool, most: int, blocks: list[tuple[int, int]]) -> None:
    pace = BlockSizeTarget(TIME_MS, RoundTime(is_adaptive))
    for height, (transactions, took_ms) in enumerate(blocks, 1):
        timed(pace, height, transactions, took_ms)
        assert BLOCK_TRANSACTIONS_LEAST <= pace.transactions <= most


def filled(pool: Mempool, count: int) -> None:
    for nonce in range(1, count + 1):
        pool.demand_room()
        pool.add(transaction(0, nonce), 0)


@pytest.mark.slow
def test_as_much_is_taken_in_as_the_chain_decides_in_two_seconds() -> None:
    """P23: and no more, so that overload is turned away before it costs anything."""
    pool = Mempool()
    filled(pool, UNDECIDED_LEAST)
    with pytest.raises(Rejected) as refused:
        pool.demand_room()
    assert refused.value.code == Code.E_BUSY
    sender = AccountKey(transaction(0, 1).body.sender)
    for nonce in range(1, 901):
        pool.decided(sender, Nonce(nonce))
    pool.block_decided(600)  # 900 in 600 ms: 3,000 in two seconds
    for nonce in range(UNDECIDED_LEAST + 1, UNDECIDED_LEAST + 2_901):
        pool.demand_room()
        pool.add(transaction(0, nonce), 0)
    with pytest.raises(Rejected, match="3000 transactions are undecided"):
        pool.demand_room()


def test_a_slow_chain_leaves_the_least() -> None:
    pool = Mempool()
    filled(pool, 10)
    pool.decided(AccountKey(transaction(0, 1).body.sender), Nonce(1))
    pool.block_decided(60_000)
    for nonce in range(11, UNDECIDED_LEAST + 2):
        pool.demand_room()
        pool.add(transaction(0, nonce), 0)
    with pytest.raises(Rejected):
        pool.demand_room()


@pytest.mark.parametrize(("validators", "room"), [(1, 2_500), (4, 2_500), (7, 1_428), (10, 1_000), (50, 1_000)])
def test_a_small_consortium_has_room_for_a_sudden_load_however_idle_it_was(validators, room) -> None:
    pool = Mempool()
    pool.share_with(validators)
    assert pool.room == room
    pool.block_decided(60_000)
    assert pool.room == room


@pytest.mark.slow
@pytest.mark.parametrize(("per_s", "allowed"), [(100, 1_000), (400, 1_600), (700, 2_500)])
def test_a_lasting_backlog_is_cut_to_four_seconds_of_work(per_s, allowed) -> None:
    """P23: an emergency access waits behind it. Once it is gone, the next sudden load has room again."""
    pool, nonces = Mempool(), count()
    pool.share_with(4)
    pending = deque()
    for now_ms in range(500, 20_001, 500):
        for nonce in islice(nonces, max(0, pool.bulk_room)):
            pending.append(SimpleNamespace(body=SimpleNamespace(sender=b"", nonce=nonce), id=b"", data=b""))
            pool.add(pending[-1], now_ms)
        pool.all_decided([pending.popleft() for _ in range(per_s // 2)])
        pool.block_decided(now_ms)
    assert pool.room + len(pending) == pytest.approx(allowed, rel=0.01)
    pool.all_decided(pending)
    pool.block_decided(60_000)
    assert pool.room == 2_500


def test_who_sends_many_leaves_room_for_who_sends_one() -> None:
    """P23: a gateway's thousands do not keep an emergency out."""
    pool = Mempool()
    filled(pool, UNDECIDED_LEAST * 3 // 4)
    assert pool.bulk_room == 0
    pool.demand_room()
    assert pool.room == UNDECIDED_LEAST // 4
