"""List the records of a chart that the chain would allow a reader now, and that the vault can actually serve."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

import trio
from cachetools import LRUCache
from msgspec import structs

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.patients import patient_consents
from p2pledger.custodian.ingest.exclusions import names_records
from p2pledger.custodian.service.access_preview import AccessPreview
from p2pledger.custodian.service.chart_pages import classes_in, page_of
from p2pledger.custodian.service.chart_priorities import PRIORITY_CLASSES, ChartPriorities, of_rare_types, origins_of
from p2pledger.custodian.service.consent_cards import Cards
from p2pledger.custodian.service.external_readers import ReaderDirectory
from p2pledger.custodian.service.known_restrictions import KnownRestrictions, binding_consents
from p2pledger.health import state_keys
from p2pledger.health.consent import proxies
from p2pledger.health.consent.contracts import Consent
from p2pledger.health.consent.evaluator import presented_actor, serves
from p2pledger.health.consent.older_form import with_exclusions
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.records.commitments import record_handle
from p2pledger.health.records.erasure import NOTHING, ErasedOf
from p2pledger.health.records.versions import OLD_VERSION_PURPOSES
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code, P2PLedgerError, Rejected
from p2pledger.primitives.ids import AccountKey, Bytes16
from p2pledger.records.chart_index import ChartIndex
from p2pledger.records.essentials import essentials_id
from p2pledger.records.manifest import Manifest, ManifestEntry
from p2pledger.records.request_search import RecordGroup, RequestVariant, variants
from p2pledger.records.vault import Vault
from p2pledger.records.version_history import Lineage, last_versions
from p2pledger.vault.custodian_wire import (
    AllowedPart,
    AllowedRecord,
    AllowedReply,
    ChangedReply,
    ListAllowed,
    ListChanged,
    ListVersions,
    PageReply,
    SummaryPageReply,
    VersionsReply,
)
from p2pledger.vault.summary_wire import ALERT, LATEST, Coverage, ListPage, ListSummaryPage, PrioritiesReply
from p2pledger.wallet.consents import ConsentCard

LISTS_MAX = 4
"""How many charts are listed concurrently. Other requests wait."""
COMMITTED_MAX = 100_000
"""The size of the cache of ids of record batches that are known to be on the chain."""
_CONCURRENT_LOOKUPS = 64
_HALF = 16
"""The length of each of the two hashes in a stamp."""


class ChartLists:
    """The handler for `ListAllowed`, `ListChanged`, `ListPage`, `ListPriorities` and `ListVersions` on one vault.

    A `colleague` is somebody who will sign the reader's access too (`ListCosigned`).
    """

    def __init__(self, ledger: Callable[[], LedgerClient], vault: Vault, cards: Cards) -> None:
        self._ledger, self._vault, self._cards = ledger, vault, cards
        self._listing = trio.Semaphore(LISTS_MAX)
        self._priorities = ChartPriorities(vault)
        self._committed = LRUCache[bytes, bool](COMMITTED_MAX)
        """Batches that the chain is known to have."""
        self._batches = LRUCache[bytes, frozenset[bytes]](COMMITTED_MAX, lambda ids: min(len(ids) + 1, COMMITTED_MAX))
        """The batches known to be in each chart, so that computing a stamp need not decrypt their manifests."""

    async def allowed(self, reader: AccountKey, request: ListAllowed) -> AllowedReply:
        """Return the records that the reader would be allowed. Raises Unavailable or StoreError."""
        return await self._allowed(reader, request, set(), None)

    async def changed(
        self, reader: AccountKey, request: ListChanged, colleague: AccountKey | None = None
    ) -> ChangedReply:
        """Return the same records, unless the reader's list still holds. Raises Unavailable or StoreError."""
        stamp = await self._stamp(reader, request.question.pid)  # First, so that a later change is noticed next time.
        if stamp == request.stamp:
            return ChangedReply(None, stamp)
        codes, terms = set[int](), stamp[:_HALF]
        allowed = await self._allowed(reader, request.question, codes, colleague)
        held = await patient_consents(self._ledger(), request.question.pid)
        consents = with_exclusions(held)
        is_limited = Code.E_POLICY in codes
        only_adds = request.stamp[:_HALF] == terms and (is_limited or any(map(_is_used_up, consents)))
        purpose = request.question.purpose
        is_lasting = bool(allowed.parts) and not is_limited and purpose not in proxies.READING
        reply = ChangedReply(
            allowed, stamp if is_lasting else terms, _limits_classes(consents, purpose), None, only_adds
        )
        if allowed.parts:
            return structs.replace(reply, merged=tuple(Bytes16(other.pid) for _, other in held.merged))
        known = await KnownRestrictions.of(self._ledger(), self._cards, request.question.pid, reader)
        if known is None:
            return reply
        card = await self._refusing_card(known, request.question)
        return structs.replace(reply, refusing_card=card, is_restricted_here=known.are_inherited(purpose))

    async def _refusing_card(self, known: KnownRestrictions, request: ListAllowed) -> str | None:
        """Return the card of a consent that shuts this reader out, if the chain would not know that without it."""
        if request.purpose == "BTG":
            return None
        closing = {one.id for one in known.denials_for(request.purpose) if one.is_total}
        cards = (one for one in await self._cards.of(request.pid) if one.consent_id in closing)
        own = [one for one in cards if presented_actor(one.actor, known.reader) is not None]
        # The most specific name is the one that an exception has.
        return next((one.dump() for one in sorted(own, key=_is_for_organisation)), None)

    async def _allowed(
        self, reader: AccountKey, request: ListAllowed, codes: set[int], colleague: AccountKey | None
    ) -> AllowedReply:
        async with self._listing:
            chart, manifests = await self._chart(request.pid)
            if not chart.entries:
                return AllowedReply(())
            preview = await self._preview(reader, request, manifests, colleague)
            parts = await self._parts(preview, chart)
            codes.update(preview.codes)
        entries = {(one.batch_id, entry.index): entry for one in manifests for entry in one.entries}
        return AllowedReply(tuple(_allowed_part(part, chart, entries) for part in parts))

    async def _stamp(self, reader: AccountKey, pid: Bytes16) -> bytes:
        """Return a hash of everything, apart from policies and proxies, that can add a record to a list or remove one.

        It leaves out how often a consent was used, because the reader's own access counts as a use.
        """
        ledger, known = self._ledger(), self._batches.get(pid, frozenset())
        new, withheld = await trio.to_thread.run_sync(
            lambda: ([one.batch_id for one in self._vault.chart(pid, known)], self._vault.withheld())
        )
        self._batches[pid] = batches = known.union([one for one in new if await self._is_committed(one)])
        held, now_ms = await binding_consents(ledger, self._cards.tables, pid), ledger.time.now_ms()
        identities = held.identities
        every = (one for each in identities for one in each.consents)
        # A consent loses its labels when the proxy who signed it becomes limited.
        consents = [(one.terms.consent_id, one.is_in_force(now_ms), one.terms.labels) for one in every]
        try:
            described = encode(await ReaderDirectory(self._ledger).describe(reader))
        except Rejected:  # This is a patient, or a reader who is allowed nothing.
            described = b""
        facts = (
            sorted(withheld),
            await ledger.erasures(pid),
            consents,
            [(height, other.pid) for height, other in held.merged],
            held.paper_only_for,
            (sorted(held.details), held.enforces_restrictions, held.is_deceased),
            [card.dump() for one in identities for card in await self._cards.of(one.pid)],
            ledger.epochs.charters.newest.parameters.default_policy,
            described,
        )
        return sha256(encode(facts))[:_HALF] + sha256(encode(sorted(batches)))[:_HALF]

    async def _preview(
        self,
        reader: AccountKey,
        request: ListAllowed | ListPage | ListVersions,
        manifests: Sequence[Manifest],
        colleague: AccountKey | None,
    ) -> AccessPreview:
        known = await KnownRestrictions.of(self._ledger(), self._cards, request.pid, reader)
        first = _first_versions(manifests) if known is not None and known.names_records else {}
        return AccessPreview(self._ledger(), reader, request.organisation, request.purpose, known, first, colleague)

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
            chart = replace(chart, entries=tuple(one for one in chart.entries if one.resource_class in wanted))
            preview = await self._preview(reader, request, manifests, colleague)
            if not chart.entries:
                parts = []
            elif request.purpose == "BTG":  # Breaking the glass opens all records or none, so one stands for all.
                sample = await self._parts(preview, replace(chart, entries=chart.entries[:1]))
                parts = [structs.replace(one, places=tuple(range(len(chart.entries)))) for one in sample]
            else:
                parts = await self._parts(preview, chart)

            def cut() -> PageReply:
                entries = {(one.batch_id, entry.index): entry for one in manifests for entry in one.entries}
                allowed_parts = [_allowed_part(part, chart, entries) for part in parts]
                levels = self._effective_coverage(coverage, manifests)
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
        self, coverage: Mapping[str, Coverage], manifests: Sequence[Manifest]
    ) -> dict[str, Coverage]:
        """Downgrade coverage from `full` to `limited` for each class that has a record which no reader can get."""
        withheld = self._vault.withheld()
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
        async with self._listing:
            chart, manifests = await self._chart(request.pid, with_earlier=request.purpose in OLD_VERSION_PURPOSES)
            refs = Lineage(manifests).all_of(request.record)[::-1]
            chart = replace(chart, entries=tuple(entry for entry in chart.entries if entry.ref in refs))
            preview = await self._preview(reader, request, manifests, colleague)
            parts = await self._parts(preview, chart) if chart.entries else []
        entries = {(one.batch_id, entry.index): entry for one in manifests for entry in one.entries}
        allowed = {chart.entries[place].ref for part in parts for place in part.places}
        allowed_parts = tuple(_allowed_part(part, chart, entries) for part in parts)
        return VersionsReply(allowed_parts, tuple(ref for ref in refs if ref in allowed))

    async def _parts(self, preview: AccessPreview, chart: ChartIndex) -> list[RecordGroup]:
        return await preview.allowed(chart, await self._variants(chart.pid))

    async def _chart(self, pid: Bytes16, *, with_earlier: bool = False) -> tuple[ChartIndex, list[Manifest]]:
        """Return the index of the records that can be served, and their manifests."""
        kept = await trio.to_thread.run_sync(lambda: list(self._vault.chart(pid)))
        manifests, erased = await self._committed_batches(kept)
        if not manifests:
            return ChartIndex(pid, pid, ()), []
        withheld = await trio.to_thread.run_sync(self._vault.withheld)
        chart = await trio.to_thread.run_sync(lambda: ChartIndex.of(manifests, with_earlier=with_earlier))
        available = (
            entry
            for entry in chart.entries
            if str(entry.ref) not in withheld and not erased[entry.ref.batch_id].has(entry.ref.index)
        )
        return replace(chart, entries=tuple(available)), manifests

    async def _committed_batches(self, kept: Sequence[Manifest]) -> tuple[list[Manifest], dict[bytes, ErasedOf]]:
        """Return the batches that are committed on the chain, and the erased records of each."""
        erased: dict[bytes, ErasedOf] = {}
        failures: list[P2PLedgerError] = []

        async def look(batch_id: bytes) -> None:
            async with limit:
                try:
                    if not failures and await self._is_committed(batch_id):
                        erased[batch_id] = await self._erased_of(batch_id)
                except P2PLedgerError as error:
                    failures.append(error)

        limit = trio.Semaphore(_CONCURRENT_LOOKUPS)
        async with trio.open_nursery() as nursery:
            for manifest in kept:
                nursery.start_soon(look, manifest.batch_id)
        if failures:
            raise failures[0]
        return [manifest for manifest in kept if manifest.batch_id in erased], erased

    async def _erased_of(self, batch_id: bytes) -> ErasedOf:
        data = await self._ledger().current(state_keys.erased(batch_id))
        return NOTHING if data is None else decode(ErasedOf, data, limits.STATE_VALUE_BYTES_MAX)

    async def _is_committed(self, batch_id: bytes) -> bool:
        if batch_id not in self._committed:
            if await self._ledger().current(state_keys.batch(batch_id)) is None:
                return False
            self._committed[batch_id] = True
        return True

    async def _variants(self, pid: bytes) -> list[RequestVariant]:
        cards, consents = await self._cards.of(pid), with_exclusions(await patient_consents(self._ledger(), pid))
        return variants(cards, by_name=any(names_records(one.terms) for one in consents))


def _is_for_organisation(card: ConsentCard) -> bool:
    return card.actor is not None and card.actor.kind == "organisation"


def _is_used_up(consent: Consent) -> bool:
    return consent.revoked is None and 0 < consent.terms.max_uses <= consent.uses


def _limits_classes(consents: Sequence[Consent], purpose: Purpose) -> bool:
    unrevoked = [one.terms for one in consents if one.revoked is None and serves(one.terms.purposes, purpose)]
    adding = {essentials_id(one.consent_id) for one in unrevoked}  # They add to a permission for all classes.
    own = [one for one in unrevoked if one.consent_id not in adding]
    return any(one.classes is not None or any(part.classes is not None for part in one.exceptions) for one in own)


def _first_versions(manifests: Sequence[Manifest]) -> dict[bytes, bytes]:
    """Map each record's handle to that of its first version."""
    lineage = Lineage(manifests)
    pairs = ((ref, lineage.first(ref)) for one in manifests for ref in (one.ref(entry.index) for entry in one.entries))
    return {record_handle(ref.batch_id, ref.index): record_handle(first.batch_id, first.index) for ref, first in pairs}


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
                entry.fhir_id,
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
