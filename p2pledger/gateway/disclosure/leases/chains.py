"""Store the hash chain of each lease's answers until the lease is closed, so that any gateway can close it.

An answer only appends its detail to the queue, which refuses it unless all its leases are open. The transaction that
removes delivered details from the queue adds them to their chains. A lease's final hash therefore follows from its
chain and from those of its patient's details that are still queued, which keep their order.

A lease stays in the store in which it began. It is never continued in the spool, because another gateway may close it.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial, reduce
from hashlib import blake2b
from math import inf

import trio
from cachetools import TTLCache

from p2pledger.audit.leases import first_hash, leases_in, next_hash
from p2pledger.gateway.stores import Stores
from p2pledger.health.access.leases import LeaseClose
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.ids import Bytes16, Bytes32, Millis
from p2pledger.store.rows import Rows
from p2pledger.store.store import Store
from p2pledger.vault.details_wire import AccessDetail

DETAILS = "access details"
"""The queue of `detail_queue`. Its items are grouped by patient, and its open groups are the open leases."""
_OPEN, _CHAINS, _ENDED = "open leases", "lease chains", "ended leases"
_DIGEST_BYTES = 12
_SEALED_AT_ONCE = 256
_REMEMBERED_S = 3_600
"""Far longer than a lease and a request under it last."""


class OpenLease(Record, frozen=True):
    """A lease that still accepts answers."""

    access_id: Bytes16
    pid: bytes
    ends_ms: int
    owner: bytes
    """The id of the process that opened it (see `Stores`)."""


class EndedLease(Record, frozen=True):
    """A lease whose hash chain is sealed, and accepts no more answers."""

    close: LeaseClose
    ends_ms: int
    pid: bytes | None
    """None for a lease of release 0.3.0, which did not record its patient."""


class _Chain(Record, frozen=True):
    """The answers under a lease so far."""

    head: Bytes32
    answers: int = 0
    last_ms: Millis = Millis(0)
    records: bytes = b""
    """The digests of the different records' names, one after the other."""


@dataclass(frozen=True, slots=True)
class LeaseChains:
    """Begins the leases of one process, and knows which store each is in."""

    stores: Stores
    _spooled: TTLCache[bytes, Store] = field(default_factory=lambda: TTLCache(inf, _REMEMBERED_S, trio.current_time))

    async def begin(self, requests: Sequence[AccessRequest]) -> bytes:
        """Durably start an empty hash chain for each new lease, and return their owner. Raise StoreError.

        After a failure their ids must not be used again, because the chains may have been stored.
        """
        store, owner = self.stores.current, self.stores.owner
        leases = [OpenLease(one.access_id, one.pid, one.not_after_ms, owner) for one in requests]
        await self.stores.attempt(store, partial(_begin, leases))
        if store is self.stores.spool:
            self._spooled.update((one.access_id, store) for one in leases)
        return owner

    def store_of(self, lease_id: bytes) -> Store:
        """Return the store that takes the answers under one of this process's leases."""
        return self.stores.main if self.stores.spool is None else self._spooled.get(lease_id, self.stores.main)


# The following functions block, and raise StoreError.


def extend(rows: Rows, delivered: Iterable[AccessDetail]) -> None:
    """Add details to their leases' chains, in the transaction that removes them from the queue."""
    answers = defaultdict[bytes, list[AccessDetail]](list)
    for detail in delivered:
        for lease_id in leases_in(detail):
            answers[lease_id].append(detail)
    chains = rows.get_many(_CHAINS, answers)  # An ended lease has none, because its close covers all its answers.
    rows.put(_CHAINS, {lease_id: encode(_extended(data, answers[lease_id])) for lease_id, data in chains.items()})


def open_leases(store: Store) -> list[OpenLease]:
    """Return the leases of all processes that are not sealed yet."""
    return [decode(OpenLease, data, len(data)) for _, data in store.all(_OPEN)]


def seal(leases: Sequence[OpenLease], store: Store) -> None:
    """End leases, and work out their closes. Any number of processes may do so, and repeat it after a crash."""
    for start in range(0, len(leases), _SEALED_AT_ONCE):
        left = {bytes(one.access_id): one for one in leases[start : start + _SEALED_AT_ONCE]}
        store.queue(DETAILS).seal(left)
        while chains := store.get_many(_CHAINS, left):
            _end_unless_extended(left, chains, store)


def ended_leases(store: Store) -> list[EndedLease]:
    """Return the sealed leases of all processes, oldest first."""
    found = [decode(EndedLease, data, len(data)) for _, data in store.all(_ENDED)]
    return sorted(found, key=lambda one: (one.ends_ms, one.close.access_id))


def add_ended(rows: Rows, leases: Iterable[EndedLease]) -> None:
    """Store leases that wait to be closed."""
    rows.put(_ENDED, {one.close.access_id: encode(one) for one in leases})


def drop(lease_ids: Sequence[bytes], store: Store) -> None:
    """Forget ended leases that need no further close."""
    if lease_ids:
        store.delete(_ENDED, lease_ids)


def count_unclosed(store: Store) -> int:
    """Return how many leases with answers have ended, but are not closed yet."""
    return sum(1 for one in ended_leases(store) if one.close.answers)


def count_open(store: Store) -> int:
    """Return how many leases are not sealed yet."""
    return store.count(_OPEN)


def _begin(leases: Sequence[OpenLease], store: Store) -> None:
    with store.transaction() as rows:
        rows.put(_OPEN, {one.access_id: encode(one) for one in leases})
        rows.put(_CHAINS, {one.access_id: encode(_Chain(first_hash(one.access_id))) for one in leases})
        rows.queue(DETAILS).open([one.access_id for one in leases])


def _end_unless_extended(leases: Mapping[bytes, OpenLease], chains: Mapping[bytes, bytes], store: Store) -> None:
    """End the sealed leases whose chains have not changed, as they do if details are delivered meanwhile.

    The queue is read without the write lock, because it is long while the custodian service is down.
    """
    ended = dict[bytes, EndedLease]()
    for lease_id, data in chains.items():
        lease = leases[lease_id]
        chain = _extended(data, [one for one in _queued(lease.pid, store) if lease_id in leases_in(one)])
        records = len(chain.records) // _DIGEST_BYTES
        close = LeaseClose(lease.access_id, chain.answers, records, chain.head, chain.last_ms)
        ended[lease_id] = EndedLease(close, lease.ends_ms, lease.pid)
    with store.transaction() as rows:
        unchanged = [lease_id for lease_id, data in rows.get_many(_CHAINS, chains).items() if data == chains[lease_id]]
        add_ended(rows, [ended[lease_id] for lease_id in unchanged])
        rows.delete(_OPEN, unchanged)
        rows.delete(_CHAINS, unchanged)


def _queued(pid: bytes, store: Store) -> Iterator[AccessDetail]:
    queue, after = store.queue(DETAILS), 0
    while items := queue.peek(pid, after):
        yield from (decode(AccessDetail, one.value, len(one.value)) for one in items)
        after = items[-1].id


def _extended(data: bytes, answers: Sequence[AccessDetail]) -> _Chain:
    """Return a stored chain with further answers."""
    chain = decode(_Chain, data, len(data))
    if not answers:
        return chain
    digests = {chain.records[at : at + _DIGEST_BYTES] for at in range(0, len(chain.records), _DIGEST_BYTES)}
    names = {name for one in answers for name in one.records}
    digests.update(blake2b(name.encode(), digest_size=_DIGEST_BYTES).digest() for name in names)
    head = reduce(next_hash, answers, chain.head)
    return _Chain(head, chain.answers + len(answers), answers[-1].time_ms, b"".join(digests))
