"""List the records of a chart that the chain would allow a reader now, and that the vault can actually serve."""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cache, partial
from typing import NamedTuple, TypeAlias

import trio
from cachetools import LRUCache
from msgspec import structs

from p2pledger.client.concurrency import gather
from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.consents.cards import Cards
from p2pledger.custodian.reads.access_preview import NOT_AFTER_MS, AccessPreview
from p2pledger.custodian.reads.chart_pages import classes_in, page_of
from p2pledger.custodian.reads.chart_priorities import PRIORITY_CLASSES, ChartPriorities, of_rare_types, origins_of
from p2pledger.custodian.reads.chart_wholes import ChartWholes
from p2pledger.custodian.reads.coverage import CoverageQuery
from p2pledger.custodian.reads.list_progress import ListProgress
from p2pledger.custodian.reads.lost_records import (
    CONCURRENT_LOOKUPS,
    LostBatch,
    LostRecords,
    committed,
    erased_of,
    unerased,
)
from p2pledger.custodian.reads.reader_judge import ReaderJudge
from p2pledger.custodian.reads.record_safeguards import RecordSafeguards
from p2pledger.health import state_keys
from p2pledger.health.consent import proxies
from p2pledger.health.consent.contracts import AccessRequest, Consent
from p2pledger.health.consent.evaluator import presented_actor, serves
from p2pledger.health.consent.older_form import AFTER_EVERY_BLOCK, with_exclusions
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.fhir.origins import UNKNOWN
from p2pledger.health.records.commitments import RecordRef
from p2pledger.health.records.erasure import ErasedOf
from p2pledger.health.records.versions import OLD_VERSION_PURPOSES
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import AccountKey, Bytes16
from p2pledger.records.chart_index import ChartIndex
from p2pledger.records.essentials import essentials_id
from p2pledger.records.manifest import Manifest, ManifestEntry, encounter_name
from p2pledger.records.request_search import RecordGroup, RequestTerms, RequestVariant, unsigned_request
from p2pledger.records.staff_access import unknown_record
from p2pledger.records.vault import Vault
from p2pledger.records.version_history import Lineage, last_versions
from p2pledger.records.wire.custodian_wire import (
    DOUBT_MARK,
    LOSS_MARK,
    OPEN_MARK,
    AllowedPart,
    AllowedRecord,
    AllowedReply,
    ChangedReply,
    DoubtsReply,
    ListAllowed,
    ListChanged,
    ListDoubts,
    ListVersions,
    PageReply,
    SummaryPageReply,
    VersionsReply,
)
from p2pledger.records.wire.summary_wire import ALERT, LATEST, Coverage, ListPage, ListSummaryPage, PrioritiesReply
from p2pledger.wallet.consents import ConsentCard
from p2pledger.wallet.keyring import Custodian

LISTS_MAX = 4
"""How many charts are listed concurrently. Other requests wait."""
COMMITTED_MAX = 100_000
"""The size of the cache of ids of record batches that are known to be on the chain."""
_LISTED_MAX = 400_000
_Listing: TypeAlias = ListAllowed | ListPage | ListVersions | ListDoubts
_HALF = 16
"""The length of each of the two hashes in a stamp."""


class ListedKind(NamedTuple):
    """A listed record's type, and what its leaf says, which an access to it must not contradict."""

    resource_type: str
    compartments: tuple[bytes, ...]
    labels: tuple[bytes, ...]
    month: int
    class_handle: bytes
    authors: tuple[bytes, ...]
    encounter: bytes | None


class ChartLists:
    """The handler for `ListAllowed`, `ListChanged`, `ListPage`, `ListPriorities` and `ListVersions` on one vault.

    A `colleague` is somebody who will sign the reader's access too (`ListCosigned`).
    """

    def __init__(
        self,
        ledger: Callable[[], LedgerClient],
        vault: Vault,
        cards: Cards,
        custodian: Custodian | None = None,
        lost: LostRecords | None = None,
        unreadable: Callable[[Collection[bytes]], Sequence[bytes]] = lambda _: (),
    ) -> None:
        """A failover replica has neither `custodian` nor `lost`. It knows which batches are `unreadable`."""
        self._lost, self._unreadable = lost, unreadable
        self._ledger, self._vault, self._cards, self._custodian = ledger, vault, cards, custodian
        self._listing = trio.Semaphore(LISTS_MAX)
        self.progress = ListProgress()
        self.wholes = ChartWholes(vault, can_decrypt=custodian is not None, lost=lost)
        self._priorities = ChartPriorities(vault)
        self._committed = LRUCache[bytes, bool](COMMITTED_MAX)
        """Batches that the chain is known to have."""
        self._batches = LRUCache[bytes, frozenset[bytes]](COMMITTED_MAX, lambda ids: min(len(ids) + 1, COMMITTED_MAX))
        """The batches known to be in each chart, so that computing a stamp need not decrypt their manifests."""
        self._listed = LRUCache[object, tuple[bytes, dict[RecordRef, ListedKind]]](
            _LISTED_MAX, lambda one: min(len(one[1]) + 1, _LISTED_MAX)
        )
        """The lists that readers have last been given, each with its stamp."""

    async def allowed(self, reader: AccountKey, request: ListAllowed) -> AllowedReply:
        """Return the records that the reader would be allowed. Raises Unavailable or StoreError."""
        return await self._allowed(await self._judge(reader, request.pid), request, set())

    async def changed(
        self, reader: AccountKey, request: ListChanged, colleague: AccountKey | None = None
    ) -> ChangedReply:
        """Return the same records, unless the reader's list still holds. Raises Unavailable or StoreError."""
        with self.progress.listing(reader, request.question.pid):
            judge = await self._judge(reader, request.question.pid, colleague)
            try:
                return await self._changed(judge, reader, request, colleague)
            except Rejected as error:
                if error.code is not Code.E_COMMIT_MISMATCH or not await self._is_closed(judge, request.question):
                    raise
                # To report an altered manifest would reveal that a closed chart exists.
                empty = ChangedReply(AllowedReply(()), sha256(error.detail.encode())[:_HALF])
                return await self._with_refusal(empty, judge, request.question)

    async def _changed(
        self, judge: ReaderJudge, reader: AccountKey, request: ListChanged, colleague: AccountKey | None
    ) -> ChangedReply:
        stamp = await self._stamp(judge)  # First, so that a later change is noticed next time.
        if stamp == request.stamp:
            return ChangedReply(None, stamp)
        codes, terms = set[int](), stamp[:_HALF]
        allowed, held = await self._allowed(judge, request.question, codes), judge.held
        if self._lost is not None and not stamp.startswith(LOSS_MARK) and await self._lost_batches([held.pid]):
            # The listing has revealed a loss. The stamp must carry it, so that the reader is warned.
            return await self._changed(judge, reader, request, colleague)
        consents = with_exclusions(held)
        is_limited = Code.E_POLICY in codes
        only_adds = request.stamp[:_HALF] == terms and (is_limited or any(map(_is_used_up, consents)))
        purpose = request.question.purpose
        is_lasting = bool(allowed.parts) and not is_limited and purpose not in proxies.READING
        if is_lasting:
            self._listed[reader, colleague, request.question] = stamp, _by_ref(allowed)
        leaves_related_types = self._custodian is None and _limits_classes(consents, purpose)
        if leaves_related_types:  # Then the gateway warns of what we withhold in doubt.
            classes = (await RecordSafeguards.of(judge, purpose, None, self._vault, self.wholes)).classes
            leaves_related_types = classes is not None and bool(classes.unidentified)
        reply = ChangedReply(allowed, stamp if is_lasting else terms, leaves_related_types, None, only_adds)
        is_explained = bool(allowed.parts or (held.merged and judge.is_closed_by_merge(purpose)))
        # After a change of number, all of a patient's records are her duplicate's.
        is_open_but_empty = bool(held.merged) and not is_explained and await self._is_open(judge, request.question)
        if is_explained or is_open_but_empty:
            merged = (Bytes16(other.pid) for height, other in held.merged if height != AFTER_EVERY_BLOCK)
            reply = structs.replace(reply, merged=tuple(merged))
        if allowed.parts:
            return structs.replace(reply, is_restricted_here=await self._has_tied_records(judge, purpose))
        stamp = await self._empty_stamp(judge, request.question, terms)
        reply = structs.replace(reply, stamp=stamp.removesuffix(OPEN_MARK) + OPEN_MARK if is_open_but_empty else stamp)
        return await self._with_refusal(reply, judge, request.question)

    async def _with_refusal(self, reply: ChangedReply, judge: ReaderJudge, request: ListAllowed) -> ChangedReply:
        """Add to an empty list what the reader needs in order to log the refusal."""
        refusal = _for_unknown_record(request)
        card = await self._refusing_card(judge, request)
        return structs.replace(reply, refusing_card=card, is_restricted_here=judge.is_restricted_here(refusal))

    async def by_ref(
        self, reader: AccountKey, request: ListAllowed, colleague: AccountKey | None
    ) -> Mapping[RecordRef, ListedKind]:
        """Return the records that `changed` lists now, without listing them again if the last list still holds."""
        stamp, known = self._listed.get((reader, colleague, request), (b"", {}))
        reply = await self.changed(reader, ListChanged(request, stamp), colleague)
        return known if reply.allowed is None else _by_ref(reply.allowed)

    async def is_closed_by_merge(self, reader: AccountKey, pid: bytes, purpose: Purpose) -> bool:
        """Return whether the reader would see more of a chart if it were not merged. Raises like `doubts`."""
        return (await self._judge(reader, pid)).is_closed_by_merge(purpose)

    async def doubts(self, reader: AccountKey, request: ListDoubts) -> DoubtsReply:
        """Return what the reader lacks although the patient has not named it. Raises Unavailable or StoreError."""
        judge = await self._judge(reader, request.pid)
        merged = [await self._judge(reader, other.pid) for _, other in judge.held.merged]
        is_closed = any(one.is_closed_by_merge(request.purpose) for one in (judge, *merged))
        names_parts = any(
            x.part.encounters or x.part.authors or x.part.records for x in judge.denials_for(request.purpose)
        )
        if self._custodian is None or not (names_parts or judge.hidden_by_separated(request.purpose)):
            return DoubtsReply((), is_closed)
        handle = partial(self._custodian.handle, request.pid)
        async with self._listing:
            chart, manifests = await self._chart(request.pid)
            preview = await self._preview(judge, request, manifests)
            refs = await preview.in_doubt(
                chart, judge.own_cards, (handle("author", UNKNOWN), handle("encounter", encounter_name(UNKNOWN)))
            )
        types = {entry.resource_type for one in manifests for entry in one.entries if one.ref(entry.index) in refs}
        return DoubtsReply(tuple(sorted(types)), is_closed)

    async def _judge(self, reader: AccountKey, pid: bytes, colleague: AccountKey | None = None) -> ReaderJudge:
        return await ReaderJudge.of(self._ledger(), self._cards, pid, reader, colleague)

    async def _has_tied_records(self, judge: ReaderJudge, purpose: Purpose) -> bool:
        """Return whether a former duplicate's restriction reaches into a chart. Otherwise it must not be noticeable."""
        if not judge.hidden_by_separated(purpose):
            return False
        return bool((await RecordSafeguards.of(judge, purpose, self._custodian, self._vault, self.wholes)).tied)

    async def _refusing_card(self, judge: ReaderJudge, request: ListAllowed) -> str | None:
        """Return the card of a consent that shuts this reader out, if the chain would not know that without it."""
        if request.purpose == "BTG" or judge.who.reader is None:
            return None
        closing = {one.id for one in judge.denials_for(request.purpose) if one.is_total}
        cards = (one for one in judge.own_cards if one.consent_id in closing)
        own = [one for one in cards if presented_actor(one.actor, judge.who.reader) is not None]
        # The most specific name is the one that an exception has.
        return next((one.dump() for one in sorted(own, key=_is_for_organisation)), None)

    async def _allowed(self, judge: ReaderJudge, request: ListAllowed, codes: set[int]) -> AllowedReply:
        async with self._listing:
            chart, manifests = await self._chart(request.pid)
            if not chart.entries:
                return AllowedReply(())
            preview = await self._preview(judge, request, manifests)
            parts = await preview.allowed(chart, judge.own_cards)
            codes.update(preview.codes)
        entries = {(one.batch_id, entry.index): entry for one in manifests for entry in one.entries}
        return AllowedReply(tuple(_allowed_part(part, chart, entries) for part in parts))

    async def _stamp(self, judge: ReaderJudge) -> bytes:
        """Return a hash of everything, apart from policies and proxies, that can add a record to a list or remove one.

        It leaves out how often a consent was used, because the reader's own access counts as a use.
        """
        held, pid, setting = judge.held, judge.held.pid, judge.patient.setting
        ledger, known = self._ledger(), self._batches.get(pid, frozenset())
        new, withheld, separated = await trio.to_thread.run_sync(
            lambda: (
                [one.batch_id for one in self._manifests(pid, known)],
                self._vault.withheld(),
                [self._vault.chart_version(one.held.pid) for one in judge.separated],
            )
        )
        self._batches[pid] = batches = known.union([one for one in new if await self._is_committed(one)])
        identities = held.identities
        every = (one for each in (*identities, *(rule.held for rule in judge.separated)) for one in each.consents)
        # A consent loses its labels when the proxy who signed it becomes limited.
        consents = [(one.terms.consent_id, one.is_in_force(setting.time_ms), one.terms.labels) for one in every]
        # Only noted losses count. A list from before a loss hides all that it must, and a fetch notes the loss.
        lost_by_separated = await self._lost_batches([one.held.pid for one in judge.separated]) if separated else []
        reader, lost = judge.who.reader, await self._lost_batches([one.pid for one in identities])
        facts = (
            [one.batch_id for one in lost],
            [one.batch_id for one in lost_by_separated],
            sorted(withheld),
            separated,
            await ledger.erasures(pid),
            consents,
            [(height, other.pid) for height, other in held.merged],
            held.paper_only_for,
            (sorted(held.details), held.enforces_restrictions, held.is_deceased),
            [card.dump() for card in judge.cards],
            judge.patient.rule.openings,
            setting.default_policy,
            None if reader is None else (reader.did, reader.roles, reader.groups, reader.may_break_glass),
        )
        terms = await self._mark(lost) + sha256(encode(facts))
        return terms[:_HALF] + sha256(encode(sorted(batches)))[:_HALF]

    async def _mark(self, lost: Sequence[LostBatch]) -> bytes:
        """Return the mark of a chart that has lost these batches, or nothing if it is taken to be complete."""
        if lost:
            return LOSS_MARK
        return DOUBT_MARK if self._lost is not None and await self._lost.is_in_doubt() else b""

    async def awaits_repair(self, pids: Collection[bytes]) -> bool:
        """Return whether a repair may yet bring records back to these charts. Raises Unavailable or StoreError."""
        return self._lost is not None and await self._lost.awaits_repair(self._ledger(), pids)

    async def _empty_stamp(self, judge: ReaderJudge, request: ListAllowed, terms: bytes) -> bytes:
        """Return the stamp of an empty list. Another member's gateway needs it to tell a loss from a refusal."""
        if not terms.startswith(LOSS_MARK) and await self._may_lack_all(request.pid):
            terms = DOUBT_MARK + terms[-len(DOUBT_MARK) :]
        is_marked = terms.startswith((LOSS_MARK, DOUBT_MARK))
        is_open = is_marked and await self._is_open(judge, request)
        if not is_open and terms.startswith(LOSS_MARK):  # The lost records may be all that her permission covers.
            is_open = await self._permits_a_part(judge, request)
        return terms + OPEN_MARK if is_open else terms

    async def _is_closed(self, judge: ReaderJudge, request: ListAllowed) -> bool:
        """Return whether the reader is known to be refused all records, and not merely because of a merge."""
        if self._custodian is None or (judge.held.merged and judge.is_closed_by_merge(request.purpose)):
            return False
        return not (await self._is_open(judge, request) or await self._permits_a_part(judge, request))

    async def _permits_a_part(self, judge: ReaderJudge, request: ListAllowed) -> bool:
        """Return whether the reader could see any record, in a chart that no merge has closed."""
        if judge.held.merged and judge.is_closed_by_merge(request.purpose):
            return False
        if self._custodian is None:  # A replica cannot name any class, but the glass opens all records or none.
            return request.purpose == "BTG" and not (await judge.decide([_for_unknown_record(request)]))[0].code
        return await self._coverage(self._custodian, judge, request).permits_a_part(judge)

    async def _is_open(self, judge: ReaderJudge, request: ListAllowed) -> bool:
        """Return whether the reader could see some ordinary records, if there were any. A replica cannot tell."""
        if self._custodian is None:
            return False
        query = self._coverage(self._custodian, judge, request)
        return bool({*(await query.of(request.pid)).values()} - {"none"})

    def _coverage(self, custodian: Custodian, judge: ReaderJudge, request: ListAllowed) -> CoverageQuery:
        who = judge.who
        return CoverageQuery(
            judge.ledger, custodian, self._cards, who.account, request.organisation, request.purpose, who.colleague
        )

    async def _may_lack_all(self, pid: bytes) -> bool:
        return self._lost is not None and await trio.to_thread.run_sync(self._lost.may_lack_all, pid)

    async def _lost_batches(self, pids: Collection[bytes]) -> list[LostBatch]:
        """Return the batches that these charts lack, except those whose records have all been erased."""
        return await unerased(self._ledger(), await self._lacking(pids))

    async def _lacking(self, pids: Collection[bytes]) -> list[LostBatch]:
        """Return the committed batches that these charts lack. A replica knows only those that it once had."""
        if self._lost is not None:
            return await trio.to_thread.run_sync(self._lost.of, pids)
        return await committed(self._ledger(), await trio.to_thread.run_sync(self._unreadable, pids))

    async def _preview(self, judge: ReaderJudge, request: _Listing, manifests: Sequence[Manifest]) -> AccessPreview:
        safeguards = await RecordSafeguards.of(judge, request.purpose, self._custodian, self._vault, self.wholes)
        return AccessPreview(judge, _terms(request), safeguards, manifests)

    async def page(
        self,
        reader: AccountKey,
        request: ListPage,
        coverage: Mapping[str, Coverage],
        colleague: AccountKey | None = None,
    ) -> PageReply:
        """Return some of the records that the reader would be allowed. Raises Unavailable or StoreError."""
        wanted = {name for window in request.windows for name in classes_in(window)}
        async with self._listing:
            chart, manifests = await self._chart(request.pid)
            mark = await self._mark(await self._lost_batches([request.pid]))
            if mark or (not manifests and await self._may_lack_all(request.pid)):  # Then "none recorded" is unknown.
                coverage = {name: "limited" if level == "full" else level for name, level in coverage.items()}
            chart = replace(chart, entries=tuple(one for one in chart.entries if one.resource_class in wanted))
            judge = await self._judge(reader, request.pid, colleague)
            preview = await self._preview(judge, request, manifests)
            if not chart.entries:
                parts = []
            elif request.purpose == "BTG":  # Breaking the glass opens all records or none, so one stands for all.
                chart = replace(chart, entries=tuple(one for one in chart.entries if one.original is None))
                sample = await preview.allowed(replace(chart, entries=chart.entries[:1]), judge.own_cards)
                parts = [structs.replace(one, places=tuple(range(len(chart.entries)))) for one in sample]
            else:
                parts = await preview.allowed(chart, judge.own_cards)

            def cut() -> PageReply:
                entries = {(one.batch_id, entry.index): entry for one in manifests for entry in one.entries}
                allowed_parts = [_allowed_part(part, chart, entries) for part in parts]
                levels = self._effective_coverage(coverage, manifests, preview.safeguards.tied)
                if not isinstance(request, ListSummaryPage):
                    return page_of(allowed_parts, request.windows, request.purpose, levels)
                page = self._page_with_priorities(request, allowed_parts, manifests, levels)
                listed = [one.ref for part in page.parts for one in part.records]
                return SummaryPageReply(page.parts, page.windows, origins_of(manifests, listed))

            return await trio.to_thread.run_sync(cut)

    def _page_with_priorities(
        self,
        request: ListSummaryPage,
        parts: Sequence[AllowedPart],
        manifests: Sequence[Manifest],
        levels: Mapping[str, Coverage],
    ) -> PageReply:
        are_priorities = [not PRIORITY_CLASSES.keys().isdisjoint(one.classes) for one in request.windows]
        allowed = [one.ref for part in parts for one in part.records] if any(are_priorities) else []
        is_deferred = request.may_defer and not all(are_priorities) and self._priorities.is_slow(manifests, allowed)
        priorities = self._priorities.among(manifests, of_rare_types(manifests, allowed) if is_deferred else allowed)
        page = page_of(parts, request.windows, request.purpose, levels, priorities)
        windows = (
            structs.replace(one, has_more=True) if is_deferred and is_priority else one
            for one, is_priority in zip(page.windows, are_priorities, strict=True)
        )
        return PageReply(page.parts, tuple(windows))

    async def priorities(self, pid: Bytes16) -> PrioritiesReply:
        """Return which records a patient's own browser should load first. Raises Unavailable or StoreError."""

        def select() -> PrioritiesReply:
            manifests, withheld = list(self._vault.chart(pid)), self._vault.withheld()
            refs = (manifest.ref(entry.index) for manifest, entry in last_versions(manifests))
            found = self._priorities.among(manifests, [one for one in refs if str(one) not in withheld])
            return PrioritiesReply(tuple(found[ALERT]), tuple(found[LATEST]))

        async with self._listing:
            return await trio.to_thread.run_sync(select)

    def _effective_coverage(
        self, coverage: Mapping[str, Coverage], manifests: Sequence[Manifest], tied: Collection[RecordRef]
    ) -> dict[str, Coverage]:
        """Downgrade coverage from `full` to `limited` for each class that has a record which is withheld or `tied`."""
        withheld = {*self._vault.withheld(), *map(str, tied)}
        closed = {
            entry.resource_class
            for manifest in manifests
            for entry in manifest.entries
            if entry.capsule is None or (withheld and str(manifest.ref(entry.index)) in withheld)
        }
        return {name: "limited" if level == "full" and name in closed else level for name, level in coverage.items()}

    async def versions(
        self, reader: AccountKey, request: ListVersions, colleague: AccountKey | None = None
    ) -> VersionsReply:
        """Return the versions of one record that the reader would be allowed to read.

        Only some purposes of use may read superseded versions. Raises Unavailable or StoreError.
        """
        judge = await self._judge(reader, request.pid, colleague)
        async with self._listing:
            chart, manifests = await self._chart(request.pid, with_earlier=request.purpose in OLD_VERSION_PURPOSES)
            refs = Lineage(manifests).all_of(request.record)[::-1]
            chart = replace(chart, entries=tuple(entry for entry in chart.entries if entry.ref in refs))
            preview = await self._preview(judge, request, manifests)
            parts = await preview.allowed(chart, judge.own_cards) if chart.entries else []
        entries = {(one.batch_id, entry.index): entry for one in manifests for entry in one.entries}
        allowed = {chart.entries[place].ref for part in parts for place in part.places}
        allowed_parts = tuple(_allowed_part(part, chart, entries) for part in parts)
        return VersionsReply(allowed_parts, tuple(ref for ref in refs if ref in allowed))

    async def _chart(self, pid: Bytes16, *, with_earlier: bool = False) -> tuple[ChartIndex, list[Manifest]]:
        """Return the index of the records that can be served, and their manifests."""
        kept = await trio.to_thread.run_sync(lambda: list(self._manifests(pid)))
        if self._lost is not None:
            await self._lost.notice(self._ledger(), pid, {one.batch_id for one in kept})
        manifests, erased = await self._committed_batches(kept)
        if not manifests:
            return ChartIndex(pid, pid, ()), []
        withheld = await trio.to_thread.run_sync(self._vault.withheld)
        chart = await trio.to_thread.run_sync(lambda: ChartIndex.of(manifests, with_earlier=with_earlier))
        available = {
            entry.ref: entry
            for entry in chart.entries
            if not (withheld and str(entry.ref) in withheld) and not erased[entry.ref.batch_id].has(entry.ref.index)
        }
        for lost in [] if with_earlier else await self._lacking([pid]):
            for ref in lost.superseded:
                available.pop(ref, None)
        # A reduced copy goes with its original, as soon as that is superseded, withheld or erased.
        entries = (one for one in available.values() if one.original is None or one.original in available)
        return replace(chart, entries=tuple(entries)), manifests

    def _manifests(self, pid: bytes, known: Collection[bytes] = ()) -> Iterator[Manifest]:
        return self.progress.counted(self._vault.chart(pid, known))

    async def _committed_batches(self, kept: Sequence[Manifest]) -> tuple[list[Manifest], dict[bytes, ErasedOf]]:
        """Return the batches that are committed on the chain, and the erased records of each."""
        erased: dict[bytes, ErasedOf] = {}

        async def look(batch_id: bytes) -> None:
            if await self._is_committed(batch_id):
                erased[batch_id] = await erased_of(self._ledger(), batch_id)

        await gather([partial(look, one.batch_id) for one in kept], CONCURRENT_LOOKUPS)
        return [manifest for manifest in kept if manifest.batch_id in erased], erased

    async def _is_committed(self, batch_id: bytes) -> bool:
        if batch_id not in self._committed:
            if await self._ledger().current(state_keys.batch(batch_id)) is None:
                return False
            self._committed[batch_id] = True
        return True


def _by_ref(allowed: AllowedReply) -> dict[RecordRef, ListedKind]:
    kind = cache(ListedKind)  # Records of one kind share one object.
    return {
        x.ref: kind(x.resource_type, x.compartments, x.labels, x.month, x.class_handle, x.authors, x.encounter)
        for part in allowed.parts
        for x in part.records
    }


def _is_for_organisation(card: ConsentCard) -> bool:
    return card.actor is not None and card.actor.kind == "organisation"


def _is_used_up(consent: Consent) -> bool:
    return consent.revoked is None and 0 < consent.terms.max_uses <= consent.uses


def _limits_classes(consents: Sequence[Consent], purpose: Purpose) -> bool:
    unrevoked = [one.terms for one in consents if one.revoked is None and serves(one.terms.purposes, purpose)]
    adding = {essentials_id(one.consent_id) for one in unrevoked}  # They add to a permission for all classes.
    own = [one for one in unrevoked if one.consent_id not in adding]
    return any(one.classes is not None or any(part.classes is not None for part in one.exceptions) for one in own)


def _terms(request: _Listing) -> RequestTerms:
    return RequestTerms(request.organisation, request.purpose, NOT_AFTER_MS)


def _for_unknown_record(request: ListAllowed) -> AccessRequest:
    return unsigned_request(_terms(request), unknown_record(request.pid, request.pid), RequestVariant(None))


def _allowed_part(part: RecordGroup, chart: ChartIndex, entries: dict[tuple[bytes, int], ManifestEntry]) -> AllowedPart:
    card = part.variant.card
    records = []
    for place in part.places:
        one = chart.entries[place]
        entry = entries[one.ref.batch_id, one.ref.index]
        records.append(
            AllowedRecord(
                one.ref,
                entry.resource_type,
                entry.as_served().fhir_id,
                entry.clinical_date,
                one.month,
                one.resource_class,
                one.class_handle,
                one.compartments,
                one.labels,
                one.authors,
                one.encounter,
            )
        )
    return AllowedPart(
        None if card is None else card.dump(), part.variant.declared, part.variant.by_name, tuple(records)
    )
