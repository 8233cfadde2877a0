"""Know which record ids occur in more than one chart of a vault, so that no gateway has to guess which one is meant.

The index is built from the manifests, whoever has stored them, and a lookup first adds those that have arrived since.
It never forgets an id, because links to an erased record outlive it. docs/reference/formats.md has format 1.
"""

import json
import threading
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import structlog
import trio

from p2pledger.custodian.service.chart_lists import ChartLists
from p2pledger.custodian.service.database import Rows, Tables
from p2pledger.fhir.directory_types import CORE_DIRECTORY
from p2pledger.fhir.identity import is_globally_unique, is_server
from p2pledger.health.records.commitments import FHIR_JSON
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code, P2PLedgerError, Rejected, StoreError, Unavailable
from p2pledger.primitives.ids import AccountKey
from p2pledger.records.batch_feed import BatchFeed
from p2pledger.records.manifest import Manifest, ManifestEntry
from p2pledger.records.vault import Vault
from p2pledger.vault.custodian_wire import FindSharedIds, ListChanged, SharedIdsReply

USES, INDEXED, PROGRESS = "id uses", "id index batches", "id index"
PATIENCE_S = 2.0
"""How long a lookup works on the batches that are not indexed, before it answers that it cannot tell yet."""
_FORMAT = 1
_FOLLOW_EVERY_S = 10.0
_BATCHES_AT_ONCE, _KNOWN_AT_ONCE = 32, 5_000
_MARK_BYTES = 8
_VARIOUS = bytes(_MARK_BYTES)
_NOT_STORED = (Code.E_NOT_FOUND, Code.E_UNAVAILABLE)
"""A batch that is only announced, or whose key a failover replica lacks, is in no chart yet."""
_log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class _Use:
    """What all records with one id have in common. Each field is a hash, or `_VARIOUS`."""

    chart: bytes
    server: bytes = _VARIOUS
    content: bytes = _VARIOUS
    """This and `server` are noted only for directory records, of which many charts have a copy."""

    @staticmethod
    def load(row: bytes) -> "_Use":
        return _Use(*(row[start : start + _MARK_BYTES] for start in range(0, len(row), _MARK_BYTES)))

    def joined(self, other: "_Use") -> "_Use":
        pairs = (self.chart, other.chart), (self.server, other.server), (self.content, other.content)
        return _Use(*(ours if ours == theirs else _VARIOUS for ours, theirs in pairs))

    @property
    def are_copies(self) -> bool:
        return self.server != _VARIOUS or self.content != _VARIOUS


class RecordIds:
    """The handler for `FindSharedIds` on one vault. Any number of services can share its tables."""

    def __init__(self, tables: Tables, vault: Vault, lists: ChartLists) -> None:
        self._tables, self._vault, self._lists = tables, vault, lists
        self._feed, self._indexed = vault.index.feed(), 0
        self._indexing = threading.Lock()

    async def answer(self, reader: AccountKey, request: FindSharedIds, *, is_partner: bool) -> SharedIdsReply:
        """Say which ids another chart uses. A failure is part of the reply, since all other requests may still work."""
        try:
            if self._tables.is_down:
                return SharedIdsReply(None)
            listed = await self._visible(reader, request) if is_partner else set(request.listed)
            uses = await trio.to_thread.run_sync(self._uses, [*request.listed, *request.unlisted])
        except (Unavailable, StoreError, Rejected):  # `follow_always` logs the reason.
            return SharedIdsReply(None)
        pid = request.question.pid
        own = {x for x in listed & uses.keys() if uses[x].are_copies or uses[x].chart == _mark(x, pid)}
        return SharedIdsReply(tuple(sorted(uses.keys() - own)))

    async def follow_always(self) -> None:
        """Build the index and keep it up to date, so that lookups find little to do. Runs until cancelled."""
        failure, report_at_s = "", trio.current_time()
        while True:
            try:
                while not await trio.to_thread.run_sync(self._catch_up):
                    if trio.current_time() >= report_at_s:
                        report_at_s = trio.current_time() + _FOLLOW_EVERY_S
                        _log.info("record_ids_indexing", done=self._indexed)
                failure = ""
            except P2PLedgerError as error:
                if failure != type(error).__name__:
                    _log.warning("record_ids_not_indexed", reason=str(error))
                failure = type(error).__name__
            await trio.sleep(_FOLLOW_EVERY_S)

    async def _visible(self, reader: AccountKey, request: FindSharedIds) -> set[str]:
        """Return the `listed` ids that the reader may see, or a partner could find out whose a hidden record is."""
        if not request.listed:
            return set()
        allowed = (await self._lists.changed(reader, ListChanged(request.question, b""), request.colleague)).allowed
        records = [one for part in (allowed.parts if allowed else ()) for one in part.records]
        names = {f"{one.resource_type}/{one.resource_id}" for one in records}
        names |= {f"Binary/{one.resource_id}" for one in records if one.resource_type == "DocumentReference"}
        return names.intersection(request.listed)

    def _uses(self, names: Sequence[str]) -> dict[str, _Use]:
        if not self._catch_up():
            raise Unavailable("the ids of the vault's records are still being indexed")
        keys = {_key(name): name for name in names}
        return {keys[key]: _Use.load(row) for key, row in self._tables.get_many(USES, keys).items()}

    def _catch_up(self) -> bool:
        """Index new batches for up to PATIENCE_S, and return whether none is left. Raises StoreError or Rejected."""
        deadline_s, before = time.monotonic() + PATIENCE_S, self._indexed
        with self._tables.reading() as rows:
            if _indexed_count(rows) < before:  # The database was restored from a backup.
                self._feed, self._indexed = self._vault.index.feed(), 0
        feed = self._feed
        if not (unread := feed.unread()):
            return True
        if not self._indexing.acquire(timeout=PATIENCE_S):
            return False
        try:
            return self._index(feed, unread, deadline_s)
        finally:
            self._indexing.release()

    def _index(self, feed: BatchFeed, unread: Sequence[bytes], deadline_s: float) -> bool:
        """Add the batches that the rows lack, at least some even after the deadline. Return whether none is left."""
        for some in _portions(unread, _KNOWN_AT_ONCE):
            with self._tables.reading() as rows:
                known = rows.get_many(INDEXED, some)
                self._indexed = max(self._indexed, _indexed_count(rows))
            for batch_id in known:
                feed.mark_read(batch_id)
            new = [one for one in some if one not in known]
            for batches in _portions(new, _BATCHES_AT_ONCE):
                added = self._add([*self._manifests(batches)])
                for batch_id in added:
                    feed.mark_read(batch_id)
                if added and (batches[-1], some[-1]) != (new[-1], unread[-1]) and time.monotonic() > deadline_s:
                    return False
        return True

    def _manifests(self, batches: Sequence[bytes]) -> Iterator[Manifest]:
        for batch_id in batches:
            try:
                yield self._vault.manifest(batch_id)
            except Rejected as error:
                if error.code not in _NOT_STORED:
                    raise Rejected(error.code, f"{error.detail}: run 'p2pledger vault repair'") from error

    def _add(self, manifests: Sequence[Manifest]) -> list[bytes]:
        """Enter the ids of these batches in one transaction, and return the batches' ids."""
        batches, uses = [one.batch_id for one in manifests], dict[bytes, _Use]()
        if not batches:
            return []
        for name, use in (pair for one in manifests for pair in self._uses_in(one)):
            uses[_key(name)] = use.joined(uses.get(_key(name), use))
        with self._tables.transaction() as rows:
            count = _indexed_count(rows) + len(batches)
            uses |= {key: uses[key].joined(_Use.load(row)) for key, row in rows.get_many(USES, uses).items()}
            rows.put(USES, {key: one.chart + one.server + one.content for key, one in uses.items()})
            rows.put(INDEXED, dict.fromkeys(batches, b""))
            rows.put(PROGRESS, {b"": bytes([_FORMAT]) + count.to_bytes(8)})
        self._indexed = count
        return batches

    def _uses_in(self, manifest: Manifest) -> Iterator[tuple[str, _Use]]:
        sources = manifest.sources
        for entry in manifest.entries:
            if entry.fhir_id is None or is_globally_unique(entry.fhir_id):
                continue
            name, source = f"{entry.resource_type}/{entry.fhir_id}", sources.get(entry.index, "")
            if entry.resource_type in CORE_DIRECTORY:
                server = _mark(name, source.encode()) if is_server(source) else _VARIOUS
                yield name, _Use(_mark(name, manifest.pid), server, self._content(name, manifest, entry))
                continue
            yield name, _Use(_mark(name, manifest.pid))
            if entry.resource_type == "DocumentReference" and entry.media_type != FHIR_JSON:
                file = f"Binary/{entry.fhir_id}"  # A file that was stored by itself is served under both types.
                yield file, _Use(_mark(file, manifest.pid))

    def _content(self, name: str, manifest: Manifest, entry: ManifestEntry) -> bytes:
        """Return the hash of a record without its `meta`. One that cannot be decrypted is a copy of no other."""
        try:
            resource = json.loads(self._vault.open_entry(manifest, entry), parse_float=str)
        except Rejected:
            return _VARIOUS
        return _mark(name, json.dumps({**resource, "meta": None}, sort_keys=True).encode())


def _indexed_count(rows: Rows) -> int:
    """Return how many batches have been entered. Raises StoreError."""
    row = rows.get(PROGRESS, b"") or bytes([_FORMAT])
    if row[0] != _FORMAT:
        raise StoreError(
            f"the index of record ids has format {row[0]}, and this release reads format {_FORMAT}; "
            "use the release that wrote it"
        )
    return int.from_bytes(row[1:])


def _portions(batches: Sequence[bytes], size: int) -> Iterator[Sequence[bytes]]:
    return (batches[start : start + size] for start in range(0, len(batches), size))


def _key(name: str) -> bytes:
    return sha256(name.encode())[:16]


def _mark(name: str, value: bytes) -> bytes:
    """Hash a value with the record's name, so that the rows of one patient or server cannot be grouped."""
    return sha256(encode((name, value)))[:_MARK_BYTES]
