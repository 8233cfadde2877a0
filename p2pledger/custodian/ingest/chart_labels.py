"""Label records together with the chart that a vault holds, so that no label depends on the order of arrival.

A manifest has neither a record's references nor the reasons for its labels, so the records are decrypted and judged
again. The rule itself is in `fhir.inheritance`. Storing the result is left to `relabelling`. Merged charts count
as one.
"""

import json
import threading
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import compress
from typing import Any, TypeAlias

from cachetools import LRUCache
from msgspec import structs

from p2pledger.custodian.ingest.cda_files import CDA_MEDIA_TYPE
from p2pledger.custodian.ingest.kept_labels import kept_labels
from p2pledger.custodian.ingest.labelling import LabellingPolicy, LabellingResult, RecordFacts, spread
from p2pledger.custodian.ingest.spool import LazySequence
from p2pledger.health.fhir.editing import edited, with_links
from p2pledger.health.fhir.file_contents import examine, with_findings
from p2pledger.health.fhir.inheritance import LabelGraph, Step, steps_from_target
from p2pledger.health.fhir.sensitivity import Label, by_reason, coding_of, covers, plain, restricted
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.health.records.commitments import FHIR_JSON, RecordRef
from p2pledger.primitives.errors import Rejected
from p2pledger.records.loss_copies import loss_copies, shared_labels
from p2pledger.records.manifest import Manifest, ManifestEntry, encounter_name
from p2pledger.records.vault import Vault

Stored: TypeAlias = tuple[Manifest, ManifestEntry]
_REMEMBERED_MAX = 50_000
"""How many records' facts are cached, at about a kilobyte each."""


@dataclass(slots=True)
class FactCache:
    """The facts about stored records, by labelling policy and encrypted object. It is thread-safe."""

    _facts: LRUCache[tuple[tuple[str, ...], bytes], RecordFacts] = field(
        default_factory=lambda: LRUCache(_REMEMBERED_MAX)
    )
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def get(self, policy: tuple[str, ...], entry: ManifestEntry) -> RecordFacts | None:
        with self._lock:
            return self._facts.get((policy, entry.object))

    def put(self, policy: tuple[str, ...], entry: ManifestEntry, facts: RecordFacts) -> None:
        with self._lock:
            self._facts[policy, entry.object] = facts


@dataclass(frozen=True, slots=True)
class Arrival:
    """The labels of incoming records, and what follows from them for the stored ones."""

    judged: LabellingResult
    heirs: Sequence[tuple[Stored, tuple[str, ...]]]
    """The stored records that become more sensitive, with their labels as `by_reason` writes them."""
    unreadable: frozenset[RecordRef]
    """The stored records that had to be judged by their manifests alone, because they are lost or damaged."""
    relabelled_before: frozenset[bytes]
    """The batches of earlier relabellings. After a crash, the chain may lack one."""


@dataclass(frozen=True, slots=True)
class ChartStays:
    """A chart's visits and sensitive records."""

    graph: LabelGraph
    labels: Sequence[set[Label]]
    """By position in the graph."""
    least: Mapping[RecordRef, set[Label]]
    """The labels that each stay has without its diagnoses."""
    unexplained: Collection[RecordRef]
    """The records with a label that nothing in the chart accounts for, as after the erasure of a diagnosis."""


@dataclass(frozen=True, slots=True)
class _Chart:
    latest: Sequence[Stored]
    former: Sequence[Stored]
    """The sensitive versions that were revised, or are about to be. They pass on nothing, but explain stored labels."""
    relabelled: frozenset[bytes]
    by_diagnosis: Sequence[set[Label]]
    """For each of `latest`, the labels that its reduced copy lacks, and that therefore came from diagnoses."""
    of_copies: Mapping[RecordRef, set[Label]]
    """The labels that records lack, and that their `loss_copies` have."""
    copy_groups: Mapping[RecordRef, int]
    """The `RecordLinks.copy_group` of each of those copies."""


@dataclass(frozen=True, slots=True)
class ChartLabeller:
    """Labels the records of one vault. All calls block, and raise InvalidInput as `LabellingPolicy.ask` does."""

    vault: Vault
    judges: LabellingPolicy
    cache: FactCache = field(default_factory=FactCache)
    merged: Mapping[bytes, Sequence[bytes]] = field(default_factory=dict)
    """By pid, the other identities that a patient is merged with."""

    def arrival(self, pid: bytes, items: Sequence[ExtractedResource], replaced: Collection[RecordRef]) -> Arrival:
        """Label incoming records as if they had come in one file with the chart, less the records that they replace.

        Labels only ever come from sensitive records, so the others are opened only if an incoming record has a label.
        """
        incoming, unreadable = self.judges.facts(items), set[RecordRef]()
        chart = self._chart(pid, replaced, _is_sensitive)
        # Under the narrow rule, a stay passes its diagnoses on without being sensitive itself.
        if has_carriers := self.judges.is_narrow and bool(chart.latest):
            chart = self._chart(pid, replaced, _may_pass_on)
        labels = self._spread(pid, [*incoming, *self._held(chart, unreadable)])
        heirs = []
        may_pass_on = any(labels[: len(incoming)]) or (has_carriers and any(one.links.is_stay for one in incoming))
        if may_pass_on and (chart := self._chart(pid, replaced, lambda _: True)).latest:
            labels = self._spread(pid, [*incoming, *self._held(chart, unreadable)])
            heirs = _heirs(chart, labels[len(incoming) :])
        judged = LabellingResult.of(incoming, labels[: len(incoming)])
        return Arrival(judged, heirs, frozenset(unreadable), chart.relabelled)

    def merge(self, pid: bytes) -> Arrival:
        """Return what follows for the stored records from a merge or a repair. Without labels, none is opened."""
        chart, unreadable = self._chart(pid, (), lambda _: True), set[RecordRef]()
        is_needed = any(_is_sensitive(entry) for _, entry in chart.latest)
        heirs = _heirs(chart, self._spread(pid, self._held(chart, unreadable))) if is_needed else []
        return Arrival(LabellingResult.of([], []), heirs, frozenset(unreadable), chart.relabelled)

    def without_reason(self, stored: Stored) -> set[Label]:
        """Return the labels of a stored record that no edit removes, because nothing in the record gives them today."""
        manifest, entry = stored
        item = self.stored_item(0, stored, set())
        linked = edited(with_links(item.resource, manifest.links.get(entry.index, {})))
        (labels,) = self.arrival(manifest.pid, [linked], {manifest.ref(entry.index)}).judged.by_reason
        return kept_labels(self.vault, manifest, entry, plain(labels))

    def today(self, pid: bytes, *, keeps_unexplained: bool) -> list[tuple[Stored, set[Label]]]:
        """Return a chart's records with the labels that they would get today. Raises as `Vault.open_record` does."""
        chart = self._chart(pid, (), lambda _: True)
        facts = self._held(chart, None) if keeps_unexplained else self._latest_facts(chart, None)
        found = zip(chart.latest, self._spread(pid, facts), strict=True)
        return [(stored, labels) for stored, labels in found if stored[0].pid == pid]

    def stays(self, pid: bytes) -> ChartStays:
        """Return what is needed to reduce a chart's stays. A label that no diagnosis explains stays on them."""
        chart = self._chart(pid, (), _may_pass_on)
        plain_facts = self._latest_facts(chart, set())
        explained = spread([*plain_facts, *self._facts(chart.former, set())], is_wide=True)[: len(plain_facts)]
        facts = _with_unexplained(plain_facts, chart, explained)
        stored = [{*plain(entry.labels)} - {"N"} for _, entry in chart.latest]
        unknown = [own - known for own, known in zip(stored, explained, strict=True)]
        direct = [
            one.direct | (own - exempt) for one, own, exempt in zip(facts, unknown, chart.by_diagnosis, strict=True)
        ]
        graph = LabelGraph([one.links for one in facts], is_wide=self.judges.is_wide, is_narrow=self.judges.is_narrow)
        found = graph.spread([one.own | own for one, own in zip(facts, stored, strict=True)], direct)
        refs = [manifest.ref(entry.index) for manifest, entry in chart.latest]
        least = {refs[at]: labels for at, labels in found.reduced.items()}
        return ChartStays(graph, found.labels, least, {*compress(refs, unknown)})

    def _spread(self, pid: bytes, facts: Sequence[RecordFacts]) -> list[set[Label]]:
        labels = spread(facts, is_wide=self.judges.is_wide, is_narrow=self.judges.is_narrow)
        if not self.merged.get(pid):
            return labels
        shared = {label for one in facts for label in one.of_person}
        return [own | shared if one.links.kind == "Patient" else own for one, own in zip(facts, labels, strict=True)]

    def _chart(self, pid: bytes, replaced: Collection[RecordRef], is_wanted: Callable[[ManifestEntry], bool]) -> _Chart:
        found, relabelled = dict[RecordRef, Stored](), set[bytes]()
        revised, copied = set(replaced), set[RecordRef]()
        copies = defaultdict[RecordRef, list[ManifestEntry]](list)
        marked = set[bytes]()
        for manifest in (one for member in (pid, *self.merged.get(pid, ())) for one in self.vault.chart(member)):
            if manifest.is_during_loss:
                marked.add(manifest.pid)
            for entry in manifest.entries:
                if entry.resource_type == "Encounter" and entry.original:
                    copies[entry.original].append(entry)
            wanted = (entry for entry in manifest.entries if is_wanted(entry) and entry.original is None)
            found |= {manifest.ref(entry.index): (manifest, entry) for entry in wanted}
            if manifest.change == "relabelled":
                relabelled.add(manifest.batch_id)
                copied.update(manifest.revisions.values())
            else:
                revised.update(manifest.superseded)
        latest = [one for ref, one in found.items() if ref not in revised and ref not in copied]
        former = [one for ref, one in found.items() if ref in revised and _is_sensitive(one[1])]
        by_diagnosis = [_lacking_in(copies.get(one.ref(entry.index), ()), entry) for one, entry in latest]
        # Labels are permanent, so a damaged record passes none to a possible copy until it is repaired.
        charts = ([*self.vault.chart(member)] for member in marked)
        groups = [some for chart in charts for some in loss_copies(chart, self.vault, ties_unreadable=False)]
        numbers = {one.ref(entry.index): number for number, some in enumerate(groups) for one, entry in some}
        return _Chart(latest, former, frozenset(relabelled), by_diagnosis, shared_labels(groups), numbers)

    def _held(self, chart: _Chart, unreadable: set[RecordRef] | None) -> list[RecordFacts]:
        """Return the facts about the latest versions, with the labels that only their manifests or copies have."""
        if not chart.latest:
            return []
        facts = self._latest_facts(chart, unreadable)
        explained = spread([*facts, *self._facts(chart.former, set())], is_wide=True)
        facts = _with_unexplained(facts, chart, explained[: len(facts)])
        shared = (chart.of_copies.get(manifest.ref(entry.index)) for manifest, entry in chart.latest)
        return [
            replace(one, own=one.own | labels) if labels else one for one, labels in zip(facts, shared, strict=True)
        ]

    def _latest_facts(self, chart: _Chart, unreadable: set[RecordRef] | None) -> list[RecordFacts]:
        """Return the facts about the latest versions, with the copies of one record tied together."""
        facts = self._facts(chart.latest, unreadable)
        for place, (manifest, entry) in enumerate(chart.latest if chart.copy_groups else ()):
            if (group := chart.copy_groups.get(manifest.ref(entry.index))) is not None:
                facts[place] = replace(facts[place], links=structs.replace(facts[place].links, copy_group=group))
        return facts

    def _facts(self, stored: Sequence[Stored], unreadable: set[RecordRef] | None) -> list[RecordFacts]:
        """Return the facts about stored records. A damaged one is added to `unreadable`, or raises if that is None."""
        policy = self.judges.names
        found = {place: facts for place, (_, entry) in enumerate(stored) if (facts := self.cache.get(policy, entry))}
        missing = [place for place in range(len(stored)) if place not in found]
        batches = {stored[place][0].batch_id: stored[place][0] for place in missing}
        addresses = {batch_id: one.links for batch_id, one in batches.items() if self.judges.is_narrow}
        sources = {batch_id: one.sources for batch_id, one in batches.items()}

        def item(index: int) -> ExtractedResource:
            manifest, entry = one = stored[missing[index]]
            return replace(
                self.stored_item(index, one, unreadable), source=sources[manifest.batch_id].get(entry.index, "")
            )

        items = LazySequence(item, len(missing))
        for place, facts in zip(missing, self.judges.facts(items) if missing else (), strict=True):
            manifest, entry = stored[place]
            found[place] = _with_targets(facts, entry, addresses[manifest.batch_id]) if self.judges.is_narrow else facts
            if manifest.ref(entry.index) not in (unreadable or ()):
                self.cache.put(policy, entry, found[place])
        return [found[place] for place in range(len(stored))]

    def stored_item(self, index: int, stored: Stored, unreadable: set[RecordRef] | None) -> ExtractedResource:
        """Rebuild the item that was ingested: the resource, or else what the manifest says about the record."""
        manifest, entry = stored
        resource: dict[str, Any] = {"resourceType": entry.resource_type, "id": entry.resource_id}
        if entry.media_type in (FHIR_JSON, CDA_MEDIA_TYPE):
            try:
                data = self.vault.open_entry(manifest, entry)
                if entry.media_type == FHIR_JSON:
                    return ExtractedResource(index, data, json.loads(data, parse_float=str), entry.fhir_id)
                resource["contained"] = [stated_file(data)]
            except Rejected:
                if unreadable is None:
                    raise
                unreadable.add(manifest.ref(entry.index))
        if entry.media_type != FHIR_JSON:  # Its custodian stated these.
            resource["securityLabel"] = [coding_of(label) for label in plain(entry.labels)]
            resource["context"] = {"encounter": [{"reference": encounter_name(entry.encounter or "")}]}
        return ExtractedResource(index, json.dumps(resource).encode(), resource, media_type=entry.media_type)


def _heirs(chart: _Chart, labels: Sequence[set[Label]]) -> list[tuple[Stored, tuple[str, ...]]]:
    today = zip(chart.latest, map(by_reason, labels), strict=True)
    return [(one, found) for one, found in today if not covers(one[1].labels, found)]


def stated_file(data: bytes) -> dict[str, Any]:
    """Return a Binary with the findings in a file whose labels are stated, so that it does not count as unexamined."""
    return with_findings({"resourceType": "Binary"}, replace(examine([data]), is_examined=True))


def _with_targets(facts: RecordFacts, entry: ManifestEntry, addresses: Mapping[int, Mapping[str, str]]) -> RecordFacts:
    """Add the `urn:` references to and from visits, since a stay's stored labels do not tell of its diagnoses."""
    targets = (one.partition("/") for one in addresses.get(entry.index, {}).values())
    added = ((kind, name) for kind, _, name in targets if "Encounter" in (kind, entry.resource_type))
    references = (*facts.links.references, *added)
    names = facts.links.names.union([entry.resource_id] if entry.resource_id else [])
    return replace(facts, links=structs.replace(facts.links, references=references, names=names))


def _lacking_in(copies: Iterable[ManifestEntry], stay: ManifestEntry) -> set[Label]:
    return {label for one in copies for label in plain(stay.labels) if label not in plain(one.labels)}


def _is_sensitive(entry: ManifestEntry) -> bool:
    return entry.labels != ("N",)


def _may_pass_on(entry: ManifestEntry) -> bool:
    return _is_sensitive(entry) or entry.resource_type == "Encounter"


def _with_unexplained(
    facts: Sequence[RecordFacts], chart: _Chart, explained: Sequence[set[Label]]
) -> list[RecordFacts]:
    """Add the stored labels that are not `explained`, which means that even the wide rule does not derive them.

    Such a label was on the record's Bundle, came through a `urn:uuid:` reference, or is from an earlier table. Unless
    its whole batch has it, it may be the diagnosis of a visit, which must not reach ordinary care.
    """
    stored = chart.latest
    pairs = zip(stored, explained, strict=True)
    unexplained = [{*plain(entry.labels)} - {"N", *restricted(known)} for (_, entry), known in pairs]
    in_batch, batches = defaultdict[bytes, set[Label]](set), {one.batch_id: one for one, _ in stored}
    for (manifest, _), labels in zip(stored, unexplained, strict=True):
        in_batch[manifest.batch_id] |= labels
    of_bundle = {batch_id: _on_all(labels, batches[batch_id]) for batch_id, labels in in_batch.items()}
    found = []
    for one, (manifest, _), labels, exempt in zip(facts, stored, unexplained, chart.by_diagnosis, strict=True):
        marks = of_bundle[manifest.batch_id]
        may_be_diagnosis = Step.DIAGNOSIS in steps_from_target("Encounter", one.links, is_wide=False)
        direct = marks - exempt if may_be_diagnosis else marks | labels
        found.append(replace(one, own=one.own | marks | labels, direct=one.direct | direct) if marks | labels else one)
    return found


def _on_all(labels: Iterable[Label], batch: Manifest) -> set[Label]:
    """Return those labels that all records of an ingested batch have, as they would from its Bundle."""
    found = {label for label in labels if all(label in entry.labels for entry in batch.entries)}
    return found if found and batch.change != "relabelled" else set()
