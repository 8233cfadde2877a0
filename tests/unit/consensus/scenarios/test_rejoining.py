"""P10b, P8, P15, P24: who left a view alone votes again within seconds, and little makes a validator leave alone."""

from collections.abc import Iterator

import pytest

from p2pledger.chain.genesis import Parameters
from p2pledger.consensus import events as on
from p2pledger.consensus.messages import ViewChange
from p2pledger.consensus.recovery import FLOOR_LAG_HEIGHTS
from p2pledger.engine.empty_blocks import AT_ONCE, EVERY_MS, EmptyBlockAllowance
from p2pledger.engine.events import EngineEffect, Note, Now, Transmit, WakeUpFired
from p2pledger.engine.gossip import Router
from p2pledger.engine.messages import AWAITED, HeaderRequest, Status
from p2pledger.engine.peer_activity import PeerActivity
from p2pledger.engine.timers import Timers
from p2pledger.engine.view_follower import ViewFollower
from p2pledger.primitives import limits
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.ids import Epoch, Height, View
from p2pledger.sim.world import World
from tests.support.ledger.consensus_stage import Stage, parameters

pytestmark = pytest.mark.slow


def work(world: World, ms: int, at: int = 0) -> None:
    """Transactions at one node, a few each second."""
    end = world.now + ms
    while world.now < end:
        world.submit(at)
        world.run_until(world.now + 300)


def voters(world: World) -> list[bool]:
    """Whose votes count: they may sign, and take part in the view of the chain's last certificate."""
    replicas = [node.engine.replica for node in world.nodes if node.engine is not None]
    view = max(replica.view for replica in replicas)
    return [replica.is_active and replica.may_sign and replica.view == view for replica in replicas]


@pytest.mark.parametrize("n", [4, 7])
def test_who_left_a_view_alone_is_joined_in_the_next_one(n: int) -> None:
    """P10b: cut off for two seconds it gives up on a primary that was never away; soon all vote again."""
    world = World(1, n)
    work(world, 1_000)
    primary = world.nodes[0].engine.replica.primary  # type: ignore[union-attr]
    victim = next(node for node in reversed(world.nodes) if node.validator != primary)
    world.network.isolate(victim.index, world.now + 2_000)
    world.submit(victim.index)
    work(world, 2_100)
    assert [node.engine.replica.is_active for node in world.nodes if node.engine is not None].count(False) == 1
    work(world, 5_000)
    assert voters(world) == [True] * n


def test_who_may_not_sign_in_a_view_is_joined_as_well() -> None:
    """P10b, P20: a validator that lost its journal can only plead, unsigned."""
    world = World(2, amnesiacs=frozenset({3}))
    work(world, 1_000)
    tip, view = world.nodes[3].ledger.tip(), world.nodes[3].engine.replica.view  # type: ignore[union-attr]
    world.crash(3)
    world.restart(3)
    world.nodes[3].engine.replica.recovery.stay_silent(tip, view)  # type: ignore[union-attr]
    work(world, 8_000)
    assert voters(world) == [True] * 4


def test_a_quiet_chain_goes_on_for_who_waits_for_a_height() -> None:
    """P15, P20: a lost journal costs seconds, though nobody sends anything; then the chain is quiet again."""
    world = World(2, amnesiacs=frozenset({3}), parameters=Parameters())
    work(world, 1_000)
    world.run_until(world.now + 5_000)
    lost = world.nodes[3]
    tip, view = lost.ledger.tip(), lost.engine.replica.view  # type: ignore[union-attr]
    world.crash(3)
    world.restart(3)
    lost.engine.replica.recovery.stay_silent(tip + limits.WINDOW_MAX + FLOOR_LAG_HEIGHTS, view)  # type: ignore[union-attr]
    world.run_until(world.now + 30_000)
    assert voters(world) == [True] * 4
    heard = [node.engine.peer_activity.members[lost.id].voted for node in world.nodes if node.engine is not None]
    assert min(heard) == max(world.heights())
    world.run_until(world.now + 25_000)
    assert max(heard) == max(world.heights())


def test_who_waits_for_ever_keeps_no_chain_busy() -> None:
    """P15: each seat has an allowance of empty blocks; then it gets no more than a quiet chain has anyway."""
    stage = Stage("a")
    timers = Timers(Now(0, 0))
    peer_activity = PeerActivity(stage.replica, timers)
    awaited = EmptyBlockAllowance(peer_activity, timers)
    peer_activity.on_peer_message(stage.founding.validators.members[3].node, HeaderRequest(Height(10**9), AWAITED))
    height = 0
    for now_ms in range(0, 3_600_000, EVERY_MS):
        timers.now = Now(now_ms, 0)
        if awaited.draw(Height(height + 1)):
            height += 1
    assert AT_ONCE + 59 <= height <= AT_ONCE + 61


@pytest.mark.parametrize("rules", [2, 3])
def test_a_term_that_ended_while_a_validator_was_away_is_over_for_it(rules: int) -> None:
    """P24: it comes back into the view that followed, and stays."""
    world = World(3, rules=rules, parameters=parameters(timeout_ms=300, timeout_cap_ms=2_400, term_heights=10))
    while world.nodes[0].ledger.tip() < 8:
        work(world, 300)
    away = next(node.index for node in world.nodes if node.validator != world.nodes[0].engine.replica.primary)  # type: ignore[union-attr]
    there = (away + 1) % 4
    world.crash(away)
    while world.nodes[there].ledger.tip() < 11:
        work(world, 300, at=there)
    world.restart(away)
    world.run_until(world.now + 600)
    engine = world.nodes[away].engine
    assert engine is not None
    assert engine.view_changes == 0
    assert voters(world) == [True] * 4


@pytest.mark.parametrize("ahead", [1, 3])
def test_clocks_that_differ_leave_a_quiet_chain_alone(ahead: int) -> None:
    """P15: what is due is told by the time that passed, not by what a clock shows."""
    world = World(4, parameters=parameters(timeout_ms=300, timeout_cap_ms=2_400, heartbeat_ms=3_000))
    primary = world.nodes[0].engine.replica.primary  # type: ignore[union-attr]
    for node in [node for node in world.nodes if node.validator != primary][:ahead]:
        node.skew_ms = 2_000
    world.run_until(15_000)
    assert [node.engine.view_changes for node in world.nodes if node.engine is not None] == [0] * 4
    assert 4 <= world.nodes[0].ledger.tip() <= 6


def test_who_stood_still_does_not_blame_the_primary() -> None:
    """P8: a process that wakes late grants one more timeout; if nothing comes then, it leaves."""
    world = World(5)
    work(world, 1_000)
    node = next(node for node in world.nodes if node.validator != node.engine.replica.primary)  # type: ignore[union-attr]
    world.network.isolate(node.index, 60_000)
    world.submit(node.index)
    world.run_until(world.now + 50)
    engine = node.engine
    assert engine is not None
    names = []
    now = Now(node.moment().monotonic_ms + 2_000, node.moment().wall_ms + 2_000)
    for moment in (now, Now(now.monotonic_ms + 301, now.wall_ms + 301)):
        names.append([effect.name for effect in engine.handle(WakeUpFired(), moment) if isinstance(effect, Note)])
    assert names == [[], ["view_left"]]


class Joining:
    """Validator a, who hears where the others stand, and is asked every second whom it joins."""

    def __init__(self, n: int = 4) -> None:
        self.stage = Stage("a", n, parameters=Parameters())
        founding = self.stage.founding
        members = [card.node for card in founding.genesis.cards]
        router = Router(founding.chain, SigningKey(bytes(32)), members, 0)
        for member in members:
            router.link_up(member)
        self.timers = Timers(Now(0, 0))
        self.following = ViewFollower(self.stage.replica, router, self.timers, self._told)
        self.joined = 0

    def _told(self, event: on.Event) -> Iterator[EngineEffect]:
        self.joined += 1
        self.stage.happens(event)
        return iter(())

    def a_second_passes(self, *waiting: str) -> list[EngineEffect]:
        """These say that they wait in the view after a's."""
        self.timers.now = Now(self.timers.monotonic_ms + 1_000, 0)
        view = View(self.stage.replica.view + 1)
        for letter in waiting:
            self.following.on_peer_status(self.stage.id(letter), Status(Epoch(0), view, False, Height(0)))
        return list(self.following.act())


def test_a_liar_that_leaves_again_and_again_buys_few_view_changes() -> None:
    """P10b: each time doubles the wait for the next, so that an hour has a dozen instead of a thousand."""
    joining = Joining()
    for _ in range(3_600):
        view = joining.stage.replica.view + 1
        joining.stage.sees(joining.stage.view_change("d", view))
        joining.a_second_passes("d")
        if joining.stage.replica.view == view:
            changes = [joining.stage.view_change(letter, view) for letter in "bcd"]
            joining.stage.sees(*changes)  # in its own views a makes the NEW-VIEW
            if not joining.stage.replica.is_primary:
                joining.stage.sees(joining.stage.new_view(view, changes))
            joining.following.reset_waiting()
    assert 5 <= joining.joined <= 16


def test_nobody_follows_where_too_few_would() -> None:
    """P10b: f + 1 leave or none; beside members that do not know the rule it would only fall silent as well."""
    joining = Joining(7)
    joining.stage.sees(joining.stage.view_change("d", 1))
    said = [effect for _ in range(60) for effect in joining.a_second_passes("d")]
    assert joining.joined == 0
    assert any(isinstance(effect, Transmit) for effect in said), "it tells the others that it would"
    for _ in range(60):
        joining.a_second_passes("d", "e")
    assert joining.joined == 1
    assert [change.view for change in joining.stage.said(ViewChange)] == [1]


def test_nobody_is_joined_in_a_view_far_away() -> None:
    """P10b, P10: one large number moves nobody."""
    joining = Joining()
    status = Status(Epoch(0), View(2), False, Height(0))
    for _ in range(60):
        joining.following.on_peer_status(joining.stage.id("d"), status)
        joining.a_second_passes()
    assert joining.joined == 0
