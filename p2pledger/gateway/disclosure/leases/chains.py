"""Store the hash chain of each lease's answers until the lease is closed, so that any gateway can close it.

An answer only appends its detail to the queue, which refuses it unless all its leases are open. The transaction that
removes delivered details from the queue adds them to their chains. A lease's final hash therefore follows from its
chain and from those of its patient's details that are still queued, which keep their order.

A lease stays in the store in which it began. It is never continued in the spool, because another gateway may close it.

A close proves to the patient that no answer is missing, so it must not be worked out from rows that a rollback has
left. If the store may have gone back since a lease began, only the process that gave the answers can vouch for them.
Otherwise the lease stays unclosed for ever, which patients see as "more may have been shown".
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial, reduce
from hashlib import blake2b
from math import inf

import structlog
import trio
from cachetools import LRUCache, TTLCache

from p2pledger.gateway.stores import Stores
from p2pledger.health.access.leases import LeaseClose
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.ids import Bytes16, Bytes32, Millis
from p2pledger.records.audit.leases import first_hash, leases_in, next_hash
from p2pledger.records.wire.details_wire import AccessDetail
from p2pledger.service.database.continuity import continuity_id
from p2pledger.service.database.restores import UNKNOWN_AGE
from p2pledger.service.database.rows import Rows
from p2pledger.service.database.store import Store

DETAILS = "access details"
"""The queue of `detail_queue`. Its items are grouped by patient, and its open groups are the open leases."""
_OPEN, _CHAINS, _ENDED = "open leases", "lease chains", "ended leases"
_ORIGINS = "lease origins"
"""The store's `continuity_id` when each open lease began. Release 0.4.0 neither writes nor deletes these rows."""
_ORIGIN_KEPT_MS = 30 * 24 * 3_600_000
"""Longer than the chain accepts a close."""
VOUCHING_S = 600.0
"""How long a process leaves a doubtful lease to the one that can vouch for it, which may still be on its spool."""
_WITNESSED_MAX = 32_768
"""Several times as many leases as a process has open. They are not forgotten by age, because an outage may be long."""
_DIGEST_BYTES = 12
_SEALED_AT_ONCE = 256
_REMEMBERED_S = 3_600
"""Far longer than a lease and a request under it last."""
_log = structlog.get_logger()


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


Heads = Mapping[bytes, frozenset[Bytes32]]
"""The last hashes that each lease's chain may have. There are several if the outcome of a commit is unknown."""


@dataclass(frozen=True, slots=True)
class Witness:
    """What the process that seals some leases knows besides the store."""

    heads: Heads = field(default_factory=dict)
    overdue: frozenset[bytes] = frozenset()
    """The leases that have waited long enough for another process."""


@dataclass(frozen=True, slots=True)
class LeaseChains:
    """Begins the leases of one process, and knows which store each is in."""

    stores: Stores
    _spooled: TTLCache[bytes, Store] = field(default_factory=lambda: TTLCache(inf, _REMEMBERED_S, trio.current_time))
    _heads: LRUCache[bytes, frozenset[Bytes32]] = field(default_factory=lambda: LRUCache(_WITNESSED_MAX))
    _first_sealed_s: LRUCache[bytes, float] = field(default_factory=lambda: LRUCache(_WITNESSED_MAX))

    async def begin(self, requests: Sequence[AccessRequest]) -> bytes:
        """Durably start an empty hash chain for each new lease, and return their owner. Raise StoreError.

        After a failure their ids must not be used again, because the chains may have been stored.
        """
        store, owner = self.stores.current, self.stores.owner
        leases = [OpenLease(one.access_id, one.pid, one.not_after_ms, owner) for one in requests]
        if store.is_shared or store.location.detects_restores:
            self._heads.update((one.access_id, frozenset([first_hash(one.access_id)])) for one in leases)
        await self.stores.attempt(store, partial(_begin, leases))
        if store is self.stores.spool:
            self._spooled.update((one.access_id, store) for one in leases)
        return owner

    def note_stored(self, answers: Iterable[AccessDetail]) -> None:
        """Remember answers that the store has accepted."""
        self._heads.update(self._after(answers))

    def note_unknown(self, answers: Iterable[AccessDetail]) -> None:
        """Remember answers whose commit has failed. They are not shown, but the store may have them."""
        for lease_id, heads in self._after(answers).items():
            self._heads[lease_id] = heads.union(self._heads.get(lease_id, ()))

    def _after(self, answers: Iterable[AccessDetail]) -> Heads:
        return {
            lease_id: frozenset(reduce(next_hash, own, head) for head in heads)
            for lease_id, own in _by_lease(answers).items()
            if (heads := self._heads.get(lease_id))
        }

    def witness(self, leases: Iterable[OpenLease]) -> Witness:
        """Return what this process knows of leases that it is about to seal."""
        ids, now_s = [one.access_id for one in leases], trio.current_time()
        overdue = frozenset(one for one in ids if now_s - self._first_sealed_s.setdefault(one, now_s) >= VOUCHING_S)
        return Witness({one: self._heads[one] for one in ids if one in self._heads}, overdue)

    def store_of(self, lease_id: bytes) -> Store:
        """Return the store that takes the answers under one of this process's leases."""
        return self.stores.main if self.stores.spool is None else self._spooled.get(lease_id, self.stores.main)


def _by_lease(details: Iterable[AccessDetail]) -> dict[bytes, list[AccessDetail]]:
    answers = defaultdict[bytes, list[AccessDetail]](list)
    for detail in details:
        for lease_id in leases_in(detail):
            answers[lease_id].append(detail)
    return answers


# The following functions block, and raise StoreError.


def extend(rows: Rows, delivered: Iterable[AccessDetail]) -> None:
    """Add details to their leases' chains, in the transaction that removes them from the queue."""
    answers = _by_lease(delivered)
    chains = rows.get_many(_CHAINS, answers)  # An ended lease has none, because its close covers all its answers.
    rows.put(_CHAINS, {lease_id: encode(_extended(data, answers[lease_id])) for lease_id, data in chains.items()})


def open_leases(store: Store) -> list[OpenLease]:
    """Return the leases of all processes that are not sealed yet."""
    return [decode(OpenLease, data, len(data)) for _, data in store.all(_OPEN)]


def seal(leases: Sequence[OpenLease], store: Store, witness: Witness | None = None) -> None:
    """End leases, and work out their closes. Any number of processes may do so, and repeat it after a crash."""
    for start in range(0, len(leases), _SEALED_AT_ONCE):
        left = {bytes(one.access_id): one for one in leases[start : start + _SEALED_AT_ONCE]}
        store.queue(DETAILS).seal(left)
        while chains := store.get_many(_CHAINS, left):
            for lease_id in _end_unless_extended(left, chains, store, witness or Witness()):
                del left[lease_id]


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
        origins = dict.fromkeys((one.access_id for one in leases), continuity_id(rows))
        rows.put(_ORIGINS, origins, store.now_ms() + _ORIGIN_KEPT_MS)
        rows.queue(DETAILS).open([one.access_id for one in leases])


def _end_unless_extended(
    leases: Mapping[bytes, OpenLease], chains: Mapping[bytes, bytes], store: Store, witness: Witness
) -> list[bytes]:
    """End the sealed leases whose chains have not changed, as they do if details are delivered meanwhile.

    Return their ids. The queue is read without the write lock, because it is long while the custodian service is down.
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
        whole, given_up = _sort_out(rows, {lease_id: ended[lease_id] for lease_id in unchanged}, witness)
        add_ended(rows, [ended[lease_id] for lease_id in whole])
        for table in (_OPEN, _CHAINS, _ORIGINS):
            rows.delete(table, [*whole, *given_up])
        if store.location.detects_restores and not witness.heads.keys().isdisjoint(given_up):
            rows.add_backup_mark(UNKNOWN_AGE)  # The loss is certain, even if no revision shows it.
    for lease_id in given_up:
        _log.error("lease_never_closed", answers=ended[lease_id].close.answers)
    return unchanged


def _sort_out(rows: Rows, ended: Mapping[bytes, EndedLease], witness: Witness) -> tuple[list[bytes], list[bytes]]:
    """Return the leases that have all their answers, and those for which nobody will vouch. The others wait."""
    origins, present = rows.get_many(_ORIGINS, ended), continuity_id(rows)
    unrecorded = present if rows.backup_mark() is None else b""
    whole, given_up = list[bytes](), list[bytes]()
    for lease_id, lease in ended.items():
        if lease_id in witness.heads:
            (whole if lease.close.head in witness.heads[lease_id] else given_up).append(lease_id)
        elif origins.get(lease_id, unrecorded) == present:
            whole.append(lease_id)
        elif lease_id in witness.overdue:
            given_up.append(lease_id)
    return whole, given_up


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
