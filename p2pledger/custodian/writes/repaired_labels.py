"""Relabel the charts that were written to while they lacked a batch or a file, as soon as that is back."""

from collections.abc import Iterable
from dataclasses import dataclass
from itertools import groupby

import trio

from p2pledger.custodian.ingest.label_gaps import Gap, LabelGaps
from p2pledger.custodian.writes.intake import RecordIntake
from p2pledger.primitives.errors import P2PLedgerError

_PAUSE_S = 0.02
"""The pause after a gap that is still open. It limits the requests to the store while a large loss lasts."""


@dataclass(frozen=True, slots=True)
class RepairedLabels:
    """Works through one vault's gaps."""

    gaps: LabelGaps
    intake: RecordIntake

    async def relabel_waiting(self) -> None:
        """Relabel each chart with a closed gap. A failure holds up no other chart, and is raised at the end."""
        failures = []
        for pid, gaps in groupby(await trio.to_thread.run_sync(self.gaps.all), lambda one: one.pid):
            try:
                await self._relabel(pid, gaps)
            except P2PLedgerError as error:
                failures.append(error)
        if failures:
            raise failures[0]

    async def _relabel(self, pid: bytes, gaps: Iterable[Gap]) -> None:
        closed = []
        for gap in gaps:
            if await self.gaps.is_closed(self.intake.ledger(), gap):
                closed.append(gap)
            else:
                await trio.sleep(_PAUSE_S)
        if closed:
            await self.intake.relabel(pid)
            await trio.to_thread.run_sync(self.gaps.remove, closed)
