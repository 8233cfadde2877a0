"""Urgent transactions on an overloaded chain, in virtual time. The judge sees only receipts and clients' timings."""

import random
from dataclasses import replace
from statistics import median

import pytest

from bench.simulation.overload import Overload, OverloadedChain
from p2pledger.chain.transaction import parse
from p2pledger.demo.population import PlannedTransaction
from p2pledger.engine.overload import OverloadAllowance
from p2pledger.engine.priority import Priority
from p2pledger.engine.proposals import OriginWindows, Selection
from p2pledger.primitives import limits
from p2pledger.primitives.ids import Height
from tests.simulation import urgent_stories as stories
from tests.simulation.sampling import one_in

pytestmark = pytest.mark.slow

SLOW_MACHINES = Overload(in_flight=6_000, transaction_ms=2.5)


def places(chain: OverloadedChain, steps: list[PlannedTransaction]) -> list[int]:
    """Return where these transactions stand in the chain."""
    executor = max((one.engine.executor for one in chain.cluster.nodes if one.engine), key=lambda one: one.executed)
    heights = map(Height, range(1, executor.executed + 1))
    order = [one.receipt.transaction for height in heights for one in executor.receipts_at(height)]
    return [order.index(parse(one.data).id) for one in steps]


def check_stories(seed: int) -> None:
    chain, chance = OverloadedChain(SLOW_MACHINES, seed), random.Random(seed)
    people, load = chain.people, chain.load
    patients = iter(chance.sample(people.patients, len(people.patients)))
    chain.fill()
    alone = [story(people, next(patients))[0] for story in 2 * stories.INDEPENDENT]
    for planned in alone:
        load.send_now(planned)
        chain.run(chance.randrange(200))
    pairs = []
    for story in chance.sample(stories.DEPENDENT, len(stories.DEPENDENT)):
        first, urgent = story(people, next(patients))
        chain.cluster.refuses_when_busy = False  # The first step was lucky, and joins the end of the backlog.
        load.send_now(first)
        chain.cluster.refuses_when_busy = True
        pause_ms = chance.choice((0, 100, 4_000))
        chain.run(pause_ms)
        if pause_ms == 4_000:  # By now every node has the first step.
            urgent = replace(urgent, session=chance.randrange(4))
        load.send_now(urgent)
        pairs.append([first, urgent])
    steps = [one for pair in pairs for one in pair]
    rows = chain.finish([*alone, *steps])
    for pair in pairs:
        earlier, later = places(chain, pair)
        assert earlier < later, "an urgent transaction overtook what it depends on"
    assert all(rows[one].is_done for one in (*alone, *steps))
    assert not any(rows[one].retries for one in alone) and any(row.retries for row in rows.values())
    waits = {one: row.done_s - row.sent_s for one, row in rows.items()}
    assert median(waits[one] for one in alone) < 0.6 * median(waits[first] for first, _ in pairs)
    assert chain.view_changes == 0, "overload changed the view"


@pytest.mark.parametrize("seed", one_in(12, range(1, 13)))
def test_urgent_transactions_overtake_the_backlog_but_not_what_they_depend_on(seed: int) -> None:
    check_stories(seed)


@pytest.mark.long
def test_the_stories_notice_a_lane_that_ignores_dependencies(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Priority, "subjects_of", lambda *_: {b"nothing"})
    with pytest.raises(AssertionError, match="overtook"):
        check_stories(1)


@pytest.mark.long
def test_the_stories_notice_a_timer_that_ignores_overload(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(OverloadAllowance, "watch", lambda *_: None)
    with pytest.raises(AssertionError):
        check_stories(1)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(1, 5))
def test_a_flood_of_urgent_transactions_starves_nobody(seed: int) -> None:
    """One reader sends a thousand emergency requests. Records go on, and another reader's emergency goes first."""
    chain = OverloadedChain(SLOW_MACHINES, seed)
    people, load = chain.people, chain.load
    chain.fill()
    del people.organisations[people.patients[0].readers].readers[1:]
    began_s, flood = load.now_s, [people.emergency(people.patients[0]) for _ in range(1_000)]
    for planned in flood:
        load.send_now(planned)
    chain.run(1_000)
    other = replace(people.emergency(people.patients[1]), session=flood[0].session)
    load.send_now(other)
    chain.run(6_000)
    rows = chain.finish([])
    flooded = sum(rows[one].is_done for one in flood)
    records = sum(one.kind == "record" and row.is_done and row.done_s > began_s for one, row in rows.items())
    assert limits.URGENT_PER_SENDER_MAX <= flooded < records / 4
    assert rows[other].is_done and not rows[other].retries
    assert chain.view_changes == 0


@pytest.mark.long
def test_a_primary_that_crashes_under_overload_is_replaced() -> None:
    chain = OverloadedChain(SLOW_MACHINES, 1)
    chain.fill()
    next(one for one in chain.cluster.nodes if one.engine and one.engine.replica.is_primary).crash()
    chain.run(8_000)
    assert {one.engine.replica.view for one in chain.cluster.nodes if one.engine} == {1}


@pytest.mark.long
def test_a_primary_that_ignores_one_nodes_batches_under_overload_is_replaced(monkeypatch: pytest.MonkeyPatch) -> None:
    chain = OverloadedChain(Overload(), 1)
    primary, victim, *_ = sorted(chain.cluster.nodes, key=lambda one: not one.engine.replica.is_primary)
    chain.fill()
    monkeypatch.setattr(primary.engine._batches, "_has_room", lambda origin: origin != victim.id)
    chain.run(25_000)
    assert {one.engine.replica.view for one in chain.cluster.nodes} == {1}


@pytest.mark.long
def test_a_primary_cannot_hide_its_censorship_behind_old_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    """It saves up 300 batches of its own, and puts one into each block, beside the new ones of all nodes but one."""
    chain = OverloadedChain(Overload(), 1)
    primary, victim, *_ = sorted(chain.cluster.nodes, key=lambda one: not one.engine.replica.is_primary)
    batches = primary.engine._batches
    for planned in chain.people.plan("consents", 300, 0.0):
        list(batches._seal([parse(planned.data)]))
    for node in chain.cluster.nodes:
        for pooled in batches.pool.batches.values() if node is not primary else ():
            node.engine.pool.add(replace(pooled, is_own=False))

    def censor(windows: OriginWindows) -> Selection:
        waiting = [one for one in batches.pool.batches.values() if windows.admits(one.batch)]
        others = [one for one in waiting if one.batch.origin not in (primary.id, victim.id)]
        chosen = [one for one in waiting if one.is_own][:1] + others if others else []
        return Selection(chosen, sum(len(one.transactions) for one in chosen))

    monkeypatch.setattr(primary.engine._proposing, "_select_urgent_first", censor)
    for number, planned in enumerate(chain.people.plan("minimal", 60, 0.0)):
        chain.load.send_now(replace(planned, session=number % 4))
        chain.run(100)
    assert {one.engine.replica.view for one in chain.cluster.nodes} == {1}


@pytest.mark.long
def test_a_fast_primary_does_not_outrun_the_drift_of_slow_backups() -> None:
    """With a long timeout, large open blocks would be too old by the time that the backups get to check them (P3)."""
    chain = OverloadedChain(Overload(6_000, 4.0, {"timeout_ms": 30_000, "timeout_cap_ms": 30_000}), 1)
    next(one for one in chain.cluster.nodes if one.engine and one.engine.replica.is_primary).slowdown = 0.6
    chain.fill()
    chain.run(90_000)
    assert chain.view_changes == 0
