"""Close the leases that have ended, so that the patient's log commits to which records were shown under each.

Any gateway closes any lease in its store, once the lease has run out or the process that opened it has died. The
hash chain is sealed durably before the close is sent, and forgotten only after the close has executed. Every step can
be repeated, after a crash or by two gateways at once. Under protocol versions 1 and 2 there is no close, and an ended
lease is only forgotten. So is a lease whose answers a rollback may have lost (`chains.py`).
"""

from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

import structlog
import trio

from p2pledger.client.links import Node
from p2pledger.client.requests import FAULTS
from p2pledger.gateway.disclosure.journal.contradictions import Contradiction
from p2pledger.gateway.disclosure.journal.signed_access import SIGNED_FOR_S
from p2pledger.gateway.disclosure.journal.store import Journal
from p2pledger.gateway.disclosure.leases import chains
from p2pledger.gateway.disclosure.leases.chains import EndedLease
from p2pledger.gateway.disclosure.leases.open_leases import Leases
from p2pledger.gateway.stores import Stores
from p2pledger.health import protocol_versions as rules
from p2pledger.health.access.leases import LeaseClose
from p2pledger.health.wire.api import AccountReply, GetAccount
from p2pledger.health.wire.lease_api import LISTED_MAX, GetLeases, LeasesReply, LeaseStatus
from p2pledger.primitives.errors import Code, P2PLedgerError, Rejected, Unavailable
from p2pledger.service.database.errors import LockBusy
from p2pledger.service.database.store import Store

CLOSE_EVERY_S, RETRY_S = 30.0, 5.0
_FIRST_VERSION = 3
"""Nodes whose software has this protocol version know leases. Older ones end the session when asked about them."""
GRACE_MS = 20_000
"""How long a request that began under a lease may take after its end."""
_START_S = 2.0
_LATE_MS = 1_000
_CLOSING = "closing leases"
_log = structlog.get_logger()


@dataclass(eq=False)
class LeaseCloser:
    """Closes the leases in a gateway's store and spool."""

    leases: Leases
    journal: Journal
    stores: Stores

    @property
    def waiting(self) -> int:
        """How many leases with answers have ended, but are not closed yet. This blocks, and raises StoreError."""
        return self.stores.total(chains.count_unclosed)

    async def close_always(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Close leases in batches, whenever no other process is doing so, until cancelled."""
        with trio.move_on_after(_START_S):  # Otherwise the first readers would get no leases.
            await self.refresh()
        task_status.started()
        while True:
            self.leases.all()  # This frees those that have ended.
            is_informed = await self.refresh()
            for store in self.stores.usable:
                try:
                    with suppress(LockBusy):
                        async with store.locks.hold(_CLOSING, wait_s=0):
                            await self._seal_ended(store)
                            await self._close_sealed(store, is_informed=is_informed)
                except (P2PLedgerError, *FAULTS) as error:
                    waiting = await self.stores.total_if_known(chains.count_unclosed)
                    _log.warning("leases_not_closed", waiting=waiting, reason=str(error))
            await trio.sleep(CLOSE_EVERY_S if self.leases.is_ready else RETRY_S)

    async def refresh(self) -> bool:
        """Fetch the chain's version and lease limit. Enable leases, and return True, if our key is registered."""
        ledger, own = self.leases.directory.ledger, self.leases.own
        if own is None:
            return False
        try:
            account = await ledger.ask_one(own, GetAccount(0), AccountReply)
            await ledger.update_epochs()
        except FAULTS:
            return False
        self.leases.is_ready = account.identity is not None
        return self.leases.is_ready

    async def _knows_leases(self, node: Node) -> bool:
        condition = await self.leases.directory.ledger.condition(node)
        return condition is not None and condition.machine is not None and condition.machine.rules >= _FIRST_VERSION

    async def close_all(self) -> None:
        """End this process's leases, as before it stops, and close all that have ended. Raise like `close_ended`."""
        for lease in self.leases.all():
            lease.is_over = True
        await self.close_ended({*self.stores.recent_owners, self.stores.local_owner})

    async def close_ended(self, stopping: Collection[bytes] = ()) -> None:
        """Close the leases that have ended, and those of the `stopping` owners.

        Raise StoreError, or the error of a failed request to the node.
        """
        for store in reversed(self.stores.usable):  # Other gateways can close the database's.
            await self._seal_ended(store, stopping)
            if await self.stores.run(store, chains.ended_leases):
                await self._close_sealed(store, is_informed=await self.refresh())

    async def _seal_ended(self, store: Store, stopping: Collection[bytes] = ()) -> None:
        leases = await self.stores.run(store, chains.open_leases)
        owners = sorted({one.owner for one in leases}.difference(stopping))
        running = {owner for owner in owners if await self.stores.is_running(store, owner)}
        ended_by_ms = self.leases.directory.ledger.time.now_ms() - GRACE_MS
        if ended := [one for one in leases if one.ends_ms <= ended_by_ms or one.owner not in running]:
            await self.leases.details.seal(ended, store)

    async def _close_sealed(self, store: Store, *, is_informed: bool) -> None:
        ended = await self.stores.run(store, chains.ended_leases)
        if ended and not is_informed:
            raise Unavailable("our own node is not in ledger.nodes, does not answer, or does not know the gateway")
        for start in range(0, len(ended), LISTED_MAX):
            await self.stores.run(store, partial(chains.drop, await self._close(ended[start : start + LISTED_MAX])))

    async def _close(self, ended: Sequence[EndedLease]) -> list[bytes]:
        """Send one batch of closes, and return the ids of the leases that need nothing more."""
        ledger, own = self.leases.directory.ledger, self.leases.own
        assert own is not None
        ids = [one.close.access_id for one in ended]
        can_close = rules.have(ledger.epochs.charters.newest.rules, LeaseClose)
        if not can_close and not await self._knows_leases(own):
            return ids
        statuses = (await ledger.ask_one(own, GetLeases(0, tuple(ids)), LeasesReply)).leases
        closes, done = list[LeaseClose](), list[bytes]()
        for lease, status in zip(ended, statuses, strict=True):
            await self._report_if_late(lease, status)
            if can_close and status.state == "open":
                closes.append(lease.close)
            elif not can_close or status.state == "done" or self._is_lost(lease):
                done.append(lease.close.access_id)
        return done + await self._send(closes)

    async def _send(self, closes: Sequence[LeaseClose]) -> list[bytes]:
        ledger = self.leases.directory.ledger
        outcomes = await ledger.submit_all([[one] for one in closes], prove=ledger.nodes[0] != self.leases.own)
        failures = {
            close.access_id: str(outcome) if isinstance(outcome, Rejected | Unavailable) else Code(outcome.code).name
            for close, outcome in zip(closes, outcomes, strict=True)
            if isinstance(outcome, Rejected | Unavailable) or outcome.code != Code.OK
        }
        if failures:
            _log.warning("leases_not_closed", waiting=len(failures), reason=next(iter(failures.values())))
        return [one.access_id for one in closes if one.access_id not in failures]

    def _is_lost(self, lease: EndedLease) -> bool:
        """Return whether a lease that the chain does not know can no longer appear there."""
        is_lost = self.leases.directory.ledger.time.now_ms() > lease.ends_ms + SIGNED_FOR_S * 1000
        if is_lost and lease.close.answers:
            _log.error("lease_never_closed", answers=lease.close.answers)
        return is_lost

    async def _report_if_late(self, lease: EndedLease, status: LeaseStatus) -> None:
        """Tell the privacy officer of answers after a revocation, which happen if our node was cut off."""
        drift_ms = self.leases.directory.ledger.epochs.charters.newest.parameters.drift_ms
        if status.revoked_ms is not None and lease.close.last_ms > status.revoked_ms + _LATE_MS + drift_ms:
            late = Contradiction(lease.close.access_id, lease.pid, lease.close.last_ms, status.revoked_ms)
            _log.error("lease_used_after_revocation", contradicted=await self.journal.contradict(late))
