"""Find the records that a chart has twice, because one was ingested again while its batch was lost.

Without the loss they would be versions of one record, so they share their labels, and whatever hides one hides all.
"""

import json
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence

from p2pledger.health.fhir.editing import parsed
from p2pledger.health.fhir.identity import are_several
from p2pledger.health.fhir.origins import UNKNOWN
from p2pledger.health.fhir.sensitivity import Label, plain
from p2pledger.health.records.commitments import FHIR_JSON, RecordRef
from p2pledger.health.vocabulary import Months
from p2pledger.primitives.errors import Rejected
from p2pledger.records.manifest import Manifest, ManifestEntry
from p2pledger.records.vault import Vault
from p2pledger.records.version_history import Lineage, last_versions
from p2pledger.records.wholes import Whole

Copies = Sequence[tuple[Manifest, ManifestEntry]]
"""The latest version of each copy of one record."""


def loss_copies(manifests: Sequence[Manifest], vault: Vault | None, *, ties_unreadable: bool = True) -> list[Copies]:
    """Return the copies of each such record in a chart. Pass the `vault` if it can decrypt them. This call blocks.

    With `ties_unreadable`, a damaged record without an id counts as a copy of all that have its identifier.
    """
    marked = {one.batch_id for one in manifests if one.is_during_loss}
    if not marked:
        return []
    lineage, sources = Lineage(manifests), {one.batch_id: one.sources for one in manifests}
    by_name = defaultdict[tuple[str, str], list[tuple[Manifest, ManifestEntry]]](list)
    for manifest, entry in last_versions(manifests):
        if entry.resource_id:
            by_name[entry.resource_type, entry.resource_id].append((manifest, entry))

    def is_due_to_loss(some: Copies) -> bool:
        firsts = {*_first_batches(some, lineage)}
        return len(firsts) > 1 and not firsts.isdisjoint(marked)

    def by_server(some: Copies) -> list[Copies]:
        """Group the records by FHIR server if they come from several, because two can assign the same id."""
        groups = defaultdict[str, list[tuple[Manifest, ManifestEntry]]](list)
        for manifest, entry in some:
            groups[sources[manifest.batch_id].get(entry.index, "")].append((manifest, entry))
        return [*groups.values()] if are_several({*groups}) else [some]

    def copies_among(some: Copies) -> list[Copies]:
        if some[0][1].fhir_id or vault is None:
            return [some]
        # Without an id, the name is an identifier, which all results of one order may share.
        return [*filter(is_due_to_loss, _alike(some, vault, lineage, ties_unreadable=ties_unreadable))]

    namesakes = (group for some in by_name.values() if len(some) > 1 for group in by_server(some))
    return [copies for some in namesakes if is_due_to_loss(some) for copies in copies_among(some)]


def _first_batches(some: Copies, lineage: Lineage) -> list[bytes]:
    return [lineage.first(manifest.ref(entry.index)).batch_id for manifest, entry in some]


def _alike(some: Copies, vault: Vault, lineage: Lineage, *, ties_unreadable: bool) -> list[Copies]:
    """Group records as an ingest matches them: by their code, but the values of a series only by their content."""
    by_code, by_content = (defaultdict[str, list[tuple[Manifest, ManifestEntry]]](list) for _ in range(2))
    unreadable = []
    for manifest, entry in some:
        try:
            resource = parsed(vault.open_entry(manifest, entry)).resource if entry.media_type == FHIR_JSON else {}
        except Rejected:
            unreadable += [(manifest, entry)] if ties_unreadable else []
            continue
        by_code[json.dumps(resource.get("code"), sort_keys=True)].append((manifest, entry))
        by_content[json.dumps(resource, sort_keys=True)].append((manifest, entry))
    groups, in_series = list[Copies](), set[bytes]()
    for group in by_code.values():
        counts = Counter(firsts := _first_batches(group, lineage))
        groups.append([one for one, first in zip(group, firsts, strict=True) if counts[first] == 1])
        in_series.update(entry.object for (_, entry), first in zip(group, firsts, strict=True) if counts[first] > 1)
    groups += (group for group in by_content.values() if any(entry.object in in_series for _, entry in group))
    return [[*group, *unreadable] for group in groups or [()]]


def shared_labels(groups: Iterable[Copies]) -> dict[RecordRef, set[Label]]:
    """Return for each copy the labels that it lacks and another one has."""
    found = dict[RecordRef, set[Label]]()
    for some in groups:
        labels = {label for _, entry in some for label in plain(entry.labels)} - {"N"}
        for manifest, entry in some:
            found.setdefault(manifest.ref(entry.index), set()).update(labels.difference(plain(entry.labels)))
    return found


def shared_wholes(
    groups: Sequence[Copies], manifests: Sequence[Manifest], wholes: Mapping[RecordRef, Collection[Whole]]
) -> dict[RecordRef, frozenset[Whole]]:
    """Give all versions of each copy the wholes that the other copies have."""
    found = dict[RecordRef, frozenset[Whole]]()
    if groups:
        lineage = Lineage(manifests)
        for refs in ([manifest.ref(entry.index) for manifest, entry in some] for some in groups):
            for ref in refs:
                if shared := frozenset(one for other in refs if other != ref for one in wholes.get(other, ())):
                    found |= dict.fromkeys((ref, *lineage.others([ref])), shared.union(found.get(ref, ())))
    return found


def leaf_wholes(groups: Sequence[Copies], periods: Collection[Months]) -> dict[RecordRef, set[Whole]]:
    """Return each copy's class and authors, and its month if that is in one of these hidden periods."""
    copies = {one.ref(entry.index): (one, entry) for some in groups for one, entry in some}
    batches = {one.batch_id: one for one, _ in copies.values()}
    leaves = {one.ref(leaf.index): leaf for one in batches.values() for leaf in one.leaves()}
    stated = dict[RecordRef, set[Whole]]()
    for ref, (_, entry) in copies.items():
        leaf = leaves[ref]
        stated[ref] = {
            Whole(classes=frozenset(filter(None, [leaf.resource_class])), compartments=frozenset(leaf.compartments)),
            Whole(authors=frozenset(leaf.authors), is_in_doubt=UNKNOWN in entry.authors),
            *([Whole(month=leaf.month)] if any(first <= leaf.month <= last for first, last in periods) else ()),
        }
    return stated
