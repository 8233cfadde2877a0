"""Know which record ids occur in more than one chart of a vault, so that no gateway has to guess which one is meant.

The index (`records/id_rows.py`) is built from the manifests, whoever has stored them, and a lookup first adds those
that have arrived since.
"""

import json
import threading
import time
from collections.abc import Collection, Iterator, Sequence
from typing import TypeVar

import structlog
import trio

from p2pledger.custodian.reads.chart_lists import ChartLists
from p2pledger.custodian.service.database import Tables
from p2pledger.health.fhir.identity import is_globally_unique, is_server
from p2pledger.primitives.errors import Code, Rejected, StoreError, Unavailable
from p2pledger.primitives.ids import AccountKey
from p2pledger.records.batch_feed import BatchFeed
from p2pledger.records.id_rows import VARIOUS, IdRows, IdUse, indexed_names, is_directory, mark
from p2pledger.records.manifest import Manifest, ManifestEntry
from p2pledger.records.vault import Vault
from p2pledger.records.wire.custodian_wire import FindSharedIds, ListChanged, SharedIdsReply
from p2pledger.service.jobs import repeat

T = TypeVar("T")
PATIENCE_S = 2.0
"""How long a lookup works on the batches that are not indexed, before it answers that it cannot tell yet."""
_FOLLOW_EVERY_S = 10.0
_BATCHES_AT_ONCE, _KNOWN_AT_ONCE = 256, 5_000
_IDS_AT_ONCE = 1_000
"""The rows per transaction, which keeps all other writers waiting."""
_log = structlog.get_logger()


class RecordIds:
    """The handler for `FindSharedIds` on one vault. Any number of services can share its tables."""

    def __init__(self, tables: Tables, vault: Vault, lists: ChartLists) -> None:
        self._tables, self._vault, self._lists = tables, vault, lists
        self._feed, self._indexed = vault.index.feed(), 0
        self._indexing = threading.Lock()
        self._is_building = False
        """Whether `follow_always` has a backlog. Lookups that waited for it would use up the gateways' connections."""

    async def answer(self, reader: AccountKey, request: FindSharedIds, *, is_partner: bool) -> SharedIdsReply:
        """Say which ids another chart uses. A failure is part of the reply, since all other requests may still work."""
        if self._tables.is_down or self._is_building:
            return SharedIdsReply(None)
        # A visit's UUID is indexed only for `outside_of`. A partner must not learn that a hidden visit has it.
        names = [one for one in (*request.listed, *request.unlisted) if not is_globally_unique(one)]
        try:
            held = await self._visible(reader, request) if is_partner else _with_documents(request.listed)
            uses = await trio.to_thread.run_sync(self._uses, names)
        except Unavailable, StoreError, Rejected:  # `follow_always` logs the reason.
            return SharedIdsReply(None)
        marks, listed = {mark(name, request.question.pid) for name in held}, uses.keys() & request.listed
        own = {x for x in listed if uses[x].chart in marks or (x in held and uses[x].are_copies)}
        return SharedIdsReply(tuple(sorted(uses.keys() - own)))

    def outside_of(self, charts: Collection[bytes], kind: str, ids: Collection[str]) -> set[str]:
        """Return the ids that just one chart has, and none of these. Raises Unavailable, StoreError or Rejected."""
        if self._is_building:
            raise Unavailable("the ids of the vault's records are still being indexed")
        uses = self._uses([f"{kind}/{one}" for one in ids])
        others = (x for x, use in uses.items() if use.chart not in (VARIOUS, *(mark(x, pid) for pid in charts)))
        return {one.removeprefix(f"{kind}/") for one in others}

    async def follow_always(self) -> None:
        """Build the index and keep it up to date, so that lookups find little to do. Runs until cancelled."""
        self._is_building = True  # The first round compares all batches with the rows.
        await repeat(
            "record ids", _FOLLOW_EVERY_S, self._build, lambda why: _log.warning("record_ids_not_indexed", reason=why)
        )

    async def _build(self) -> None:
        report_at_s = trio.current_time()
        try:
            while not await trio.to_thread.run_sync(self._catch_up):
                self._is_building = True
                if trio.current_time() >= report_at_s:
                    report_at_s = trio.current_time() + _FOLLOW_EVERY_S
                    _log.info("record_ids_indexing", done=self._indexed)
        finally:
            self._is_building = False

    async def _visible(self, reader: AccountKey, request: FindSharedIds) -> set[str]:
        """Return the ids asked about that the reader may see, or a partner could find out whose a hidden record is."""
        if not request.listed:
            return set()
        allowed = (await self._lists.changed(reader, ListChanged(request.question, b""), request.colleague)).allowed
        records = (one for part in (allowed.parts if allowed else ()) for one in part.records)
        return {f"{one.resource_type}/{one.resource_id}" for one in records} & _with_documents(request.listed)

    def _uses(self, names: Sequence[str]) -> dict[str, IdUse]:
        if not self._catch_up():
            raise Unavailable("the ids of the vault's records are still being indexed")
        with self._tables.reading() as rows:
            return IdRows(rows).uses(names)

    def _catch_up(self) -> bool:
        """Index new batches for up to PATIENCE_S, and return whether none is left. Raises StoreError or Rejected."""
        deadline_s, before = time.monotonic() + PATIENCE_S, self._indexed
        with self._tables.reading() as rows:
            if IdRows(rows).indexed_count() < before:  # The database was restored from a backup.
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
        has_added = False
        for manifests in self._groups(self._unindexed(feed, unread), deadline_s):
            if has_added and time.monotonic() > deadline_s:
                return False
            self._add(manifests)
            has_added = True
            for one in manifests:
                feed.mark_read(one.batch_id)
        return True

    def _unindexed(self, feed: BatchFeed, unread: Sequence[bytes]) -> Iterator[Manifest]:
        for some in _portions(unread, _KNOWN_AT_ONCE):
            with self._tables.reading() as rows:
                known = IdRows(rows).indexed(some)
                self._indexed = max(self._indexed, IdRows(rows).indexed_count())
            for batch_id in some:
                if batch_id in known:
                    feed.mark_read(batch_id)
                    continue
                try:
                    yield self._vault.manifest(batch_id)
                except Rejected as error:
                    if error.code is not Code.E_NOT_FOUND:  # A batch that is only announced is in no chart yet.
                        raise Rejected(error.code, f"{error.detail}: run 'p2pledger vault repair'") from error

    @staticmethod
    def _groups(manifests: Iterator[Manifest], deadline_s: float) -> Iterator[list[Manifest]]:
        """Group small batches, so that they share a transaction."""
        group, size = list[Manifest](), 0
        for manifest in manifests:
            group.append(manifest)
            size += len(manifest.entries)
            if size >= _IDS_AT_ONCE or len(group) >= _BATCHES_AT_ONCE or time.monotonic() > deadline_s:
                yield group
                group, size = [], 0
        if group:
            yield group

    def _add(self, manifests: Sequence[Manifest]) -> None:
        """Enter the ids of these batches, and then the batches. After a crash in between, the ids are entered again."""
        uses = dict[str, IdUse]()
        for name, use in (pair for one in manifests for pair in self._uses_in(one)):
            uses[name] = use.joined(uses.get(name, use))
        for names in _portions([*uses], _IDS_AT_ONCE):
            with self._tables.transaction() as rows:
                IdRows(rows).add({name: uses[name] for name in names})
        with self._tables.transaction() as rows:
            count = IdRows(rows).note_indexed([one.batch_id for one in manifests])
        self._indexed = count

    def _uses_in(self, manifest: Manifest) -> Iterator[tuple[str, IdUse]]:
        sources = manifest.sources
        for entry in manifest.entries:
            if not (names := indexed_names(entry)):
                continue
            name, source = names[0], sources.get(entry.index, "")
            use = IdUse(mark(name, manifest.pid))
            if is_directory(entry):
                server = mark(name, source.encode()) if is_server(source) else VARIOUS
                use = IdUse(use.chart, server, self._content(name, manifest, entry))
            yield from ((one, use) for one in names)

    def _content(self, name: str, manifest: Manifest, entry: ManifestEntry) -> bytes:
        """Return the hash of a record without its `meta`. One that cannot be decrypted is a copy of no other."""
        try:
            resource = json.loads(self._vault.open_entry(manifest, entry), parse_float=str)
        except Rejected:
            return VARIOUS
        return mark(name, json.dumps({**resource, "meta": None}, sort_keys=True).encode())


def _with_documents(names: Sequence[str]) -> set[str]:
    """Add the document to the name of each file, because a file that was stored by itself is listed as one."""
    return {*names, *(name.replace("Binary/", "DocumentReference/", 1) for name in names)}


def _portions(items: Sequence[T], size: int) -> Iterator[Sequence[T]]:
    return (items[start : start + size] for start in range(0, len(items), size))
