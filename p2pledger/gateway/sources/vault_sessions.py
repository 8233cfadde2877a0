"""Lets a reader of a vault ask the chain once, and then read under that access for a while.

Validators check each key release against the current state, so no read outlives a consent. Only encrypted records and
the list of allowed records are cached, and they are useless without the validators' shares. Keys and decrypted records
are never cached.
"""

from collections import OrderedDict
from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

import trio

from p2pledger.client.shares import HolderChoice
from p2pledger.custodian.client import CustodianClient, RequestableRecords
from p2pledger.fhir.compartments import RELATED_CLASSES
from p2pledger.gateway.disclosure.decisions import Decisions
from p2pledger.gateway.disclosure.ledgers import Ledgers
from p2pledger.gateway.precheck.chart import Request, slip_of
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.gateway.sources.chart_changes import ChartChanges
from p2pledger.gateway.sources.vault_batches import ReleaseBatches
from p2pledger.health.records.commitments import RecordRef
from p2pledger.health.records.versions import OLD_VERSION_PURPOSES
from p2pledger.primitives.errors import Code, PeerFault, Rejected, Unavailable
from p2pledger.primitives.ids import ChainId
from p2pledger.records.manifest import SealedRecord
from p2pledger.records.reader import OpenedRecord, Source, ask_for, read_records
from p2pledger.records.request_scope import needed
from p2pledger.records.staff_access import unknown_record
from p2pledger.records.tickets import Ticket
from p2pledger.records.vault_service import VaultSource
from p2pledger.vault.custodian_wire import AllowedRecord

_SESSIONS_MAX = 1_024
_SEALED_BYTES_MAX = 256 * 1024 * 1024


class VaultUnreachable(Unavailable):
    """A vault has stopped answering while one of its charts was being read."""


class SealedCache:
    """Sealed records of all sessions, those that were used last."""

    def __init__(self, bytes_max: int = _SEALED_BYTES_MAX) -> None:
        self._kept: OrderedDict[tuple[bytes, int], SealedRecord] = OrderedDict()
        self._bytes_max, self._bytes = bytes_max, 0

    def get(self, ref: RecordRef) -> SealedRecord | None:
        found = self._kept.get((ref.batch_id, ref.index))
        if found is not None:
            self._kept.move_to_end((ref.batch_id, ref.index))
        return found

    def put(self, record: SealedRecord) -> None:
        if self.get(record.ref) is None:
            self._kept[record.ref.batch_id, record.ref.index] = record
            self._bytes += len(record.object)
        while self._bytes > self._bytes_max:
            self._bytes -= len(self._kept.popitem(last=False)[1].object)


@dataclass(frozen=True, slots=True)
class CachedSource:
    """A vault that is asked only for what is not kept."""

    source: Source
    cache: SealedCache

    async def fetch(
        self, access_id: bytes, salt: bytes, scope: Sequence[RecordRef], wanted: Sequence[RecordRef]
    ) -> tuple[SealedRecord, ...]:
        """As the vault does; raises VaultUnreachable."""
        found = {(ref.batch_id, ref.index): self.cache.get(ref) for ref in wanted}
        missing = [ref for ref in wanted if found[ref.batch_id, ref.index] is None]
        try:
            fetched = await self.source.fetch(access_id, salt, scope, missing) if missing else ()
        except (Unavailable, PeerFault) as error:
            raise VaultUnreachable(str(error)) from error
        for record in fetched:
            self.cache.put(record)
            found[record.ref.batch_id, record.ref.index] = record
        return tuple(record for record in found.values() if record is not None)


@dataclass(frozen=True, slots=True)
class Readable:
    """A record that an access covers."""

    record: AllowedRecord
    ticket: Ticket
    custodian: CustodianClient
    may_limit_classes: bool = False
    """Whether the consent behind this access may be limited by class, so that some types are withheld."""


@dataclass(slots=True)
class _Session:
    until_ms: int = 0
    denied_until_ms: int = 0
    records: tuple[Readable, ...] = ()
    custodian: CustodianClient | None = None
    stamp: bytes = b""
    """The chart's stamp when it was listed. If that changes, the chain is asked again."""
    lock: trio.Lock = field(default_factory=trio.Lock)


class VaultSessions:
    """The accesses in use at one gateway."""

    def __init__(
        self,
        chain: ChainId,
        ledgers: Ledgers,
        decisions: Decisions,
        denial_every_ms: int = 0,
        changes: ChartChanges | None = None,
    ) -> None:
        """A reader who may see nothing of a chart gets at most one log entry for it in `denial_every_ms`."""
        self._denial_every_ms, self._changes = denial_every_ms, changes or ChartChanges()
        self._chain, self._ledgers, self._decisions = chain, ledgers, decisions
        self._sessions: OrderedDict[tuple[bytes, str, bytes, bytes], _Session] = OrderedDict()
        self._cache, self._batches, self._holders = SealedCache(), ReleaseBatches(), HolderChoice()

    async def records(
        self, requester: Requester, custodian: CustodianClient, pid: bytes, now_ms: int
    ) -> tuple[Readable, ...]:
        """What somebody may read of a chart, after the chain has allowed it; nothing, with a line in the log, else."""
        key = (requester.keys.account, requester.purpose, custodian.organisation, pid)
        session = self._sessions.setdefault(key, _Session())
        self._sessions.move_to_end(key)
        if len(self._sessions) > _SESSIONS_MAX:
            self._sessions.popitem(last=False)
        async with session.lock:
            stamp = self._changes.stamp(pid)
            if session.until_ms <= now_ms or session.stamp != stamp:
                parts = await custodian.allowed(requester.keys, pid, requester.purpose)
                is_logged = not parts and now_ms < session.denied_until_ms
                session.records = () if is_logged else await self._asked(requester, pid, custodian, parts)
                if not is_logged:
                    session.denied_until_ms = 0 if parts else now_ms + self._denial_every_ms
                session.until_ms = requester.not_after_ms if session.records else 0
                session.custodian, session.stamp = custodian, stamp
        return session.records

    async def versions(self, requester: Requester, one: Readable) -> tuple[Readable, ...]:
        """All that somebody may read of a record, the newest first; the chain decides anew about earlier ones."""
        if requester.purpose not in OLD_VERSION_PURPOSES:
            return (one,)
        pid = one.ticket.pid
        parts, newest_first = await one.custodian.versions(requester.keys, pid, requester.purpose, one.record.ref)
        found = {found.record.ref: found for found in await self._asked(requester, pid, one.custodian, parts)}
        return tuple(found[ref] for ref in newest_first if ref in found)

    def outdate(self, pid: bytes) -> None:
        """This patient's chart must be listed anew: a record has a new version, or its vault is silent."""
        self._changes.note(pid)

    async def renew(self, requester: Requester, now_ms: int) -> None:
        """Ask anew for charts that somebody is reading, and that have changed."""
        mine = (requester.keys.account, requester.purpose)
        for (account, purpose, _, pid), session in list(self._sessions.items()):
            is_read = (account, purpose) == mine and session.until_ms > now_ms
            if is_read and session.stamp != self._changes.stamp(pid) and session.custodian is not None:
                with suppress(Unavailable, PeerFault):  # whoever asks for a record of that chart hears it
                    await self.records(requester, session.custodian, pid, now_ms)

    def open_to(self, requester: Requester, now_ms: int, pids: Collection[bytes] | None = None) -> list[Readable]:
        """All that somebody may read under accesses that are in use; with `pids` only of these patients."""
        mine = (requester.keys.account, requester.purpose)
        return [
            record
            for (account, purpose, _, pid), session in self._sessions.items()
            if (account, purpose) == mine and session.until_ms > now_ms and (pids is None or pid in pids)
            for record in session.records
        ]

    async def _asked(
        self, requester: Requester, pid: bytes, custodian: CustodianClient, parts: Sequence[RequestableRecords]
    ) -> tuple[Readable, ...]:
        requests, records = list[Request](), list[list[Readable]]()
        for part in filter(None, (served_part(requester, one) for one in parts)):
            operation, ticket = ask_for(
                requester.keys,
                self._chain,
                part.index,
                requester.purpose,
                requester.not_after_ms,
                card=part.card,
                reason=requester.reason,
                declared=part.declared,
                by_name=part.by_name,
            )
            slip = slip_of(ticket, requester.reason)
            requests.append(Request(operation, frozenset({len(requests)}), should_allow=True, slip=slip))
            is_limited = _may_limit_classes(requester, part)
            records.append([Readable(record, ticket, custodian, is_limited) for record in part.records])
        if not requests:
            index = unknown_record(pid, custodian.organisation)
            operation, ticket = ask_for(
                requester.keys, self._chain, index, requester.purpose, requester.not_after_ms, reason=requester.reason
            )
            requests.append(Request(operation, frozenset(), False, slip_of(ticket, requester.reason)))
        decided = await self._decisions.on(requester, requests, may_wait=False)
        return tuple(record for place in sorted(decided.places) for record in records[place])

    async def open(self, requester: Requester, wanted: Sequence[Readable]) -> list[OpenedRecord]:
        """These records in the clear and as committed, in their order. Raises Rejected, Unavailable.

        Who is refused asks the chain anew next time.
        """
        found = dict[RecordRef, OpenedRecord]()
        tickets = {one.ticket.access_id: one for one in wanted}
        for access_id, first in tickets.items():
            refs = [one.record.ref for one in wanted if one.ticket.access_id == access_id]
            try:
                opened = await self._batches.read(access_id, refs, partial(self._read, requester, first))
            except (VaultUnreachable, trio.Cancelled):  # a vault that hangs lets the request run out of time
                self.outdate(first.ticket.pid)
                raise
            except Rejected as error:
                if error.code is Code.E_SUPERSEDED:
                    self.outdate(first.ticket.pid)
                else:
                    self._end(access_id)
                raise
            found.update((one.ref, one) for one in opened)
        return [found[one.record.ref] for one in wanted]

    async def _read(self, requester: Requester, access: Readable, refs: Sequence[RecordRef]) -> Sequence[OpenedRecord]:
        custodian, signing = access.custodian, requester.keys.signing
        source = CachedSource(VaultSource(custodian.address, signing, self._chain, custodian.links), self._cache)
        return (
            await read_records(self._ledgers.of(signing), source, access.ticket, refs, choice=self._holders)
        ).records

    def _end(self, access_id: bytes) -> None:
        for session in self._sessions.values():
            if any(one.ticket.access_id == access_id for one in session.records):
                session.until_ms, session.records = 0, ()


def _may_limit_classes(requester: Requester, part: RequestableRecords) -> bool:
    """Return whether the request declares its records' classes, which every consent that is limited by class needs."""
    return requester.purpose != "BTG" and (part.declared or "classes" in needed(part.card, part.index))


def served_part(requester: Requester, part: RequestableRecords) -> RequestableRecords | None:
    """Return the records that the gateway serves to this reader, out of those that the chain would allow.

    A stored Invoice has only the class `other`, and another custodian's consents are not known here. So the types that
    have related classes are withheld under any limit on classes.
    """
    withheld = RELATED_CLASSES if _may_limit_classes(requester, part) else {}
    return part.only(lambda kind, month: kind not in withheld and requester.role_limits.has(kind, month))
