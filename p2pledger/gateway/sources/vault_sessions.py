"""Let a reader of a vault ask the chain once, and then read under that access for as long as nothing changes.

Every request checks the access with our node, and its list of records with the custodian. Each key release is checked
too: by the validators, or with `vault.own_keys` by our own node. Only encrypted records are cached, and never a key.
"""

from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

import trio
from cachetools import Cache, LRUCache
from msgspec.structs import replace

from p2pledger.client.access_marks import gateway_access_id, needs_no_keys
from p2pledger.client.requests import FAULTS
from p2pledger.client.shares import HolderChoice
from p2pledger.custodian.client import ChartListing, CustodianClient, RequestableRecords
from p2pledger.gateway.disclosure.decisions import Decisions
from p2pledger.gateway.disclosure.leases.lease import NO_VERDICT
from p2pledger.gateway.disclosure.ledgers import Ledgers
from p2pledger.gateway.disclosure.prediction import PatientChart
from p2pledger.gateway.errors import DAMAGED_RECORD, NO_LEDGER, NO_SERVICE
from p2pledger.gateway.precheck.chart import Request, statement_of
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.gateway.sources.vault_batches import ReleaseBatches
from p2pledger.gateway.time_limits import ExtraTimeLock, allow_time_for
from p2pledger.health.consent.older_form import AFTER_EVERY_BLOCK
from p2pledger.health.fhir.compartments import RELATED_CLASSES
from p2pledger.health.records.commitments import RecordRef, record_handle
from p2pledger.health.records.versions import OLD_VERSION_PURPOSES
from p2pledger.primitives.codec import Value
from p2pledger.primitives.errors import Code, P2PLedgerError, PeerFault, Rejected, Unavailable
from p2pledger.primitives.ids import ChainId
from p2pledger.primitives.limits import FHIR_ENTRIES_MAX, RELEASE_RECORDS_MAX
from p2pledger.records.chart_index import ChartIndex
from p2pledger.records.manifest import SealedRecord
from p2pledger.records.own_keys import open_reply
from p2pledger.records.reader import OpenedRecord, RecordMismatch, Source, ask_for, read_records
from p2pledger.records.request_scope import needed
from p2pledger.records.staff_access import unknown_record, without_basis
from p2pledger.records.tickets import Ticket
from p2pledger.records.vault_service import VaultSource, is_damage
from p2pledger.records.wire.custodian_wire import DOUBT_MARK, LOSS_MARK, OPEN_MARK, AllowedRecord, DoubtsReply
from p2pledger.records.wire.search_wire import FetchWithKeys
from p2pledger.service.http.errors import RequestError

_SESSIONS_MAX = 1_024
_LISTED_MAX = 400_000
"""The most records that all sessions list, at less than a kilobyte each."""
_SCOPE_MAX = FHIR_ENTRIES_MAX
"""The most records of one access that a vault or a validator accepts."""
_SEALED_BYTES_MAX = 256 * 1024 * 1024
_CACHED_RECORD_BYTES_MAX = 4 * 1024 * 1024
"""The parts of one large file must not evict whole charts."""
_RECENT_CHARTS = 16
"""How many of a reader's charts are checked for a record whose id none of them listed."""
_Key = tuple[bytes, str, bytes, bytes, bytes | None]
"""A reader's account, the purpose, the custodian, the pid and the colleague who cosigns."""
_LoadChart = Callable[[], Awaitable[PatientChart | None]]


class CannotCosign(Exception):
    """Raised if a custodian service is too old to list what a reader may see together with a colleague."""


class VaultUnreachable(Unavailable):
    """A vault has stopped answering while one of its charts was being read."""


@dataclass(frozen=True, slots=True)
class CachedSource:
    """A vault that is asked only for the encrypted records that are not cached."""

    source: Source
    cache: LRUCache[RecordRef, SealedRecord]

    async def fetch(
        self, access_id: bytes, salt: bytes, scope: Sequence[RecordRef], wanted: Sequence[RecordRef]
    ) -> tuple[SealedRecord, ...]:
        """Return the wanted records, as the vault does. Raise Rejected or VaultUnreachable."""
        found = {ref: self.cache.get(ref) for ref in wanted}
        missing = [ref for ref in wanted if found[ref] is None]
        try:
            fetched = await self.source.fetch(access_id, salt, scope, missing) if missing else ()
        except (Unavailable, PeerFault) as error:
            if is_damage(error):  # The vault has answered, and no replica has an intact copy either.
                raise Rejected(Code.E_NOT_FOUND, str(error)) from error
            raise VaultUnreachable(str(error)) from error
        for record in fetched:
            found[record.ref] = record
            if len(record.object) <= min(_CACHED_RECORD_BYTES_MAX, self.cache.maxsize):
                self.cache[record.ref] = record
        return tuple(record for record in found.values() if record is not None)


class Readable(Value, frozen=True):
    """A record that the reader may open, with the ticket of the access that covers it."""

    record: AllowedRecord
    ticket: Ticket
    custodian: CustodianClient
    may_limit_classes: bool = False
    """Whether the consent behind this access may be limited by class, so that some types are withheld."""
    duplicate: str | None = None
    """The id of the merged patient in whose chart the record lies, if that is not the patient who was asked about."""
    is_partial: bool = False
    """Whether the chart needs several accesses, of which the chain has denied some."""


class EmptyAccess(Value, frozen=True):
    """An allowed access to a chart that has no record for the reader, as that of a newly admitted patient."""

    pid: bytes
    access_id: bytes
    until_ms: int
    merged: Sequence[bytes]
    """The identities that the chain has merged with this one, which an empty list does not name."""


@dataclass(slots=True)
class IntactRecords:
    """The records that could be opened. Any other is damaged, or has a correction that its vault lacks."""

    opened: dict[RecordRef, OpenedRecord] = field(default_factory=dict)
    damaged: set[RecordRef] = field(default_factory=set)
    """The records whose files are lost or altered."""


@dataclass(slots=True)
class _Session:
    """One reader's accesses to one chart."""

    custodian: CustodianClient
    patient: str
    """Our id for the patient."""
    records: tuple[Readable, ...] = ()
    until_ms: int = 0
    stamp: bytes = b""
    """The custodian's hash of everything that the list of records depends on. It changes when the list may have."""
    merged: Sequence[bytes] = ()
    """The identities that the chain has merged with this one."""
    doubts: DoubtsReply | None = None
    """What the list lacks in doubt or because of a merge. None if the custodian has yet to be asked."""
    empty: EmptyAccess | None = None
    registration: EmptyAccess | None = None
    """The access to the personal details of a patient who has no Patient record."""
    lock: ExtraTimeLock = field(default_factory=ExtraTimeLock)
    checks_begun: int = 0
    last_check: int = 0
    """The number of the last check that has succeeded."""


class VaultSessions:
    """Keeps each reader's current accesses to vault charts, and opens records under them."""

    def __init__(self, chain: ChainId, ledgers: Ledgers, decisions: Decisions) -> None:
        self._chain, self._ledgers, self._decisions = chain, ledgers, decisions
        self._sessions = LRUCache[_Key, _Session](_SESSIONS_MAX)
        self._cache = LRUCache[RecordRef, SealedRecord](_SEALED_BYTES_MAX, lambda record: len(record.object))
        self._batches, self._holders = ReleaseBatches(), HolderChoice()

    async def records(
        self,
        requester: Requester,
        custodian: CustodianClient,
        patient: tuple[str, bytes],
        now_ms: int,
        load_chart: _LoadChart | None = None,
    ) -> tuple[Readable, ...]:
        """Return what the reader may read of a chart now, given its patient's id and pid. A denial is logged.

        Concurrent requests share a check, but none uses a check that began before it arrived.
        `load_chart` supplies the consents with which an empty chart is told from a closed one: see `empty_access`.
        """
        name, pid = patient
        session = self._sessions.setdefault(_key(requester, custodian, pid), _Session(custodian, name))
        arrived = session.checks_begun
        async with session.lock.held():
            if session.last_check <= arrived or not session.records:
                session.checks_begun += 1
                held = len(session.records)
                await self._check(requester, session, pid, now_ms, load_chart)
                session.last_check = session.checks_begun
                if len(session.records) > held:
                    self._make_room()
            return session.records

    def _make_room(self) -> None:
        """End the oldest sessions while all together list too many records. Their readers ask the chain again."""
        sessions = [one for _, one in self._items()]
        excess = sum(len(one.records) for one in sessions) - _LISTED_MAX
        for session in sorted(sessions, key=lambda one: one.until_ms) if excess > 0 else ():
            if excess > 0 and not session.lock.locked():
                excess -= len(session.records)
                session.until_ms, session.records = 0, ()

    def merged(self, requester: Requester, custodian: CustodianClient, pid: bytes) -> Sequence[bytes]:
        """Return the identities that were merged with a patient when `records` last listed her chart."""
        session = self._sessions.get(_key(requester, custodian, pid))
        return () if session is None else session.merged

    def is_closed_by_merge(self, requester: Requester, custodian: CustodianClient, pid: bytes) -> bool:
        """Return whether a merge is why `records` found nothing. No other closed chart's list names duplicates."""
        session = self._sessions.get(_key(requester, custodian, pid))
        return session is not None and bool(session.merged) and not session.stamp.endswith(OPEN_MARK)

    def empty_access(self, requester: Requester, custodian: CustodianClient, pid: bytes) -> EmptyAccess | None:
        """Return the reader's access if `records` last found the chart open, but without a record to show."""
        session = self._sessions.get(_key(requester, custodian, pid))
        return None if session is None else session.empty

    async def registration_access(
        self, requester: Requester, custodian: CustodianClient, pid: bytes, now_ms: int, load_chart: _LoadChart
    ) -> bytes | None:
        """Return the id of an access to a patient's personal details, if `records` has just listed her chart."""
        if (session := self._sessions.get(_key(requester, custodian, pid))) is None:
            return None
        async with session.lock.held():
            if requester.purpose == "BTG":  # The glass opens all or nothing, and must not be broken a second time.
                access = session.records[0].ticket if session.records else session.empty
            else:
                held = session.registration if session.registration and now_ms < session.registration.until_ms else None
                access = session.registration = await self._open_empty(requester, held, load_chart)
        return None if access is None else access.access_id

    async def doubts(self, requester: Requester, custodian: CustodianClient, pid: bytes) -> DoubtsReply:
        """Return what the last list from `records` lacks, as far as the custodian's release can tell."""
        session = self._sessions.get(_key(requester, custodian, pid)) or _Session(custodian, "")
        if session.doubts is not None:
            return session.doubts
        async with session.lock.held():
            session.doubts = (
                session.doubts or await custodian.doubts(requester.keys, pid, requester.purpose) or DoubtsReply()
            )
            return session.doubts

    async def _check(
        self, requester: Requester, session: _Session, pid: bytes, now_ms: int, load_chart: _LoadChart | None
    ) -> None:
        """Keep the session's accesses if they are valid and cover exactly what is allowed, or else request new ones."""
        accesses = {one.ticket.access_id for one in session.records}
        is_valid = now_ms < session.until_ms and await self._still_allowed(requester, accesses)
        custodian, known = session.custodian, session.stamp if is_valid else b""
        listing = await listing_of(requester, custodian, pid, known)
        if (listed := listing.parts) is None:
            return
        allow_time_for(sum(len(one.records) for one in listed))
        parts = [*filter(None, (served_part(requester, one) for one in listed))]
        empty = None
        # A service of release 0.3.0 gives no stamp, and does not say why a list is empty.
        if is_valid and (listing.only_adds or not (listed or listing.stamp)):
            session.records = await self._with_new_records(requester, session, pid, parts)
        elif not (is_valid and _has_same_records(requester, parts, session.records)):
            session.records, session.until_ms = (), 0
            if not parts and listing.stamp and load_chart is not None:
                is_current = session.empty and now_ms < session.empty.until_ms and listing.stamp == session.stamp
                empty = await self._open_empty(requester, session.empty if is_current else None, load_chart)
            if empty is None:
                session.records = await self._request_access(requester, pid, custodian, parts, listing)
            session.until_ms = requester.not_after_ms if session.records else 0
        session.stamp, session.merged, session.empty = listing.stamp, (empty or listing).merged, empty
        # Only a request that declares its visits and authors gets past a restriction of some.
        is_restricted = listing.is_restricted_here or any(one.declared or needed(one.card, one.index) for one in listed)
        session.doubts = None if is_restricted or listing.merged or empty else DoubtsReply()

    async def _open_empty(
        self, requester: Requester, held: EmptyAccess | None, load_chart: _LoadChart
    ) -> EmptyAccess | None:
        """Keep or request an access to an ordinary record that any chart might have. Return None if it is closed.

        This depends only on the consents, so a chart whose records are all hidden looks like one that has none.
        """
        if (chart := await load_chart()) is None:
            return None
        rules = await chart.rules.with_policies(requester, chart.ordinary)
        if not rules.predict(requester, chart.ordinary):
            return None
        # Only now, because a consent that this access has used up empties the list whatever was filed since.
        if held is not None and await self._still_allowed(requester, {held.access_id}):
            return held
        decided = await self._decisions.decide(requester, rules.plan(requester, chart.ordinary), may_wait=False)
        merged = [other.pid for height, other in rules.held.merged if height != AFTER_EVERY_BLOCK]
        return EmptyAccess(chart.pid, decided.access_ids[0], requester.not_after_ms, merged) if decided.places else None

    async def _with_new_records(
        self, requester: Requester, session: _Session, pid: bytes, parts: Sequence[RequestableRecords]
    ) -> tuple[Readable, ...]:
        """Return the session's records and, under a further access, those of these that it lacks."""
        held = {one.record.ref for one in session.records}
        lacking = [*filter(None, (part.only(lambda one: one.ref not in held) for part in parts))]
        new = await self._request_access(requester, pid, session.custodian, lacking) if lacking else ()
        replaced = {(one.record.resource_type, one.record.resource_id) for one in new if one.record.resource_id}
        listed = {one.ref for part in parts for one in part.records}  # Another server's record can have the same id.
        kept = (
            one
            for one in session.records
            if one.record.ref in listed or (one.record.resource_type, one.record.resource_id) not in replaced
        )
        return (*kept, *new)

    async def _still_allowed(self, requester: Requester, accesses: Collection[bytes]) -> bool:
        """Return False if the node now denies one of these accesses. If it cannot tell, the validators will."""
        ledger = self._ledgers.of(requester.keys.signing)
        for access_id in accesses:
            with suppress(*FAULTS):
                if await ledger.recheck_access(access_id) not in (Code.OK, *NO_VERDICT):
                    return False
        return True

    async def versions(self, requester: Requester, one: Readable) -> tuple[Readable, ...]:
        """Return the versions of a record that the reader may read, newest first. Earlier ones need a new access."""
        if requester.purpose not in OLD_VERSION_PURPOSES:
            return (one,)
        pid = one.ticket.pid
        parts, newest_first = await one.custodian.versions(
            requester.keys, pid, requester.purpose, one.record.ref, requester.colleague
        )
        served = [*filter(None, (served_part(requester, part) for part in parts))]
        found = {found.record.ref: found for found in await self._request_access(requester, pid, one.custodian, served)}
        return tuple(found[ref] for ref in newest_first if ref in found)

    def stamps(self, requester: Requester, patient: str) -> dict[bytes, bytes]:
        """Return the stamps of a patient's last lists, by custodian. They tell whether records are lost."""
        # A warning about a closed chart would reveal that its custodian knows the patient.
        opened = (
            one for one in self._of_reader(requester) if one.records or one.empty or one.stamp.endswith(OPEN_MARK)
        )
        # Another member's duplicates are listed under the same patient, and a loss in any of them counts.
        by_loss = sorted(opened, key=lambda one: (one.stamp.startswith(LOSS_MARK), one.stamp.startswith(DOUBT_MARK)))
        return {one.custodian.organisation: one.stamp for one in by_loss if one.patient == patient}

    def patients_with(self, requester: Requester, resource_type: str, identifier: str) -> list[str]:
        """Return the patients whose charts have listed a record for this reader. This only says where to look."""
        name = (resource_type, identifier)
        return [
            session.patient
            for session in self._of_reader(requester)
            if any((one.record.resource_type, one.record.resource_id) == name for one in session.records)
        ]

    def last_listed(self, requester: Requester, patient: str) -> list[Readable]:
        """Return the records of a chart as `records` last returned them. This only says where to look."""
        return [one for session in self._of_reader(requester) if session.patient == patient for one in session.records]

    def open_patients(self, requester: Requester, now_ms: int) -> list[str]:
        """Return the patients whose charts the reader has last opened here, and can read without a new access."""
        return [session.patient for session in self._of_reader(requester) if now_ms < session.until_ms][:_RECENT_CHARTS]

    def _of_reader(self, requester: Requester) -> list[_Session]:
        mine = (one for key, one in self._items() if key[:2] == (requester.keys.account, requester.purpose))
        return sorted(mine, key=lambda session: -session.until_ms)

    @staticmethod
    async def listed(
        requester: Requester, custodian: CustodianClient, pid: bytes
    ) -> tuple[list[AllowedRecord], Sequence[bytes]]:
        """Return what `records` and `merged` would, without asking the chain, so that nothing is logged or opened."""
        listing = await listing_of(requester, custodian, pid, b"")
        parts = (served_part(requester, one) for one in listing.parts or ())
        return [_with_id(record) for part in parts if part is not None for record in part.records], listing.merged

    def _items(self) -> list[tuple[_Key, _Session]]:
        """Return all sessions, without counting them as used."""
        return [(key, Cache.__getitem__(self._sessions, key)) for key in self._sessions]

    async def _request_access(
        self,
        requester: Requester,
        pid: bytes,
        custodian: CustodianClient,
        parts: Sequence[RequestableRecords],
        listing: ChartListing | None = None,
    ) -> tuple[Readable, ...]:
        """Ask the chain for access to these records, and return the allowed ones. If there are none, log a denial."""
        requests, records = list[Request](), list[list[Readable]]()
        pieces = [piece for part in parts for piece in _within_one_scope(part)]
        has_own_keys = bool(pieces) and await _gets_own_keys(requester, custodian, pid)
        for part in pieces:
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
                access_id=gateway_access_id() if has_own_keys else None,
            )
            statement = statement_of(ticket, requester.reason)
            requests.append(Request(operation, frozenset({len(requests)}), should_allow=True, statement=statement))
            is_limited = _may_limit_classes(requester, part)
            records.append([Readable(_with_id(record), ticket, custodian, is_limited) for record in part.records])
        if not requests:
            requests.append(self._denial(requester, unknown_record(pid, custodian.organisation), listing))
        # A refusal needs no keys, so it can wait in the journal. Failing instead would reveal that the patient exists.
        decided = await self._decisions.decide(requester, requests, may_wait=not pieces)
        allowed = tuple(record for place in sorted(decided.places) for record in records[place])
        # A consent or a policy may count the accesses. A warning about a denied sensitive part would reveal it.
        denied = (one.record for place, some in enumerate(records) if place not in decided.places for one in some)
        if len(pieces) > max(len(parts), len(decided.places)) or any(not one.labels for one in denied):
            return tuple(replace(one, is_partial=True) for one in allowed)
        return allowed

    def _denial(self, requester: Requester, index: ChartIndex, listing: ChartListing | None) -> Request:
        """Return the request that logs a refusal, in the way that the custodian's empty list advises."""
        card = None if listing is None else listing.refusing_card
        operation, ticket = ask_for(
            requester.keys,
            self._chain,
            index,
            requester.purpose,
            requester.not_after_ms,
            card=card,
            reason=requester.reason,
        )
        cause = None if listing is None else listing.stamp
        if listing is not None and listing.is_restricted_here and card is None:
            return Request(without_basis(operation), frozenset(), should_allow=False, cause=cause)
        return Request(operation, frozenset(), False, statement_of(ticket, requester.reason), cause=cause)

    async def open(self, requester: Requester, wanted: Sequence[Readable]) -> list[OpenedRecord]:
        """Decrypt records, verify them against their commitments, and return them in order.

        Raise Rejected, Unavailable, or DAMAGED_RECORD if one is lost or altered. A rejection ends the session, so the
        reader's next request asks the chain again.
        """
        found = dict[RecordRef, OpenedRecord]()
        for access, refs in _by_access(wanted):
            try:
                found |= await self._release(requester, access, refs)
            except Rejected as error:
                raise (RequestError(DAMAGED_RECORD) if is_damage(error) else self._refused(access, error)) from error
        return [found[one.record.ref] for one in wanted]

    async def open_intact(
        self, requester: Requester, patient: str, wanted: Sequence[Readable], now_ms: int
    ) -> IntactRecords:
        """Do what `open` does, but leave out the records that are lost or altered, or whose correction is lost.

        Raise Rejected(E_SUPERSEDED) if a record has only been corrected or erased since it was listed.
        """
        found = IntactRecords()
        for access, refs in _by_access(wanted):
            try:
                some = await self._release_intact(requester, access, refs)
            except Rejected as error:
                raise self._refused(access, error) from error
            found.opened |= some.opened
            found.damaged |= some.damaged
            if lacking := {*refs} - some.opened.keys():
                listed = await self.records(requester, access.custodian, (patient, access.ticket.pid), now_ms)
                if not lacking <= {one.record.ref for one in listed}:
                    raise Rejected(Code.E_SUPERSEDED, "the chart has changed since it was listed")
        return found

    async def _release_intact(self, requester: Requester, access: Readable, refs: Sequence[RecordRef]) -> IntactRecords:
        damaged = set[RecordRef]()
        while refs:
            try:
                return IntactRecords(await self._release(requester, access, refs), damaged)
            except RecordMismatch as mismatch:
                unserved: dict[RecordRef, Rejected] = {mismatch.ref: mismatch}
            except Rejected as error:
                if not _is_about_a_record(error):
                    raise
                unserved = await _unserved(self._source(requester, access), access.ticket, refs)
                if not unserved:  # The validators know of a correction that the custodian's node has yet to see.
                    raise
            damaged.update(ref for ref, why in unserved.items() if is_damage(why))
            refs = [ref for ref in refs if ref not in unserved]
        return IntactRecords({}, damaged)

    async def _release(
        self, requester: Requester, access: Readable, refs: Sequence[RecordRef]
    ) -> dict[RecordRef, OpenedRecord]:
        try:
            opened = await self._batches.read(access.ticket.access_id, refs, partial(self._read, requester, access))
        except Rejected as error:
            # A record is cached before it is verified, and must not outlast a repair.
            for ref in refs if _is_about_a_record(error) else ():
                self._cache.pop(ref, None)
            raise
        return {one.ref: one for one in opened}

    async def _read(self, requester: Requester, access: Readable, refs: Sequence[RecordRef]) -> Sequence[OpenedRecord]:
        if needs_no_keys(access.ticket.access_id):
            with suppress(P2PLedgerError):  # The usual way meets the same refusal, or finds a replica.
                return await _read_with_own_keys(requester, access, refs)
        ledger, source = self._ledgers.of(requester.keys.signing), self._source(requester, access)
        return (await read_records(ledger, source, access.ticket, refs, choice=self._holders)).records

    def _source(self, requester: Requester, access: Readable) -> CachedSource:
        custodian, signing = access.custodian, requester.keys.signing
        return CachedSource(VaultSource(custodian.address, signing, self._chain, custodian.links), self._cache)

    def _refused(self, access: Readable, error: Rejected) -> Exception:
        """End the sessions of a rejected access, and return the error to raise."""
        self._end_sessions(access.ticket.access_id)
        if error.code is Code.E_NOT_FOUND:  # A node that has yet to see the access has not said that she refuses.
            return RequestError(NO_SERVICE)
        return Rejected(error.code, error.detail)

    def _end_sessions(self, access_id: bytes) -> None:
        for _, session in self._items():
            if any(one.ticket.access_id == access_id for one in session.records):
                session.until_ms, session.records = 0, ()


def _by_access(wanted: Sequence[Readable]) -> list[tuple[Readable, list[RecordRef]]]:
    """Return one record of each access, and the places of all that are wanted under that access."""
    accesses = {one.ticket.access_id: one for one in wanted}
    return [(one, [x.record.ref for x in wanted if x.ticket.access_id == key]) for key, one in accesses.items()]


def _is_about_a_record(error: Rejected) -> bool:
    """Return whether a rejection is due to the state of one record, so that the access still opens the others."""
    return is_damage(error) or error.code is Code.E_SUPERSEDED


async def _unserved(source: Source, ticket: Ticket, refs: Sequence[RecordRef]) -> dict[RecordRef, Rejected]:
    """Find the records that a vault cannot serve, and why, by halving the request: a rejection does not name them.

    No key is released for this. Raise what the source does for any other reason.
    """
    try:
        for start in range(0, len(refs), RELEASE_RECORDS_MAX):
            await source.fetch(ticket.access_id, ticket.salt, ticket.scope, refs[start : start + RELEASE_RECORDS_MAX])
    except Rejected as error:
        if not _is_about_a_record(error):
            raise
        if len(refs) == 1:
            return {refs[0]: error}
    else:
        return {}
    half = len(refs) // 2
    return await _unserved(source, ticket, refs[:half]) | await _unserved(source, ticket, refs[half:])


def _has_same_records(requester: Requester, parts: Sequence[RequestableRecords], held: Sequence[Readable]) -> bool:
    limits = [(part, _may_limit_classes(requester, part)) for part in parts]
    listed = {(one.ref, is_limited) for part, is_limited in limits for one in part.records}
    return listed == {(one.record.ref, one.may_limit_classes) for one in held}


async def _gets_own_keys(requester: Requester, custodian: CustodianClient, pid: bytes) -> bool:
    """Return whether the reader is one of the custodian's staff, and its vault service will send the keys."""
    with suppress(Rejected, Unavailable, PeerFault):
        is_staff = requester.keys.organisation == custodian.organisation and requester.keys.did != pid
        return is_staff and await custodian.gives_keys()
    return False


async def _read_with_own_keys(requester: Requester, access: Readable, refs: Sequence[RecordRef]) -> list[OpenedRecord]:
    """Open records with the keys from our own vault service."""
    ticket, opened = access.ticket, list[OpenedRecord]()
    while rest := tuple(refs[len(opened) : len(opened) + RELEASE_RECORDS_MAX]):
        question = FetchWithKeys(ticket.access_id, ticket.salt, ticket.scope, rest)
        reply = await access.custodian.with_keys(requester.keys, question)
        opened += await trio.to_thread.run_sync(open_reply, ticket, rest, reply)
    return opened


def _within_one_scope(part: RequestableRecords) -> list[RequestableRecords]:
    """Split records that are too many for one access. Rare types, such as allergies, and new records come first."""
    records = part.records
    if len(records) <= _SCOPE_MAX:
        return [part]
    counts = Counter(one.resource_type for one in records)
    places = sorted(range(len(records)), key=lambda at: (counts[records[at].resource_type], -records[at].month))
    return [part.at(sorted(places[start : start + _SCOPE_MAX])) for start in range(0, len(places), _SCOPE_MAX)]


def _key(requester: Requester, custodian: CustodianClient, pid: bytes) -> _Key:
    return requester.keys.account, requester.purpose, custodian.organisation, pid, requester.colleague


async def listing_of(requester: Requester, custodian: CustodianClient, pid: bytes, stamp: bytes) -> ChartListing:
    """Ask a custodian what the reader would be allowed, unless the list with this stamp holds.

    Raise CannotCosign, or NO_LEDGER while the chain lacks the reader's new role, since the list would be for the old.
    """
    if requester.is_waiting:
        raise RequestError(NO_LEDGER)
    try:
        return await custodian.changed(requester.keys, pid, requester.purpose, stamp, requester.colleague)
    except Rejected as error:
        if requester.colleague is not None and error.code is Code.E_FORMAT:
            raise CannotCosign from error
        raise


def version_id(ref: RecordRef) -> str:
    """Return a record's FHIR versionId, which reveals nothing about other versions, not even their number."""
    return record_handle(ref.batch_id, ref.index).hex()


def _with_id(record: AllowedRecord) -> AllowedRecord:
    """Give an id to a record that was stored without one, so that it can be read and told from others."""
    if record.resource_id is not None or record.resource_type == "Binary":
        return record
    return replace(record, resource_id=substitute_id(record.resource_type, record.ref))


def substitute_id(resource_type: str, ref: RecordRef) -> str:
    """Return the id under which a record is served that was stored without one."""
    return f"{'file' if resource_type == 'DocumentReference' else 'record'}-{version_id(ref)}"


def _may_limit_classes(requester: Requester, part: RequestableRecords) -> bool:
    """Return whether a consent may be limited by class. If the custodian has not said, the request's form tells."""
    if requester.purpose == "BTG":
        return False
    return _declares_classes(part) if part.limits_classes is None else part.limits_classes


def _declares_classes(part: RequestableRecords) -> bool:
    return part.declared or "classes" in needed(part.card, part.index)


def served_part(requester: Requester, part: RequestableRecords) -> RequestableRecords | None:
    """Return the records that the gateway serves to this reader, out of those that the chain would allow.

    The custodian applies the related classes. If it says that it has not, as a failover replica and a service of
    release 0.4.0 do, the types that have any are withheld with a warning.
    """
    withheld = RELATED_CLASSES if _may_limit_classes(requester, part) and _declares_classes(part) else {}
    allows = requester.role_limits.allows
    return part.only(lambda one: one.resource_type not in withheld and allows(one.resource_type, one.month))
