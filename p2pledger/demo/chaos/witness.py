"""The clients of a chaos run, which keep sending transactions and record every receipt that is proven to them."""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

import trio

from p2pledger.client.ledger import LedgerClient, Receipt
from p2pledger.client.verify import VerifiedLog
from p2pledger.demo.chaos.checks import differences
from p2pledger.demo.chaos.waiting import ChaosFailure, until
from p2pledger.demo.population import PlannedTransaction, Population
from p2pledger.demo.workload_population import WorkloadPopulation
from p2pledger.primitives.errors import Code, Unavailable

WIDTH = 8
"""Transactions in flight."""
STOCK = 200
"""Consents that are granted in advance, so that they can be revoked."""


@dataclass
class Witness:
    """A client that sends a population's transactions, each one repeatedly until its receipt is proven."""

    ledgers: Sequence[LedgerClient]
    """Each founder's client. Members may ask for the receipts of any sender."""
    population: Population | WorkloadPopulation
    acknowledged: dict[bytes, Receipt] = field(default_factory=dict)
    """The proven receipts, by transaction id."""
    accesses: set[bytes] = field(default_factory=set)
    """Acknowledged transactions that must appear in a patient's log."""
    repeated: int = 0
    """How often a transaction was sent again because no node proved its receipt in time."""
    is_over: bool = False

    async def enter(self) -> None:
        """Register the population on the chain."""
        entering = [*self.population.registrations(), *self.population.stock("health", STOCK, 0.0)]
        if not entering:
            return
        outcomes = await self.ledgers[0].send_all([planned.data for planned in entering], prove=True)
        for planned, outcome in zip(entering, outcomes, strict=True):
            if not isinstance(outcome, Receipt) or outcome.code != Code.OK:
                raise ChaosFailure(f"registering the population failed at a transaction ({planned.kind}): {outcome}")
            self._note(planned, outcome)

    async def work(self) -> None:
        """Send transactions until `is_over` is set, and then wait for those in flight."""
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
        if receipt.code == Code.E_INTERNAL:
            raise ChaosFailure(
                f"a contract raised an exception at height {receipt.executed.receipt.height}; the nodes' logs name it"
            )
        self.acknowledged[receipt.executed.receipt.transaction] = receipt
        if planned.kind == "access" and receipt.code == Code.OK:
            self.accesses.add(receipt.executed.receipt.transaction)

    @property
    def height(self) -> int:
        """The highest block with an acknowledged transaction."""
        return max(receipt.executed.receipt.height for receipt in self.acknowledged.values())

    async def check_access_logs(self, population: Population) -> int:
        """Check that the patients' proven access logs list exactly the acknowledged accesses. Return their number."""
        lines = Counter[bytes]()
        for patient in population.patients:
            log = await self._log(
                self.ledgers[patient.session].as_account(patient.persona.signing), patient.persona.did
            )
            lines.update(line.transaction for line in log.lines)
        if wrong := differences(lines, self.accesses):
            raise ChaosFailure(f"the access logs are wrong; {wrong}")
        if unknown := lines.keys() - self.accesses:
            raise ChaosFailure(f"the access logs have {len(unknown)} entries that no client requested")
        return lines.total()

    async def _log(self, patient: LedgerClient, pid: bytes) -> VerifiedLog:
        """Return a patient's access log once its proof covers every acknowledged transaction."""
        found: list[VerifiedLog] = []

        async def is_proven() -> bool:
            found[:] = [await patient.log(pid)]
            return found[0].height >= self.height

        await until(is_proven, "a checkpoint after the last receipt")
        return found[0]
