"""Keep a corrected record in a vault under the restrictions that cover its stored version (`fhir.kept_protection`).

Only a correction that would otherwise leave a restriction is changed, and a protected visit that is filed again under a
new id (`fhir.refiled_visits`). Every other record keeps its exact bytes.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass, replace
from functools import cache, partial
from typing import Any

import msgspec

from p2pledger.custodian.ingest.chart_labels import Stored
from p2pledger.custodian.ingest.reingest import ChartComparison
from p2pledger.custodian.ingest.seal import IngestContext
from p2pledger.custodian.ingest.split_by_patient import ChartPart
from p2pledger.custodian.ingest.spool import LazySequence
from p2pledger.custodian.reads.chart_wholes import ChartWholes
from p2pledger.custodian.reads.related_classes import RelatedClasses
from p2pledger.custodian.reads.whole_marks import Wholes
from p2pledger.health.fhir.correction_tags import AUTHOR, SYSTEM, VISIT
from p2pledger.health.fhir.editing import editable, parsed, with_links
from p2pledger.health.fhir.kept_protection import Restricted, keep_restrictions, keep_unreadable
from p2pledger.health.fhir.origins import UNKNOWN, OriginResolver
from p2pledger.health.fhir.refiled_visits import keep_protection, may_replace, visit_numbers
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.health.records.commitments import AUTHORS_MAX, FHIR_JSON
from p2pledger.primitives.errors import Rejected
from p2pledger.records.manifest import ManifestEntry, encounter_name
from p2pledger.records.vault import Vault
from p2pledger.records.version_history import last_versions
from p2pledger.records.wholes import OF_FORMER_DUPLICATE, restricted


def wholes_to_keep(links: ChartWholes, context: IngestContext, pid: bytes) -> Wholes:
    """Return what a chart's records belong to, out of all that the patient or a former duplicate excludes."""
    handles, lacking = RelatedClasses.at_custodian(context.custodian, pid), context.lacking_links
    found = {**links.under(pid, context.consents.get(pid, ()), handles, lacks_links=pid in lacking)}
    for other, hidden in context.hidden_by_separated.get(pid, {}).items():
        for ref in links.across(pid, other, hidden, context.custodian, lacks_links=pid in lacking or other in lacking):
            found[ref] = found.get(ref, frozenset()) | {OF_FORMER_DUPLICATE}
    return found


def restrictions_on(held: Stored, context: IngestContext, wholes: Wholes, kept: Collection[str] = ()) -> Restricted:
    """Return how restrictions cover a stored record, apart from those on the authors whom its correction has `kept`."""
    (manifest, entry), pid = held, held[0].pid
    authors = (context.custodian.handle(pid, "author", one) for one in entry.authors if one not in (UNKNOWN, *kept))
    handles = {*authors, context.custodian.handle(pid, "class", entry.resource_class), entry.compartment}
    return restricted(context.binding_consents(pid), wholes.get(manifest.ref(entry.index), ()), handles)


@dataclass(slots=True)
class Corrections:
    """Prepares the records that are ingested into one locked chart. All methods block, and raise InvalidInput."""

    vault: Vault
    pid: bytes
    context: IngestContext
    comparison: ChartComparison
    count: int = 0
    """The number of corrections that were kept under a restriction."""

    def in_parts(self, parts: Iterable[ChartPart]) -> Iterator[ChartPart]:
        """Yield the parts of an incoming chart, with each record as it is to be stored."""
        chart: Sequence[ExtractedResource] = ()
        for part in parts:
            if part.chart:
                chart = chart or self.protected(part.chart, part.origins)
                yield replace(part, chart=chart, items=_slice(chart, part.first, len(part.items)))
            else:
                yield replace(part, items=self.protected(part.items, part.origins))

    def protected(self, items: Sequence[ExtractedResource], origins: OriginResolver) -> Sequence[ExtractedResource]:
        """Return the records as they are to be stored, and tell `origins` of the changed ones."""
        is_restricted = self.context.is_restricted(self.pid)
        if not is_restricted and not self.comparison.has_sensitive_visits and not self.context.merged.get(self.pid):
            return items
        changed = dict[int, ExtractedResource]()
        # These decrypt the chart, so they wait for the first record that needs them.
        wholes = cache(partial(wholes_to_keep, ChartWholes(self.vault, can_decrypt=True), self.context, self.pid))
        visits = cache(self._visits)
        for place, item in enumerate(items):
            for held in self.comparison.corrected_by(item) if is_restricted else ():
                if (new := self._corrected(changed.get(place, item), held, origins, wholes())) is not None:
                    changed[place] = new
            if (numbers := visit_numbers(item.resource)) and self.comparison.is_new(item):
                namesakes = (one for number in sorted(numbers) for one in visits().get(number, ()))
                replaced = [(held, one) for held, one in namesakes if may_replace(item.resource, one)]
                if replaced and (new := self._refiled(item, replaced, wholes() if is_restricted else {})):
                    changed[place] = new
            if place in changed:
                origins.add(changed[place].resource, item.full_url)
        self.count += len(changed)
        return LazySequence(lambda place: changed.get(place) or items[place], len(items))

    def _visits(self) -> dict[str, list[tuple[Stored, dict[str, Any]]]]:
        """Return the visits of the chart, and of those that it is merged with, by their numbers."""
        found = dict[str, list[tuple[Stored, dict[str, Any]]]]()
        pids = self.pid, *self.context.merged.get(self.pid, ())
        for held in (one for pid in pids for one in last_versions(self.vault.chart(pid))):
            if held[1].resource_type == "Encounter" and not held[1].original and (visit := self._open(held)):
                for number in visit_numbers(visit):
                    found.setdefault(number, []).append((held, visit))
        return found

    def _refiled(
        self, item: ExtractedResource, replaced: Sequence[tuple[Stored, dict[str, Any]]], wholes: Wholes
    ) -> ExtractedResource | None:
        """Return a new visit with the protection of the stored ones that it may replace, or None if they have none."""
        new, own = editable(item), [(held, one) for held, one in replaced if held[0].pid == self.pid]
        hidden = (one for held, one in own if wholes and restrictions_on(held, self.context, wholes).by_visit)
        keep_protection(new, [one for _, one in own], hidden)
        keep_protection(new, [one for held, one in replaced if held[0].pid != self.pid], ())
        if new == editable(item):
            return None
        data = msgspec.json.encode(new)
        return replace(item, data=data, resource=parsed(data).resource)

    def _corrected(
        self, item: ExtractedResource, held: Stored, origins: OriginResolver, wholes: Wholes
    ) -> ExtractedResource | None:
        """Return a correction with what it must keep, or None. Of a file, only the description changes."""
        is_file, targets = item.media_type != FHIR_JSON, origins.links.of(item.resource)
        links = {urn: f"{one.resource_type}/{one.name}" for urn, one in targets if isinstance(one.name, str)}
        sent = dict(item.resource) if is_file else with_links(editable(item.data), links)
        new, authors = deepcopy(sent), origins.authors(item.resource, AUTHORS_MAX)
        stored, covered = self._open(held), restrictions_on(held, self.context, wholes, authors)
        keep_restrictions(stored or _described(held[1]), new, covered)
        if stored is None and held[1].media_type == FHIR_JSON:
            keep_unreadable(held[1].resource_class, new, covered)
        if new == sent:
            return None
        data = msgspec.json.encode(new)
        return replace(item, data=item.data if is_file else data, resource=parsed(data).resource)

    def _open(self, held: Stored) -> dict[str, Any] | None:
        """Return a stored record, or None if it is a file or cannot be read."""
        manifest, entry = held
        if entry.media_type == FHIR_JSON:
            with suppress(Rejected):  # It is lost or damaged, and this ingest may be what replaces it.
                stored = editable(self.vault.open_entry(manifest, entry))
                return dict(with_links(stored, manifest.links.get(entry.index, {})))
        return None


def _described(entry: ManifestEntry) -> dict[str, Any]:
    """Describe a record by its manifest. An earlier correction may be why its visit or author is unclear."""
    unclear = [VISIT] * (entry.encounter == UNKNOWN) + [AUTHOR] * (UNKNOWN in entry.authors)
    is_own = (entry.resource_type, entry.encounter) == ("Encounter", entry.resource_id)
    has_visit = entry.encounter and entry.encounter != UNKNOWN and not is_own
    return {
        "resourceType": "DocumentReference",
        "meta": {"tag": [{"system": SYSTEM, "code": one} for one in unclear]},
        "date": f"{entry.month // 100:04}-{entry.month % 100:02}",
        "author": [{"reference": one} for one in entry.authors],
        "context": {"encounter": [{"reference": encounter_name(str(entry.encounter))}] if has_visit else []},
    }


def _slice(items: Sequence[ExtractedResource], first: int, size: int) -> Sequence[ExtractedResource]:
    return LazySequence(lambda place: items[first + place], size)
