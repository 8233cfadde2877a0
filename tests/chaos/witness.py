"""Clients that write down what was acknowledged to them, and what must be true of it in the end."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

import trio

from bench.population import PlannedTransaction, Population
from p2pledger.client.ledger import LedgerClient, Receipt
from p2pledger.client.verify import VerifiedLog
from p2pledger.demo.cluster import Cluster
from p2pledger.primitives.errors import Code, Unavailable
from tests.node.health import all_remains, until

WIDTH = 8
"""Transactions in flight."""
STOCK = 200
"""Consents there to be revoked."""


@dataclass
class Witness:
    """Sends what the people of a population sign, the identical bytes again and again until a receipt is proven."""

    ledgers: Sequence[LedgerClient]
    """Of each member, by session: members may ask for everybody's receipts."""
    population: Population
    acknowledged: dict[bytes, Receipt] = field(default_factory=dict)
    """By transaction."""
    accesses: set[bytes] = field(default_factory=set)
    """Acknowledged transactions that belong into a patient's log."""
    repeated: int = 0
    """How often nobody proved a receipt in time."""
    is_over: bool = False

    async def enter(self) -> None:
        """Put everybody onto the chain."""
        entering = [*self.population.registrations(), *self.population.stock("health", STOCK, 0.0)]
        outcomes = await self.ledgers[0].send_all([planned.data for planned in entering], prove=True)
        for planned, outcome in zip(entering, outcomes, strict=True):
            assert isinstance(outcome, Receipt) and outcome.code == Code.OK, f"{planned.kind}: {outcome}"
            self._note(planned, outcome)

    async def work(self) -> None:
        """Until told that it is over; then what is on its way is still waited for."""
        orders = self.population.plan("health", 10**9, 0.0)
        async with trio.open_nursery() as nursery:
            for _ in range(WIDTH):
                nursery.start_soon(self._send, orders)

    async def _send(self, orders: Iterator[PlannedTransaction]) -> None:
        while not self.is_over:
            planned = next(orders)
            while True:
                try:
                    self._note(planned, await self.ledgers[planned.session].send(planned.data))
                    break
                except Unavailable:
                    self.repeated += 1

    def _note(self, planned: PlannedTransaction, receipt: Receipt) -> None:
        self.acknowledged[receipt.executed.receipt.transaction] = receipt
        if planned.kind == "access" and receipt.code == Code.OK:
            self.accesses.add(receipt.executed.receipt.transaction)

    @property
    def height(self) -> int:
        """Up to which something was acknowledged."""
        return max(receipt.executed.receipt.height for receipt in self.acknowledged.values())

    async def logs_are_complete(self) -> int:
        """Each patient reads the log and believes its proof; the number of lines of all."""
        lines = Counter[bytes]()
        for patient in self.population.patients:
            log = await self._log(
                self.ledgers[patient.session].as_account(patient.persona.signing), patient.persona.did
            )
            lines.update(line.transaction for line in log.lines)
        assert not (wrong := differences(lines, self.accesses)), f"access logs: {wrong}"
        assert lines.keys() == self.accesses, f"access logs: {len(lines.keys() - self.accesses)} lines of nobody"
        return lines.total()

    async def _log(self, patient: LedgerClient, pid: bytes) -> VerifiedLog:
        """Proven for everything that was acknowledged."""
        found: list[VerifiedLog] = []

        async def is_proven() -> bool:
            found[:] = [await patient.log(pid)]
            return found[0].height >= self.height

        await until(is_proven, "a checkpoint after the last receipt")
        return found[0]


def differences(found: Mapping[bytes, int], acknowledged: Iterable[bytes]) -> str:
    """What was acknowledged and is not there, and what is there more than once; empty if all is well."""
    lost = [one.hex() for one in acknowledged if one not in found]
    twice = [one.hex() for one, count in found.items() if count > 1]
    return "; ".join(f"{word}: {', '.join(which)}" for word, which in (("lost", lost), ("twice", twice)) if which)


def ledgers_are_complete(cluster: Cluster, acknowledged: Iterable[bytes]) -> None:
    """In the stores of each stopped node, every acknowledged transaction stands once, and none twice."""
    known = list(acknowledged)
    with all_remains(cluster) as remains:
        for name, each in remains.items():
            found = Counter[bytes](
                done.receipt.transaction for height in range(1, each.tip + 1) for done in each.receipts(height)
            )
            assert not (wrong := differences(found, known)), f"ledger of {name!r}: {wrong}"
