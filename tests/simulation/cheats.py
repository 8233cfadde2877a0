"""Members who cheat with medicines, vital signs and studies, while nodes crash, lie and lose each other.

Each workload notes what was sent, and judges the receipts of the healed chain in their order with a model of its own.
"""

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Iterator, Sequence
from random import Random
from typing import Any

from msgspec.structs import replace

from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.health import state_keys, trials, vitals
from p2pledger.health.medicines import contracts as medicines_contracts
from p2pledger.health.medicines import stock
from p2pledger.health.protocol_versions import one
from p2pledger.health.registry import decode_event
from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import Code
from p2pledger.sim import Workload, World
from p2pledger.sim.consortium import WALL_START_MS
from p2pledger.state.view import Writes
from tests.support.health.medicines import short
from tests.support.ledger.ledger import hash32, id16

PRODUCT = id16("product")


class WithProduct(type(one.RULES)):
    """Simulated founders are all hospitals, so the first one has its product from the genesis."""

    def genesis_writes(self, founding: VerifiedGenesis) -> Writes:
        return {**super().genesis_writes(founding), state_keys.product(PRODUCT): founding.genesis.cards[0].organisation}


class Cheats(Workload, ABC):
    """What the three have in common."""

    def __init__(self) -> None:
        super().__init__(
            WithProduct({**one.CONTRACTS, **medicines_contracts.CONTRACTS, **trials.CONTRACTS, **vitals.CONTRACTS})
        )
        self.reached = Counter[str]()
        self._sent: dict[bytes, tuple[int, Record]] = {}

    def operations(self, random: Random, round_: int) -> Sequence[Record]:
        return [medicines_contracts.UnitSuspect(random.randbytes(16))]

    def submit(self, world: World, round_: int) -> None:
        if executor_of(world) is not None:
            self.cheat(world, round_)

    @abstractmethod
    def cheat(self, world: World, round_: int) -> None:
        """Send something, knowing the newest state."""

    def send(self, world: World, sender: int, operation: Record) -> None:
        """The same bytes to two nodes."""
        signed = world.clients.sign(world.consortium.accounts[sender], [operation], world.wall_ms)
        self._sent[signed.id] = sender, operation
        for node in world.random.sample(world.nodes, 2):
            world.hand_over(node.index, signed)

    def decided(self, world: World) -> Iterator[tuple[int, Any, Code, tuple[bytes, ...]]]:
        """Sender, operation, code and events, in the order of the chain."""
        executor = executor_of(world)
        for height in range(1, executor.executed + 1):
            for executed in executor.receipts_at(height):
                if executed.receipt.transaction in self._sent:
                    yield *self._sent[executed.receipt.transaction], Code(executed.receipt.code), executed.known


def executor_of(world: World) -> Any:
    """Of the correct node that is furthest; None while all are down."""
    running = (node.engine.executor for node in world.nodes if node.is_honest and node.engine is not None)
    return max(running, key=lambda executor: executor.executed, default=None)


class Dispensers(Cheats):
    """Two counters and a rival scan one package at once, old scans come again, and both ends grab a shipment."""

    def cheat(self, world: World, round_: int) -> None:
        chance, number = world.random, world.random.randrange(3)
        # Only six units are scanned. The rest keep a broken contract's stock above zero, so that `judge` finds the bug.
        case, units = short(f"case {number}"), tuple(sorted(id16(f"{number} {serial}") for serial in range(100)))
        if executor_of(world).state.get(state_keys.pack(case)) is None:
            self.send(
                world, 0, medicines_contracts.UnitsCommission(PRODUCT, short("lot"), 2 * WALL_START_MS, case, units)
            )
        elif chance.random() < 0.4:
            left = stock.pack_of(case, executor_of(world).state).units
            self.send(world, 0, medicines_contracts.PackShip(case, world.consortium.accounts[1].public, False))
            self.send(world, 1, medicines_contracts.PackReceive(case, left, ()))
            self.send(world, 0, medicines_contracts.PackShipVoid(case))
        else:
            scan = medicines_contracts.UnitsDispense((chance.choice(units[:6]),), hash32(f"round {round_}"))
            for sender in chance.sample([0, 0, 1, 1, 2], 4):
                self.send(world, sender, scan)

    def judge(self, world: World) -> None:
        cases, holders, given = {}, {}, {}
        for sender, operation, code, _ in self.decided(world):
            match operation, code:
                case medicines_contracts.UnitsCommission(), Code.OK:
                    assert cases.keys().isdisjoint(operation.units), "a package was made twice"
                    cases |= dict.fromkeys(operation.units, operation.pack)
                    holders[operation.pack] = sender
                case medicines_contracts.PackShip(), Code.OK:
                    assert holders[operation.pack] == sender, "somebody else than its holder has used a case"
                    holders[operation.pack] = None
                case medicines_contracts.PackReceive() | medicines_contracts.PackShipVoid(), Code.OK:
                    assert holders[operation.pack] is None, "a case has two holders"
                    holders[operation.pack] = sender
                case medicines_contracts.UnitsDispense(units=(unit,)), Code.OK:
                    assert unit not in given, "a package was dispensed twice"
                    assert holders[cases[unit]] == sender, "somebody else than its holder has used a case"
                    given[unit] = operation.record
                case medicines_contracts.UnitsDispense(units=(unit,)), Code.E_UNIT_GONE:
                    self.reached["two at once" if given[unit] == operation.record else "replayed scan"] += 1
                case medicines_contracts.UnitsDispense(), Code.E_NOT_OWNER:
                    self.reached["copy elsewhere"] += 1


class LyingGateway(Cheats):
    """It rewrites minutes, forks its history, leaves minutes out and dates them ahead; others speak in its name."""

    def cheat(self, world: World, round_: int) -> None:
        known = vitals.gateway_of(id16("gateway"), executor_of(world).state)
        count, previous = (0, bytes(32)) if known is None else (known.count, known.hash)
        true = vitals.VitalsAnchor(
            id16("gateway"), count + 1, previous, hash32(str(round_)), 1, 60, 0, 0, WALL_START_MS
        )
        lies = [
            (0, replace(true, number=max(1, count))),
            (0, replace(true, previous=hash32("another history"))),
            (0, replace(true, number=count + 3)),
            (0, replace(true, last_ms=2 * WALL_START_MS)),
            (1 if count else 0, true),
        ]
        self.send(world, *world.random.choice(lies))
        self.send(world, 0, true)

    def judge(self, world: World) -> None:
        count, previous = 0, bytes(32)
        for sender, anchor, code, events in self.decided(world):
            self.reached[code.name] += 1
            if code is Code.OK:
                skipped = anchor.number - count - 1
                assert sender == 0, "another house spoke for the gateway"
                assert anchor.last_ms == WALL_START_MS, "samples from the future were anchored"
                assert skipped >= 0, "a minute was written twice"
                assert skipped or anchor.previous == previous, "a gateway has two histories"
                assert decode_event(events[0]).skipped == skipped, "a gap was not noted"
                self.reached["gap"] += bool(skipped)
                count, previous = anchor.number, vitals.anchor_hash(anchor)


class SwitchingSponsor(Cheats):
    """It changes outcomes at one node while it unblinds at another, and a rival amends its study."""

    def cheat(self, world: World, round_: int) -> None:
        design = trials.Design(bytes(32), bytes(32), (trials.Endpoint(bytes(16), "primary", hash32(str(round_))),))
        study = trials.study_of(id16("study"), executor_of(world).state)
        if study is None:
            self.send(world, 0, trials.StudyRegister(id16("study"), design))
            return
        self.send(world, 0, trials.StudyAdvance(id16("study"), world.random.choice(trials.PHASES[:-1])))
        self.send(world, world.random.choice([0, 0, 1]), trials.StudyAmend(id16("study"), design, bytes(32), bytes(32)))

    def judge(self, world: World) -> None:
        phases, phase, versions = iter(trials.PHASES[1:]), "registered", []
        for sender, operation, code, _ in self.decided(world):
            self.reached[code.name] += 1
            if code is not Code.OK:
                continue
            assert sender == 0, "a rival changed the study"
            if isinstance(operation, trials.StudyAdvance):
                phase = next(phases)
                assert operation.phase == phase, "a phase was left out or repeated"
            else:
                versions.append((operation.design, phase))
                self.reached[f"design when {phase}"] += 1
        kept = [trials.decode_version(data) for _, data in executor_of(world).state.scan(state_keys.STUDY_VERSION)]
        assert [(version.design, version.phase) for version in kept] == versions, "a version was lost or backdated"
