"""Keep access details in the gateway's store until the custodian service has them.

A detail is durable before its answer leaves, and concurrent answers share a commit. Reading therefore goes on while
the custodian service is down, and nothing is lost in a crash.

Any gateway delivers any detail. It always sends the oldest, and the custodian service ignores those that it has, so a
patient's details in one store arrive once and in order, however many gateways send them. The spool's details go
straight to the custodian service too.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import compress

import structlog
import trio

from p2pledger.custodian.client import CustodianClient
from p2pledger.gateway.disclosure.leases import chains
from p2pledger.gateway.disclosure.leases.chains import DETAILS, LeaseChains
from p2pledger.gateway.stores import Stores
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import P2PLedgerError, StoreError
from p2pledger.records.audit.leases import leases_in
from p2pledger.records.wire.details_wire import DETAILS_BYTES, AccessDetail
from p2pledger.service.database.errors import LockBusy
from p2pledger.service.database.lock_rows import unfenced
from p2pledger.service.database.queues import Batch, Item, NewItem
from p2pledger.service.database.store import Store
from p2pledger.service.http.turns import Turn

SEND_EVERY_S = 1.0
_SENDING = "sending access details"
_log = structlog.get_logger()


@dataclass(slots=True)
class _Answer:
    """The details of one answer, which are stored together or not at all."""

    details: Sequence[AccessDetail]
    leases: Sequence[bytes]
    is_kept: bool = False
    problem: str = "the request's lease is in a store that is no longer in use"


@dataclass(frozen=True, slots=True)
class _Message:
    """As many of a queue's oldest details as fit in one message."""

    items: Sequence[Item]
    details: Sequence[AccessDetail]
    is_last: bool


class DetailQueue:
    """The access details that the gateways have not yet delivered. All methods may raise StoreError."""

    def __init__(self, stores: Stores, custodian: CustodianClient) -> None:
        self.chains, self._stores, self._custodian = LeaseChains(stores), stores, custodian
        self._writing, self._next = trio.Lock(), list[_Answer]()

    async def keep(self, details: Sequence[AccessDetail]) -> None:
        """Return once the details are durable, even if the request is cancelled meanwhile."""
        answer, batch = _Answer(details, [lease_id for one in details for lease_id in leases_in(one)]), self._next
        batch.append(answer)
        with trio.CancelScope(shield=True), unfenced():
            async with Turn(self._writing):
                if batch is self._next:
                    self._next = []
                    await self._write(batch)
        if not answer.is_kept:
            raise StoreError(answer.problem)

    async def _write(self, answers: Sequence[_Answer]) -> None:
        """Store each answer where its leases are. One without leases goes to the spool if the database fails."""
        for store in self._stores.usable:
            due = [one for one in answers if not one.is_kept and self._belongs_in(store, one)]
            try:
                accepted = await self._stores.attempt(store, partial(_append, due)) if due else []
                self.chains.note_stored(detail for one in compress(due, accepted) for detail in one.details)
                problem = "the request outlasted its lease, which is being closed"
            except StoreError as error:
                self.chains.note_unknown(detail for one in due for detail in one.details)
                accepted, problem = [False] * len(due), str(error)
            for answer, is_kept in zip(due, accepted, strict=True):
                answer.is_kept, answer.problem = is_kept, problem

    def _belongs_in(self, store: Store, answer: _Answer) -> bool:
        return all(self.chains.store_of(lease_id) is store for lease_id in answer.leases)

    async def seal(self, leases: Sequence[chains.OpenLease], store: Store) -> None:
        """End leases, and vouch for those whose answers this process has given."""
        await self._stores.run(store, lambda _: store.queue(DETAILS).seal([one.access_id for one in leases]))
        async with Turn(self._writing):  # After the write that is under way, these leases get no more answers.
            witness = self.chains.witness(leases)
        await self._stores.run(store, partial(chains.seal, leases, witness=witness))

    async def send(self) -> None:
        """Deliver the details that are waiting. Errors of the custodian service propagate."""
        for store in reversed(self._stores.usable):  # Other gateways can deliver the database's.
            await self._send_from(store)

    async def send_always(self) -> None:
        """Deliver details until cancelled."""
        async with trio.open_nursery() as nursery:
            for store in filter(None, (self._stores.main, self._stores.spool)):
                nursery.start_soon(self._send_always_from, store)

    async def _send_always_from(self, store: Store) -> None:
        """Deliver one store's details whenever no other process does. A failure is logged once, when it begins."""
        is_failing = False
        while True:
            await trio.sleep(SEND_EVERY_S)
            try:
                if store in self._stores.usable and await self._stores.run(store, _has_any):
                    with suppress(LockBusy):
                        async with store.locks.hold(_SENDING, wait_s=0):
                            await self._send_from(store)
                is_failing = False
            except P2PLedgerError as error:
                if not is_failing:
                    _log.warning("access_details_not_sent", reason=str(error))
                is_failing = True

    async def _send_from(self, store: Store) -> None:
        while (message := await self._stores.run(store, _oldest)).items:
            await self._custodian.keep_details(message.details)
            await self._stores.run(store, partial(_remove, message))
            if message.is_last:
                return

    def __len__(self) -> int:
        """Count the details that wait. This blocks."""
        return self._stores.total(count_details)


def count_details(store: Store) -> int:
    """Return how many details wait in a store."""
    return store.queue(DETAILS).count()


def add_details(details: Sequence[AccessDetail], store: Store) -> None:
    """Queue details whose leases have ended already."""
    _append([_Answer(details, ())], store)


def _append(answers: Sequence[_Answer], store: Store) -> list[bool]:
    """Write the details of each answer, unless one of its leases is sealed. Return which were written."""
    batches = [Batch([NewItem(encode(one), one.pid) for one in answer.details], answer.leases) for answer in answers]
    return store.queue(DETAILS).append_batches(batches)


def _has_any(store: Store) -> bool:
    return bool(store.queue(DETAILS).peek(items_max=1))


def _oldest(store: Store) -> _Message:
    queue = store.queue(DETAILS)
    items = queue.peek(bytes_max=DETAILS_BYTES)
    is_last = not items or not queue.peek(after=items[-1].id, items_max=1)
    return _Message(items, [decode(AccessDetail, one.value, len(one.value)) for one in items], is_last)


def _remove(message: _Message, store: Store) -> None:
    """Remove delivered details by id. Of several gateways that have sent one, only one adds it to its leases."""
    with store.transaction() as rows:
        removed = {one.id for one in rows.queue(DETAILS).delete(message.items)}
        sent = zip(message.items, message.details, strict=True)
        chains.extend(rows, [detail for item, detail in sent if item.id in removed])
