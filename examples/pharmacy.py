"""A hospital pharmacy's stock as an application, with a workload that checks both its state and its answers.

Wards move packs of one medicine between them, and dispense them for numbered orders. The second half of this file has
five faulty variants, which the simulator finds (docs/research/simulator.md):

    p2pledger sim run --workload examples/pharmacy.py:self_move --seeds 1
"""

from random import Random
from typing import Annotated

from msgspec import Meta

from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.execution.contract import Call, Outcome
from p2pledger.execution.plain import PlainApplication
from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import Code, Refused
from p2pledger.sim import History, Workload
from p2pledger.state.view import StateView, Writes

WARDS = 3
PACKS = 30
"""Each ward's stock at the start."""
DISPENSED = b"dispensed"
Ward = Annotated[int, Meta(ge=0, lt=WARDS)]


class Move(Record, frozen=True, tag=1):
    """Move packs from one ward to another."""

    source: Ward
    target: Ward
    packs: Annotated[int, Meta(ge=1)]


class Dispense(Record, frozen=True, tag=2):
    """Dispense one pack, at most once for each order. The receipt has the pack's label, and labels count up from 1."""

    order: Annotated[int, Meta(ge=0)]
    ward: Ward


def stock_key(ward: int) -> bytes:
    return b"stock %d" % ward


def number(key: bytes, state: StateView) -> int:
    return int(state.get(key) or 0)


class Pharmacy(PlainApplication):
    def __init__(self) -> None:
        super().__init__("pharmacy 1", {Move: self.move, Dispense: self.dispense})

    def initial_writes(self, founding: VerifiedGenesis) -> Writes:
        return {stock_key(ward): b"%d" % PACKS for ward in range(WARDS)}

    def move(self, operation: Move, call: Call, state: StateView) -> Outcome:
        if operation.source == operation.target:
            return Outcome()
        taken = self.change(operation.source, -operation.packs, state)
        return Outcome(taken | self.change(operation.target, operation.packs, state))

    def dispense(self, operation: Dispense, call: Call, state: StateView) -> Outcome:
        writes = self.use_order(operation.order, state) | self.change(operation.ward, -1, state)
        writes[DISPENSED] = b"%d" % (number(DISPENSED, state) + 1)
        return Outcome(writes, [b"label %d" % self.next_label(state)])

    def change(self, ward: int, packs: int, state: StateView) -> dict[bytes, bytes]:
        """Return the write that changes a ward's stock, or refuse if the ward has too little."""
        stock = number(stock_key(ward), state) + packs
        if stock < 0:
            raise Refused(Code.E_STATE)
        return {stock_key(ward): b"%d" % stock}

    def use_order(self, order: int, state: StateView) -> dict[bytes, bytes]:
        """Return the write that marks an order as filled, or refuse if it has been filled before."""
        if state.get(b"order %d" % order):
            raise Refused(Code.E_DUP)
        return {b"order %d" % order: b"filled"}

    def next_label(self, state: StateView) -> int:
        return number(DISPENSED, state) + 1


class Wards(Workload):
    """The wards' staff, who move and dispense packs, and now and then send the same order twice."""

    def __init__(self, application: Pharmacy | None = None) -> None:
        super().__init__(application or Pharmacy())
        self.order = 0

    def operations(self, random: Random, round_: int) -> list[Record]:
        if random.randrange(2):
            return [self._move(random) for _ in range(random.randint(1, 2))]
        is_repeat = random.randrange(10) == 9
        self.order = self.order if is_repeat else max(self.order + 1, round_)
        return [Dispense(self.order, random.randrange(WARDS))]

    def _move(self, random: Random) -> Move:
        return Move(random.randrange(WARDS), random.randrange(WARDS), random.randint(1, PACKS))

    def check(self, state: StateView) -> None:
        total = sum(number(stock_key(ward), state) for ward in range(WARDS)) + number(DISPENSED, state)
        assert total == WARDS * PACKS, f"there are {total} packs instead of {WARDS * PACKS}"

    def check_history(self, history: History) -> None:
        filled: set[int] = set()
        for request in history.executed():
            operation = request.operations[0]
            if not isinstance(operation, Dispense):
                continue
            if request.code == Code.E_DUP:
                assert operation.order in filled, f"order {operation.order} is called a duplicate, but was never filled"
            elif request.is_ok:
                assert operation.order not in filled, f"order {operation.order} was filled twice"
                filled.add(operation.order)
                assert request.events == (b"label %d" % len(filled),), "the labels are not consecutive"


# Five planted bugs. Each of the functions at the end is a workload with one of them.

ORDERS_REMEMBERED = 20


class SelfMove(Pharmacy):
    """Forgets that source and target can be the same ward. The second write then replaces the first."""

    def move(self, operation: Move, call: Call, state: StateView) -> Outcome:
        taken = self.change(operation.source, -operation.packs, state)
        return Outcome(taken | self.change(operation.target, operation.packs, state))


class EmptyWard(Pharmacy):
    """Reports which share of a ward's stock is moved, and so divides by zero when the ward is empty."""

    def move(self, operation: Move, call: Call, state: StateView) -> Outcome:
        percent = 100 * operation.packs // number(stock_key(operation.source), state)
        return Outcome(super().move(operation, call, state).writes, [b"%d%% moved" % percent])


class HiddenCache(Pharmacy):
    """Caches the stock in memory. When a transaction is refused, the state is rolled back but the cache is not."""

    def __init__(self) -> None:
        super().__init__()
        self.cache: dict[int, int] = {}

    def change(self, ward: int, packs: int, state: StateView) -> dict[bytes, bytes]:
        stock = self.cache.get(ward, number(stock_key(ward), state)) + packs
        if stock < 0:
            raise Refused(Code.E_STATE)
        self.cache[ward] = stock
        return {stock_key(ward): b"%d" % stock}


class LabelsInMemory(Pharmacy):
    """Counts labels in memory. All nodes agree until one of them crashes and starts to count from 1 again."""

    labels = 0

    def next_label(self, state: StateView) -> int:
        self.labels += 1
        return self.labels


class LateOrder(Pharmacy):
    """Assumes that any old order has been filled. But an order can wait behind a partition while newer ones pass."""

    def use_order(self, order: int, state: StateView) -> dict[bytes, bytes]:
        newest = number(b"newest order", state)
        if order < newest - ORDERS_REMEMBERED:
            raise Refused(Code.E_DUP)
        return super().use_order(order, state) | {b"newest order": b"%d" % max(order, newest)}


def self_move() -> Wards:
    return Wards(SelfMove())


def empty_ward() -> Wards:
    return Wards(EmptyWard())


def hidden_cache() -> Wards:
    return Wards(HiddenCache())


def labels_in_memory() -> Wards:
    return Wards(LabelsInMemory())


def late_order() -> Wards:
    return Wards(LateOrder())
