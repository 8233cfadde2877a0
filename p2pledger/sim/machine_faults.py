"""Inject the machine faults ("mishaps") of everyday operation, one at a time, and check that nodes recover.

Clocks are set wrongly, hosts pause, members are down for a long time, disks are replaced, homes are restored from
backups, ledgers lack certificates, and nodes crash while catching up. The network is reliable, and no more than f
validators are faulty at once. After each fault, the chain must therefore make progress, and every honest running
validator must vote on new heights within VOTES_AGAIN_MS.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from random import Random
from typing import TYPE_CHECKING

from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.chain.validators import faults
from p2pledger.engine.catchup import range_reply
from p2pledger.engine.certificates import REACH
from p2pledger.engine.sync import Unproven, check_range
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.ids import Epoch, Height, ValidatorId, View
from p2pledger.sim import members
from p2pledger.sim.checker import InvariantBroken
from p2pledger.sim.checker.violations import VOTES_AGAIN_MS, liveness_bound_ms
from p2pledger.sim.home import Copy

if TYPE_CHECKING:
    from p2pledger.sim.node import SimNode
    from p2pledger.sim.world import World

FAMILIES = {
    "clocks": ("clock", "restart"),
    "pauses": ("pause",),
    "absences": ("absence",),
    "renewals": ("renewal",),
    "copies": ("copy",),
}
"""The kinds of machine fault in each specialised profile."""
KINDS = ("clock", "restart", "pause", "absence", "renewal", "copy", "gaps", "torn", "change")
"""All kinds of machine fault. `Mishap.kind` describes them."""
ALL = "mishaps"
"""The name of the simulation profile that mixes the kinds of machine fault in `FAMILIES`."""
GAPS = "gaps"
"""The name of the simulation profile in which ledgers lack certificates. It is not part of the mixed profile, because
it needs long chains.
"""
LIVES = (*FAMILIES, GAPS, ALL)
"""All profiles with machine faults."""
RELAYS_REMEMBERED = 16
"""How many relayed messages a node remembers per origin. The limit is low, so that short runs exceed it just as long
runs exceed the production limit.
"""
WORK_MS = (20, 80)
"""The range of the initial time between two submitted transactions. The time grows during a long wait."""
HOUR_MS = 3_600_000
QUIET_MS = 1_000
"""The time that a reliable network needs to decide all submitted transactions."""
FIRST_HEIGHTS = 12
"""The number of blocks to commit before the first fault. It exceeds the number of trailing headers that a block sync
reply may have.
"""
LONG_HEIGHTS = 70
"""The length of a node's long absence, in blocks. It exceeds both how far a validator looks ahead (P21) and the minimum
size of a block sync reply.
"""
STEPS_MS = (4_000, 9_000, -9_000, 60_000, HOUR_MS, -HOUR_MS, DAY_MS, -DAY_MS)
"""The clock errors to draw from, both within the drift that a chain tolerates and far beyond it."""
HEALING_MS = 30_000
"""The time allowed for a node to fetch missing certificates from its peers."""
STARTS = 8
"""The number of different starting heights from which each node must be able to serve a block sync."""


@dataclass(frozen=True, slots=True)
class Mishap:
    """A temporary machine fault that hits one or more nodes at once."""

    kind: str
    """One of:

    - `clock`: the nodes' wall clocks are wrong for a few seconds.
    - `restart`: the nodes restart while their clocks are wrong.
    - `pause`: the nodes freeze.
    - `absence`: the nodes are down.
    - `renewal`: the nodes come back with empty disks.
    - `copy`: the nodes come back with their homes restored from a backup.
    - `gaps`: the nodes come back with ledgers of release 0.1.0, which lack most certificates.
    - `torn`: the next primary starts its view on a block that only it saw prepared, crashes, and crashes again while
      syncing the blocks that were decided instead.
    - `change`: the nodes become the next validator set.
    """
    nodes: tuple[int, ...]
    """The affected nodes. For the kind `torn`, only the count matters: that many nodes other than the primary are down
    until the crash.
    """
    ms: int = 0
    """The clock error, or the duration of the pause, of the downtime, or of the wait for missing certificates."""
    heights: int = 0
    """The number of blocks that are committed while the fault lasts. With 0, no transactions are submitted."""
    back: int = 0
    """For a restore from a backup (`copy`): how many faults ago the backup was taken. With 0, it was taken just before
    this fault.
    """
    strikes_primary: bool = False
    """For a restore from a backup (`copy`): whether the current primary, if honest, is restored instead of the first of
    `nodes`.
    """
    starts_in_vain: bool = False
    """For a restore from a backup (`copy`): whether the node first syncs from a single reachable peer, and crashes
    before its other peers reply.
    """
    away: tuple[int, ...] = ()
    """Nodes that stay down during the fault, and until the remaining nodes have made progress again."""


def draw_mishaps(chance: Random, n: int, profile: str, liars: Collection[int]) -> tuple[Mishap, ...]:
    """Draw a profile's machine faults, each of which `n` validators can tolerate besides the Byzantine ones."""
    if profile == GAPS:
        return _draw_gaps(chance, [node for node in range(n) if node not in liars], (n - 1) // 3 - len(liars))
    kinds = [kind for family, kinds in FAMILIES.items() if profile in (family, ALL) for kind in kinds]
    honest = [node for node in range(n) if node not in liars]
    spare = (n - 1) // 3 - len(liars)
    drawn = [chance.choice(kinds) for _ in range(chance.randint(2, 4))]
    if profile == "renewals":
        drawn[0] = "absence"  # a node that was down for long has few certificates to serve to others
    return tuple(_draw(chance, kind, honest, spare) for kind in drawn)


def draw_changes(chance: Random, n: int, everybody: int, liars: Collection[int]) -> tuple[Mishap, ...]:
    """Draw a sequence of validator set changes, with machine faults in between."""
    drawn, seated = [], tuple(range(n))
    for step in range(chance.randint(2, 5)):
        if step == 0 or chance.random() < 0.5:
            seated = members.draw_members(chance, everybody, liars)
            drawn.append(Mishap("change", seated))
            continue
        honest = [node for node in seated if node not in liars]
        spare = faults(len(seated)) - (len(seated) - len(honest))
        drawn.append(
            _draw(chance, chance.choice(["copy", "copy", "absence", "renewal", "restart", "pause"]), honest, spare)
        )
    return tuple(drawn)


def _draw(chance: Random, kind: str, honest: list[int], spare: int) -> Mishap:
    if kind in ("absence", "renewal", "copy"):
        if not spare:
            return _draw(chance, chance.choice(["clock", "restart", "pause"]), honest, spare)
        nodes = chance.sample(honest, chance.randint(1, spare))
        heights = chance.choice([10, LONG_HEIGHTS, LONG_HEIGHTS] if kind == "absence" else [1, 5, 20])
        back, strikes_primary = chance.choice([0, 0, 1, 2]), kind == "copy" and chance.random() < 0.7
        ms, starts_in_vain = chance.randint(0, 3_000), kind == "copy" and chance.random() < 0.5
        return Mishap(kind, tuple(nodes), ms, heights, back, strikes_primary, starts_in_vain)
    away = chance.sample(honest, chance.randint(0, spare))
    there = [node for node in honest if node not in away]
    if kind == "pause":
        return Mishap(kind, (chance.choice(there),), chance.choice([700, 2_000, 20_000, 90_000]), 1, away=tuple(away))
    nodes = there if chance.random() < 0.4 else [chance.choice(there)]
    heights = chance.choice([0, 20] if kind == "clock" else [5, 20])
    return Mishap(kind, tuple(nodes), chance.choice(STEPS_MS), heights, away=tuple(away))


def _draw_gaps(chance: Random, honest: list[int], spare: int) -> tuple[Mishap, ...]:
    """Draw faults in which one, several or all members lack certificates, and others then sync the chain from them."""
    mixed = chance.sample(honest, len(honest))
    needy, others = tuple(mixed[:spare]), mixed[spare:]
    away = needy if chance.random() < 0.5 else ()
    holders = chance.choice([tuple(others[:1]), tuple(others[:2]), tuple(others) if away else tuple(mixed)])
    gaps = Mishap("gaps", holders, chance.choice([0, HEALING_MS]), chance.choice([80, 80, 150, 200]), away=away)
    if not needy:
        return (gaps,)
    torn = Mishap("torn", needy, chance.choice([0, 500, 2_000]), chance.randint(1, 4))
    return (torn, gaps, Mishap("renewal", needy, heights=1))


class MachineFaultInjector:
    """The injector of a world's machine faults."""

    def __init__(self, world: "World") -> None:
        self._world = world
        self._reached = world.observer.reached
        self._chance = world.chance["mishaps"]
        f, cap_ms = faults(world.n + world.candidates), world.parameters.timeout_cap_ms
        self._height_ms = liveness_bound_ms(f, cap_ms, world.faults.delay_ms[1])
        """The longest that one height may take while a quorum of validators is running and connected."""
        self._copies: list[Mapping[int, Copy]] = []
        """Backups of all homes, taken before each fault."""
        self._renewed: set[int] = set()

    def live(self, mishaps: Collection[Mishap]) -> None:
        """Inject each fault in turn. Raises InvariantBroken if a validator does not vote again afterwards."""
        if not mishaps:
            return
        self._commit_more(FIRST_HEIGHTS)
        for mishap in mishaps:
            self._world.note(f"{mishap}", f"machine fault: {mishap.kind}, on nodes {list(mishap.nodes)}", "fault")
            self._copies.append({node.index: node.copied() for node in self._world.nodes})
            for index in mishap.away:
                self._world.crash(index)
            self._inject(mishap)
            self._check_voting(mishap)
            for index in mishap.away:
                self._world.restart(index)
            if mishap.away:
                self._check_voting(mishap)
        if any(mishap.kind == "gaps" for mishap in mishaps):
            self._check_ranges(is_healed=False)

    def _inject(self, mishap: Mishap) -> None:
        match mishap.kind:
            case "clock":
                self._clock(mishap)
            case "restart":
                self._restart(mishap)
            case "pause":
                self._pause(mishap)
            case "absence" | "renewal" | "copy":
                self._leave(mishap)
            case "gaps":
                self._lose_certificates(mishap)
            case "torn":
                self._crash_on_abandoned_block(mishap)
            case "change":
                self._change(mishap)
            case _:
                raise AssertionError(f"unknown kind of machine fault: {mishap.kind!r}")

    # Kinds of fault

    def _clock(self, mishap: Mishap) -> None:
        self._count("clock step", mishap)
        right = self._set_clocks(mishap)
        self._pass(3_000 + 100 * mishap.heights, is_busy=mishap.heights > 0)
        self._restore_clocks(right)

    def _restart(self, mishap: Mishap) -> None:
        """Restart nodes with wrong clocks and then with correct ones, at different ages of their peers'
        relay memory.
        """
        self._count("clock step at a restart", mishap)
        right = {index: self._world.nodes[index].skew_ms for index in mishap.nodes}
        for is_off in (True, False):
            self._check_voting(mishap)
            self._commit_more(mishap.heights)
            for index in mishap.nodes:
                self._world.crash(index)
            self._pass(500, is_busy=False)
            if is_off:
                self._set_clocks(mishap)
            for index in mishap.nodes:
                self._world.restart(index)
            self._pass(500, is_busy=False)
            self._restore_clocks(right)

    def _set_clocks(self, mishap: Mishap) -> dict[int, int]:
        nodes = [self._world.nodes[index] for index in mishap.nodes]
        right = {node.index: node.skew_ms for node in nodes}
        for node in nodes:
            node.skew_ms += mishap.ms
        return right

    def _restore_clocks(self, right: Mapping[int, int]) -> None:
        for index, skew_ms in right.items():
            self._world.nodes[index].skew_ms = skew_ms

    def _pause(self, mishap: Mishap) -> None:
        self._reached["pause beyond the timeout" if mishap.ms > 1_000 else "pause"] += 1
        for index in mishap.nodes:
            self._world.nodes[index].pause(mishap.ms)
        self._pass(mishap.ms, is_busy=True)

    def _leave(self, mishap: Mishap) -> None:
        """Take nodes down for a while, and bring them back with their own data, a backup or an empty disk."""
        nodes = [self._world.nodes[index] for index in mishap.nodes]
        is_copy = mishap.kind == "copy"
        if is_copy:
            self._commit_more(mishap.heights)
            self._pass(QUIET_MS, is_busy=False)  # with nothing left to decide, the view will not change
            primary = next((node for node in self._world.nodes if node.is_honest and self._is_primary(node)), None)
            if mishap.strikes_primary and primary is not None and primary not in nodes:
                nodes[0] = primary
            self._reached["copy of a primary"] += primary in nodes
        for node in nodes:
            self._world.crash(node.index)
        view = self._view()
        self._pass(mishap.ms, is_busy=not is_copy)
        if not is_copy:
            self._commit_more(mishap.heights)
            self._reached["away while a view ended"] += self._view() > view
        for node in nodes:
            if is_copy:
                copies = self._copies[-1 - min(mishap.back, len(self._copies) - 1)]
                node.put_back(copies[node.index])
                if mishap.starts_in_vain:
                    self._catch_up_and_crash(node)
            elif mishap.kind == "renewal":
                node.renew_disk()
            self._world.restart(node.index)
            self._world.submit_fresh(node.index)  # a client has been waiting for this node
        self._reached["long absence" if mishap.heights >= LONG_HEIGHTS else mishap.kind] += 1
        if mishap.kind == "renewal":
            self._reached["several renewed disks"] += bool(self._renewed - set(mishap.nodes))
            self._renewed.update(mishap.nodes)

    def _change(self, mishap: Mishap) -> None:
        """Change the validator set. Raises InvariantBroken if the next epoch does not begin."""
        world = self._world
        epoch, limit = world.observer.terms.newest_epoch, max(world.heights()) + 2 * world.parameters.window + 8
        members.adopt(world, mishap.nodes, self._chance.choice(self._running()))
        while world.observer.terms.newest_epoch == epoch:
            if max(world.heights()) > limit:
                raise InvariantBroken(f"P17: the new epoch has not begun by height {limit}, after proposing {mishap}")
            self._commit_more(1)
        self._reached["members changed"] += 1

    def _catch_up_and_crash(self, node: "SimNode") -> None:
        """Let a restored node catch up from one peer and crash, before anybody tells it which votes it has
        forgotten.
        """
        world = self._world
        friend = self._chance.choice([index for index in self._running() if world.nodes[index].is_honest])
        world.crash(friend)  # the restart makes this peer forget the node's votes
        world.restart(friend)
        self._pass(QUIET_MS, is_busy=False)
        tip, limit = world.nodes[friend].ledger.tip(), world.now + self._height_ms
        world.network.isolate(node.index, limit, friend)
        world.restart(node.index)
        while node.ledger.tip() < tip and world.now < limit:
            world.run_until(world.now + 10)
        world.crash(node.index)
        world.network.isolate(node.index, world.now)
        self._reached["copy that caught up unanswered"] += node.ledger.tip() >= tip

    def _lose_certificates(self, mishap: Mishap) -> None:
        """Keep a certificate only at the end of each synced range, as release 0.1.0 did. Ranges may differ by node."""
        self._commit_more(mishap.heights)
        length = self._chance.choice([20, 80, 300])
        shifts = [self._chance.randrange(length) for _ in mishap.nodes]
        if self._chance.random() < 0.5:
            shifts = shifts[:1] * len(shifts)
        for index in mishap.nodes:
            self._world.crash(index)
        for index, shift in zip(mishap.nodes, shifts, strict=True):
            node = self._world.nodes[index]
            node.lose_certificates([Height(h) for h in range(1, node.ledger.tip()) if (h + shift) % length])
            self._world.restart(index)
        down = sum(node.engine is None for node in self._world.nodes)
        who = "one" if len(mishap.nodes) == 1 else "all" if len(mishap.nodes) + down == self._world.n else "several"
        self._reached[f"few certificates at {who}"] += 1
        self._pass(mishap.ms, is_busy=False)
        self._check_ranges(is_healed=mishap.ms >= HEALING_MS)

    def _crash_on_abandoned_block(self, mishap: Mishap) -> None:
        """Crash a node on a block that will be abandoned, and again while it syncs the blocks decided instead."""
        world = self._world
        victim, tip = self._open_alone(len(mishap.nodes))
        first = int(victim.ledger.tip()) + 1
        last = self._chance.randint(first, max(first, tip - 1))
        self._commit_more(last - max(world.heights()) + mishap.heights)
        source = max((node.ledger for node in world.nodes if node.is_honest), key=lambda ledger: ledger.tip())
        victim.take_in(source, Height(last))
        self._reached["death within a range below a lost tip"] += last < tip
        world.network.isolate(victim.index, world.now + mishap.ms)  # machines start before their network does
        world.restart(victim.index)

    def _open_alone(self, away: int) -> tuple["SimNode", int]:
        """Have the next primary start its view on a block that only it saw prepared. Crash it; return it and the
        height.

        With `away` nodes down every vote is needed, and this node's own votes are dropped.
        """
        self._pass(QUIET_MS, is_busy=False)
        world, view = self._world, self._view()
        seats = world.consortium.founding.validators
        primary, victim = (self._seated(seats.primary(Epoch(0), View(view + ahead))) for ahead in (0, 1))
        others = [node.index for node in world.nodes if node.is_honest and node not in (primary, victim)]
        absent = self._chance.sample(others, away)
        for index in absent:
            world.crash(index)
        world.network.muted = victim.index
        assert victim.engine is not None
        replica, limit = victim.engine.replica, world.now + self._height_ms
        while (replica.view == view or not replica.is_active) and world.now < limit:
            world.submit_fresh(primary.index)
            world.run_until(world.now + self._chance.randint(*WORK_MS))
        world.crash(victim.index)
        world.network.muted = None
        for index in absent:
            world.restart(index)
        return victim, int(replica.base[0])

    def _seated(self, validator: ValidatorId) -> "SimNode":
        return next(node for node in self._world.nodes if node.validator == validator)

    def _view(self) -> int:
        """Return the highest view of any running node."""
        return max(node.engine.replica.view for node in self._world.nodes if node.engine is not None)

    def _is_primary(self, node: "SimNode") -> bool:
        return any(
            other.engine is not None and other.engine.replica.primary == node.validator for other in self._world.nodes
        )

    def _count(self, what: str, mishap: Mishap) -> None:
        self._reached[f"{what}, {'alone' if len(mishap.nodes) == 1 else 'together'}"] += 1

    # Running the world, and checking progress

    def _running(self) -> list[int]:
        now = self._world.now
        nodes = [self._world.nodes[index] for index in self._world.seated]
        return [node.index for node in nodes if node.engine is not None and node.stalled_until <= now]

    def _work(self, until: int = 0) -> None:
        """Submit a transaction to a running node, and advance time at least to `until`."""
        running = self._running()
        if running:
            self._world.submit_fresh(self._chance.choice(running))
        self._world.run_until(max(until, self._world.now + self._chance.randint(*WORK_MS)))

    def _pass(self, ms: int, is_busy: bool) -> None:
        until = self._world.now + ms
        began = self._world.now
        while is_busy and self._world.now < until:
            self._work(min(until, self._world.now + (self._world.now - began) // 10))
        self._world.run_until(until)

    def _commit_more(self, heights: int) -> None:
        """Commit this many more heights. Raises InvariantBroken if the chain stalls."""
        until = max(self._world.heights()) + heights
        while (height := max(self._world.heights())) < until:
            limit = self._world.now + self._height_ms
            while max(self._world.heights()) == height:
                if self._world.now > limit:
                    raise InvariantBroken(f"7: the chain stalled at height {height} for {self._height_ms} ms")
                self._work()

    def _check_voting(self, mishap: Mishap) -> None:
        """Check that every honest running validator votes on new heights again."""
        since, began = max(self._world.heights()), self._world.now
        while absent := self._world.observer.absent(since):
            if self._world.now - began > VOTES_AGAIN_MS:
                height = max(self._world.heights())
                raise InvariantBroken(
                    f"I9: nodes {absent} are running but have not voted above height {since}, "
                    f"{VOTES_AGAIN_MS} ms after {mishap}; the chain is at height {height}"
                )
            self._work(self._world.now + (self._world.now - began) // 10)

    def _check_ranges(self, is_healed: bool) -> None:
        """Check that every node can serve blocks from any height and, once healed, prove them if any peer can (P21)."""
        founding = self._world.consortium.founding
        nodes = [node for node in self._world.nodes if node.is_honest and node.engine is not None]
        for node in nodes:
            tip = node.ledger.tip()
            for start in range(1, tip + 1, tip // STARTS + 1):
                reply, before = range_reply(node.ledger, Height(start)), node.ledger.block(Height(start - 1))
                if reply is None:
                    raise InvariantBroken(f"P21: node {node.index} cannot serve a sync range from block {start}")
                try:
                    check_range(reply, founding.header if before is None else before.header, EpochConfigs(founding))
                except Unproven as far:
                    nearest = [other.ledger.certified_from(Height(start)) for other in nodes]
                    if is_healed and any(one is not None and one.header.height < start + REACH for one in nearest):
                        raise InvariantBroken(
                            f"P21: node {node.index} cannot prove blocks from {start} on: {far}"
                        ) from far
