"""What befalls the machines of a consortium in months of ordinary life, one thing after another, and what must follow.

Clocks are set or run ahead, hosts stand still, members are away for long, disks are renewed, homes are put back to an
older copy, ledgers have few certificates, nodes die while they catch up. The network is good and never more is wrong at
a time than the consortium bears; so after each mishap every correct validator that runs must vote on new heights again
within VOTES_AGAIN_MS, and the chain must go on.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from random import Random
from typing import TYPE_CHECKING

from p2pledger.chain.epoch_config import Charters
from p2pledger.chain.validators import faults
from p2pledger.engine.catchup import range_reply
from p2pledger.engine.certificates import REACH
from p2pledger.primitives.ids import Epoch, Height, ValidatorId, View
from p2pledger.sim import members
from p2pledger.sim.checker import InvariantBroken
from p2pledger.sim.checker.violations import VOTES_AGAIN_MS, liveness_bound_ms
from p2pledger.sim.home import Copy
from p2pledger.sync import Unproven, check_range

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
"""Kinds of mishaps, by the profile that has only these."""
ALL = "mishaps"
"""The profile that mixes them."""
GAPS = "gaps"
"""The profile in which certificates are missing; not in the mix, since it needs long chains."""
LIVES = (*FAMILIES, GAPS, ALL)
"""All profiles with mishaps."""
RELAYS_REMEMBERED = 16
"""Of each origin: a few heights of votes, so that a short life has as much behind it as a long one."""
WORK_MS = (20, 80)
"""Between two transactions, at first; the longer something takes, the fewer there are."""
HOUR_MS, DAY_MS = 3_600_000, 86_400_000
QUIET_MS = 1_000
"""As long a good network takes to decide what was submitted."""
FIRST_HEIGHTS = 12
"""Before anything happens: more than a range may have headers behind its blocks."""
LONG_HEIGHTS = 70
"""An absence of more than a validator sees ahead (P21) and a range has blocks at the least."""
STEPS_MS = (4_000, 9_000, -9_000, 60_000, HOUR_MS, -HOUR_MS, DAY_MS, -DAY_MS)
"""By so much wall clocks are off: within the drift that a chain bears, and far beyond it."""
HEALING_MS = 30_000
"""As long ledgers may take to get the certificates that others have."""
STARTS = 8
"""Heights from which each node must be able to serve a range."""


@dataclass(frozen=True, slots=True)
class Mishap:
    """One thing that happens to some nodes at once, and is over."""

    kind: str
    """`clock`: wall clocks are off for some seconds. `restart`: nodes start while theirs are off. `pause`: they stand
    still. `absence`: they are down. `renewal`: they come back with empty disks. `copy`: with older copies of homes.
    `gaps`: with ledgers of release 0.1.0, which lack most certificates. `torn`: the next primary opens its view on a
    block that only it saw prepared, dies, and dies again within a range of what was decided instead. `change`: these
    are the next validators.
    """
    nodes: tuple[int, ...]
    """Of `torn`: as many of those who are no primary are away until it dies."""
    ms: int = 0
    """By how much clocks are off, or how long a pause, the way back or the healing of ledgers takes."""
    heights: int = 0
    """So many are committed meanwhile; with 0 nobody wants anything."""
    back: int = 0
    """Of a `copy`: it was taken before this mishap, or so many mishaps earlier."""
    strikes_primary: bool = False
    """Of a `copy`: whoever is primary by then takes the place of the first node, unless it lies."""
    starts_in_vain: bool = False
    """Of a `copy`: it first starts with one other within reach, takes in what that one has, and dies unanswered."""
    away: tuple[int, ...] = ()
    """These are down all the time, and until the others have shown that they go on."""


def draw_mishaps(chance: Random, n: int, profile: str, liars: Collection[int]) -> tuple[Mishap, ...]:
    """Some mishaps of a profile's kinds, each within what `n` validators bear beside these liars."""
    if profile == GAPS:
        return _draw_gaps(chance, [node for node in range(n) if node not in liars], (n - 1) // 3 - len(liars))
    kinds = [kind for family, kinds in FAMILIES.items() if profile in (family, ALL) for kind in kinds]
    honest = [node for node in range(n) if node not in liars]
    spare = (n - 1) // 3 - len(liars)
    drawn = [chance.choice(kinds) for _ in range(chance.randint(2, 4))]
    if profile == "renewals":
        drawn[0] = "absence"  # who was away for long has few certificates to serve the others with
    return tuple(_draw(chance, kind, honest, spare) for kind in drawn)


def draw_changes(chance: Random, n: int, everybody: int, liars: Collection[int]) -> tuple[Mishap, ...]:
    """Members that change, and what may befall those who vote in between."""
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
    """One member, several or all have few certificates, and then some need the whole chain from them."""
    mixed = chance.sample(honest, len(honest))
    needy, others = tuple(mixed[:spare]), mixed[spare:]
    away = needy if chance.random() < 0.5 else ()
    holders = chance.choice([tuple(others[:1]), tuple(others[:2]), tuple(others) if away else tuple(mixed)])
    gaps = Mishap("gaps", holders, chance.choice([0, HEALING_MS]), chance.choice([80, 80, 150, 200]), away=away)
    if not needy:
        return (gaps,)
    torn = Mishap("torn", needy, chance.choice([0, 500, 2_000]), chance.randint(1, 4))
    return (torn, gaps, Mishap("renewal", needy, heights=1))


class Chronicle:
    """Lets a world live through its mishaps."""

    def __init__(self, world: "World") -> None:
        self._world = world
        self._reached = world.observer.reached
        self._chance = world.chance["mishaps"]
        f, cap_ms = faults(world.n + world.candidates), world.parameters.timeout_cap_ms
        self._height_ms = liveness_bound_ms(f, cap_ms, world.faults.delay_ms[1])
        """No height takes longer while q validators run and hear each other."""
        self._copies: list[Mapping[int, Copy]] = []
        """Of all homes, before each mishap."""
        self._renewed: set[int] = set()

    def live(self, mishaps: Collection[Mishap]) -> None:
        """Each in turn; raises InvariantBroken for who does not take part afterwards."""
        if not mishaps:
            return
        self._go_on(FIRST_HEIGHTS)
        for mishap in mishaps:
            self._world.note(f"{mishap}")
            self._copies.append({node.index: node.copied() for node in self._world.nodes})
            for index in mishap.away:
                self._world.crash(index)
            self._befall(mishap)
            self._demand_votes(mishap)
            for index in mishap.away:
                self._world.restart(index)
            if mishap.away:
                self._demand_votes(mishap)
        if any(mishap.kind == "gaps" for mishap in mishaps):
            self._demand_ranges(is_healed=False)

    def _befall(self, mishap: Mishap) -> None:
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
                self._tear(mishap)
            case "change":
                self._change(mishap)
            case _:
                raise AssertionError(f"there is no mishap {mishap.kind!r}")

    # Kinds

    def _clock(self, mishap: Mishap) -> None:
        self._count("clock step", mishap)
        right = self._set_clocks(mishap)
        self._pass(3_000 + 100 * mishap.heights, is_busy=mishap.heights > 0)
        self._set_right(right)

    def _restart(self, mishap: Mishap) -> None:
        """Once with clocks that are off, and again when they are right; peers remember and forget what was said."""
        self._count("clock step at a restart", mishap)
        right = {index: self._world.nodes[index].skew_ms for index in mishap.nodes}
        for is_off in (True, False):
            self._demand_votes(mishap)
            self._go_on(mishap.heights)
            for index in mishap.nodes:
                self._world.crash(index)
            self._pass(500, is_busy=False)
            if is_off:
                self._set_clocks(mishap)
            for index in mishap.nodes:
                self._world.restart(index)
            self._pass(500, is_busy=False)
            self._set_right(right)

    def _set_clocks(self, mishap: Mishap) -> dict[int, int]:
        nodes = [self._world.nodes[index] for index in mishap.nodes]
        right = {node.index: node.skew_ms for node in nodes}
        for node in nodes:
            node.skew_ms += mishap.ms
        return right

    def _set_right(self, right: Mapping[int, int]) -> None:
        for index, skew_ms in right.items():
            self._world.nodes[index].skew_ms = skew_ms

    def _pause(self, mishap: Mishap) -> None:
        self._reached["pause beyond the timeout" if mishap.ms > 1_000 else "pause"] += 1
        for index in mishap.nodes:
            self._world.nodes[index].pause(mishap.ms)
        self._pass(mishap.ms, is_busy=True)

    def _leave(self, mishap: Mishap) -> None:
        """Nodes are down for some heights, or lose some, and come back with what they left, less, or nothing."""
        nodes = [self._world.nodes[index] for index in mishap.nodes]
        is_copy = mishap.kind == "copy"
        if is_copy:
            self._go_on(mishap.heights)
            self._pass(QUIET_MS, is_busy=False)  # with nothing left to decide, the view does not end meanwhile
            primary = next((node for node in self._world.nodes if node.is_honest and self._is_primary(node)), None)
            if mishap.strikes_primary and primary is not None and primary not in nodes:
                nodes[0] = primary
            self._reached["copy of a primary"] += primary in nodes
        for node in nodes:
            self._world.crash(node.index)
        view = self._view()
        self._pass(mishap.ms, is_busy=not is_copy)
        if not is_copy:
            self._go_on(mishap.heights)
            self._reached["away while a view ended"] += self._view() > view
        for node in nodes:
            if is_copy:
                copies = self._copies[-1 - min(mishap.back, len(self._copies) - 1)]
                node.put_back(copies[node.index])
                if mishap.starts_in_vain:
                    self._start_in_vain(node)
            elif mishap.kind == "renewal":
                node.renew_disk()
            self._world.restart(node.index)
            self._world.submit_fresh(node.index)  # its clients have waited for it
        self._reached["long absence" if mishap.heights >= LONG_HEIGHTS else mishap.kind] += 1
        if mishap.kind == "renewal":
            self._reached["several renewed disks"] += bool(self._renewed - set(mishap.nodes))
            self._renewed.update(mishap.nodes)

    def _change(self, mishap: Mishap) -> None:
        """Raises InvariantBroken where the next epoch does not begin."""
        world = self._world
        epoch, limit = world.observer.terms.newest_epoch, max(world.heights()) + 2 * world.parameters.window + 8
        members.adopt(world, mishap.nodes, self._chance.choice(self._running()))
        while world.observer.terms.newest_epoch == epoch:
            if max(world.heights()) > limit:
                raise InvariantBroken(f"P17: {mishap} was proposed, and the epoch goes on at height {limit}")
            self._go_on(1)
        self._reached["members changed"] += 1

    def _start_in_vain(self, node: "SimNode") -> None:
        """Then it stands where the others do, and nobody has told it yet what it has forgotten."""
        world = self._world
        friend = self._chance.choice([index for index in self._running() if world.nodes[index].is_honest])
        world.crash(friend)  # so that this one has not heard it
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
        """Of each range that release 0.1.0 took in, only the end has one; where ranges ended, members may differ."""
        self._go_on(mishap.heights)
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
        self._demand_ranges(is_healed=mishap.ms >= HEALING_MS)

    def _tear(self, mishap: Mishap) -> None:
        """A node dies on a tip that loses, and again within a range of what was decided instead."""
        world = self._world
        victim, tip = self._open_alone(len(mishap.nodes))
        first = int(victim.ledger.tip()) + 1
        last = self._chance.randint(first, max(first, tip - 1))
        self._go_on(last - max(world.heights()) + mishap.heights)
        source = max((node.ledger for node in world.nodes if node.is_honest), key=lambda ledger: ledger.tip())
        victim.take_in(source, Height(last))
        self._reached["death within a range below a lost tip"] += last < tip
        world.network.isolate(victim.index, world.now + mishap.ms)  # machines start before their network does
        world.restart(victim.index)

    def _open_alone(self, away: int) -> tuple["SimNode", int]:
        """The next primary, dead, and the height on which it has opened its view.

        With so many away every vote was needed, and its own were lost: only it saw that block prepared.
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
        """The latest in which anybody stands."""
        return max(node.engine.replica.view for node in self._world.nodes if node.engine is not None)

    def _is_primary(self, node: "SimNode") -> bool:
        return any(
            other.engine is not None and other.engine.replica.primary == node.validator for other in self._world.nodes
        )

    def _count(self, what: str, mishap: Mishap) -> None:
        self._reached[f"{what}, {'alone' if len(mishap.nodes) == 1 else 'together'}"] += 1

    # Meanwhile and afterwards

    def _running(self) -> list[int]:
        now = self._world.now
        nodes = [self._world.nodes[index] for index in self._world.seated]
        return [node.index for node in nodes if node.engine is not None and node.stalled_until <= now]

    def _work(self, until: int = 0) -> None:
        """Somebody who runs is handed a transaction, and some time passes, up to a moment at least."""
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

    def _go_on(self, heights: int) -> None:
        """So many more are committed; raises InvariantBroken if the chain stands."""
        until = max(self._world.heights()) + heights
        while (height := max(self._world.heights())) < until:
            limit = self._world.now + self._height_ms
            while max(self._world.heights()) == height:
                if self._world.now > limit:
                    raise InvariantBroken(f"7: nothing is committed above height {height} for {self._height_ms} ms")
                self._work()

    def _demand_votes(self, mishap: Mishap) -> None:
        """Every correct validator that runs votes on new heights again."""
        since, began = max(self._world.heights()), self._world.now
        while absent := self._world.observer.absent(since):
            if self._world.now - began > VOTES_AGAIN_MS:
                height = max(self._world.heights())
                raise InvariantBroken(
                    f"I9: {VOTES_AGAIN_MS} ms after {mishap} nodes {absent} run and vote on nothing above height "
                    f"{since}; the chain is at {height}"
                )
            self._work(self._world.now + (self._world.now - began) // 10)

    def _demand_ranges(self, is_healed: bool) -> None:
        """P21: every node can serve blocks from any height on, and in the end proves them as well as any other can."""
        founding = self._world.consortium.founding
        nodes = [node for node in self._world.nodes if node.is_honest and node.engine is not None]
        for node in nodes:
            tip = node.ledger.tip()
            for start in range(1, tip + 1, tip // STARTS + 1):
                reply, before = range_reply(node.ledger, Height(start)), node.ledger.block(Height(start - 1))
                if reply is None:
                    raise InvariantBroken(f"P21: node {node.index} has no range for who needs block {start}")
                try:
                    check_range(reply, founding.header if before is None else before.header, Charters(founding))
                except Unproven as far:
                    nearest = [other.ledger.certified_from(Height(start)) for other in nodes]
                    if is_healed and any(one is not None and one.header.height < start + REACH for one in nearest):
                        raise InvariantBroken(f"P21: node {node.index} proves nothing from {start} on: {far}") from far
