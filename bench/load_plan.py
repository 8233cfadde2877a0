"""The input and output of a load process: its plan, and the timings that it records for each transaction."""

import json
from array import array
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import msgpack
import msgspec

from bench.population import KINDS, PlannedTransaction, packed

NEVER = -1.0
OPEN_CODE = -1
"""The result code of a transaction that got no reply."""
TARGET_CODE = -2
"""The result code of a transaction that an external system rejected."""


class SessionPlan(msgspec.Struct, frozen=True):
    """One organisation's client session: its key, and its nodes in order of preference."""

    number: int
    seed: bytes
    nodes: tuple[tuple[str, int, bytes], ...]


class ClientPlan(msgspec.Struct, frozen=True):
    """The instructions for one load process."""

    index: int
    is_open: bool
    in_flight: int
    """The number of transactions that this process keeps in flight in a closed loop."""
    until_s: float
    """The time, in seconds after the start, after which no new transaction is sent."""
    drain_s: float
    proofs: float
    out: str
    seed: int
    home: str = ""
    """A member's home directory, from which the genesis is read. Empty for an external system."""
    sessions: tuple[SessionPlan, ...] = ()
    command: tuple[str, ...] = ()
    """The adapter command for an external system, which reads transactions and writes replies as JSON lines."""


class PlanItem(NamedTuple):
    """One transaction of a plan."""

    number: int
    kind: int
    session: int
    account: bytes
    nonce: int
    data: bytes
    due_s: float
    """The due time in seconds after the start. It is 0 in a closed loop, where replies decide it."""


def write_plan(path: Path, plan: ClientPlan, items: Sequence[tuple[int, PlannedTransaction, float]]) -> None:
    """Write a plan and its (number, transaction, due time) items, in sending order."""
    with path.open("wb") as file:
        file.write(msgspec.msgpack.encode(plan))
        for number, planned, due_s in items:
            file.write(packed(number, planned))
            file.write(msgspec.msgpack.encode(due_s))


def read_plan(path: Path) -> tuple[ClientPlan, list[PlanItem]]:
    """Read a file written by `write_plan`."""
    with path.open("rb") as file:
        unpacker = msgpack.Unpacker(file, max_buffer_size=2**31 - 1)
        plan = msgspec.convert(next(unpacker), ClientPlan)
        return plan, [PlanItem._make((*one, next(unpacker))) for one in unpacker]


class Row(NamedTuple):
    """The outcome of one transaction. Times are seconds after the start, or NEVER if the step did not happen."""

    number: int
    kind: str
    session: int
    due_s: float
    sent_s: float
    done_s: float
    """The time at which the client received the durable reply."""
    proven_s: float
    """The time at which the client had verified the proof, if it requested one."""
    code: int
    """0 for success, a positive ledger error code, OPEN_CODE or TARGET_CODE."""
    retries: int
    """The number of times that a node replied that it was busy."""

    @property
    def is_done(self) -> bool:
        return self.code == 0


class TimingLog:
    """The timings of all transactions of one load process, indexed by their position in its plan."""

    def __init__(self, items: Sequence[PlanItem]) -> None:
        self.items = items
        count = len(items)
        self.due = array("d", [item.due_s for item in items])
        self.sent = array("d", [NEVER]) * count
        self.done = array("d", [NEVER]) * count
        self.proven = array("d", [NEVER]) * count
        self.code = array("i", [OPEN_CODE]) * count
        self.retries = array("i", [0]) * count
        self.finished = 0

    def finish(self, place: int, code: int, now_s: float) -> bool:
        """Record a transaction's reply. Return False if it already had one."""
        if self.done[place] != NEVER:
            return False
        self.done[place] = now_s
        self.code[place] = code
        self.finished += 1
        return True

    def rows(self) -> Iterator[Row]:
        """Yield a row for each transaction that was sent or had a due time."""
        for place, item in enumerate(self.items):
            if self.sent[place] != NEVER or self.due[place] > 0:
                yield Row(
                    item.number,
                    KINDS[item.kind],
                    item.session,
                    round(self.due[place], 6),
                    round(self.sent[place], 6),
                    round(self.done[place], 6),
                    round(self.proven[place], 6),
                    self.code[place],
                    self.retries[place],
                )

    def write(self, path: Path) -> None:
        """Write one JSON line per row."""
        with path.open("w") as file:
            file.writelines(json.dumps(row, separators=(",", ":")) + "\n" for row in self.rows())


def read_rows(path: Path) -> list[Row]:
    """Read a file written by `TimingLog.write`."""
    with path.open() as file:
        return [Row(*json.loads(line)) for line in file]


@dataclass
class ClientReport:
    """The summary that a load process prints about itself when it finishes."""

    cpu_s: float
    """The CPU time of the process and its adapter, from the start of the load to the last reply or proof."""
    lateness_p99_s: float
    """In an open loop, the p99 delay between a transaction's due time and its handover to the session."""
    ran_dry_s: float
    """In a closed loop, the time at which the signed transactions ran out, or NEVER."""
    fault: str = ""
    missing_proofs: int = 0
    """The number of requested proofs that had not arrived after `drain_s`."""

    def to_json(self) -> str:
        return json.dumps({"report": self.__dict__})

    @staticmethod
    def from_json(value: dict[str, Any]) -> "ClientReport":
        return ClientReport(**value)
