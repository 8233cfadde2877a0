"""Relabel the vault's records after a merge, because those of one chart may inherit from those of the other.

A merge waits in the database from when the chain has it until this is done, so an interruption loses none.
"""

from dataclasses import dataclass

import trio

from p2pledger.client.fresh import require_tip
from p2pledger.custodian.patients.merges import TO_RELABEL
from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.writes.intake import RecordIntake
from p2pledger.primitives.errors import P2PLedgerError

RELABEL_EVERY_S = 2.0


@dataclass(frozen=True, slots=True)
class MergedLabels:
    """Works through one organisation's new merges."""

    tables: Tables
    intake: RecordIntake

    async def relabel_waiting(self) -> None:
        """Relabel the charts of each new merge. A failure holds up no other merge, and is raised at the end."""
        waiting, failures = await trio.to_thread.run_sync(lambda: [*self.tables.all(TO_RELABEL)]), []
        if waiting:
            await require_tip(self.intake.ledger())  # A node that is behind would not know of the merges.
        for pair, pid in waiting:
            try:
                await self.intake.relabel_merged(pid)
                await trio.to_thread.run_sync(self._remove, pair)
            except P2PLedgerError as error:
                failures.append(error)
        if failures:
            raise failures[0]

    def _remove(self, pair: bytes) -> None:
        with self.tables.transaction() as rows:
            rows.delete(TO_RELABEL, [pair])
