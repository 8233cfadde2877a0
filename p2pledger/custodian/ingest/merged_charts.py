"""Lock a patient's chart together with those that it is merged with, because their records inherit from each other."""

from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from typing import TypeAlias

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.patients import patient_status
from p2pledger.custodian.ingest.context import excluding_consents
from p2pledger.custodian.ingest.exclusions import excluded, excluded_months
from p2pledger.custodian.ingest.seal import IngestContext
from p2pledger.primitives.errors import Unavailable
from p2pledger.service.database.locks import Locks
from p2pledger.wallet.keyring import Patient

CHART_LOCK = "ingest"
"""The kind of lock that is held for a pid from labelling until commit, so that no two arrivals miss each other."""
Merged: TypeAlias = Mapping[bytes, Sequence[bytes]]
"""By pid, the other identities that a patient is merged with."""


@asynccontextmanager
async def locked_charts(locks: Locks | None, ledger: LedgerClient, pids: Collection[bytes]) -> AsyncIterator[Merged]:
    """Lock these charts and their merged ones, and yield the merges. Raises as `Locks.hold` does, or Unavailable.

    The merges are read under the locks, so a write sees a merge, or ends before `merged_labels` takes that merge up.
    """
    wanted = {*pids}
    while True:
        async with AsyncExitStack() as stack:
            for pid in sorted(wanted):  # One order for all, so that no two writers block each other.
                if locks is not None:
                    await stack.enter_async_context(locks.hold(CHART_LOCK, pid))
            merged = {pid: [one.pid for one in (await patient_status(ledger, pid)).merged] for pid in wanted}
            if (needed := wanted.union(*merged.values())) == wanted:
                yield merged
                return
        wanted = needed


async def for_merged_chart(ledger: LedgerClient, origin: IngestContext, pid: bytes) -> tuple[IngestContext, Patient]:
    """Return what is needed to commit new versions in a merged chart, which has its own key and consents."""
    held, identity = await excluding_consents(ledger, pid), await ledger.identity(pid)
    if identity is None:
        raise Unavailable("our node is behind the chain, and lacks a merged patient; try later")
    own = replace(
        origin, excluded={pid: excluded(held)}, excluded_months={pid: excluded_months(held)}, consents={pid: held}
    )
    return own, Patient(pid, identity.box)
