"""Describe a vault's records by their links, with those that only an earlier version or another copy has."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from p2pledger.health.fhir.belonging import RecordTies
from p2pledger.health.fhir.identity import are_several
from p2pledger.health.fhir.inheritance import Link
from p2pledger.health.fhir.origins import UNKNOWN
from p2pledger.health.fhir.ties import Tie
from p2pledger.health.records.commitments import RecordRef
from p2pledger.records.loss_copies import Copies
from p2pledger.records.manifest import Manifest, ManifestEntry
from p2pledger.records.version_history import Lineage


@dataclass(frozen=True, slots=True)
class LinkedRecord:
    """One version of a record. If it cannot be decrypted, `ties` has only what its manifest says."""

    ref: RecordRef
    entry: ManifestEntry
    ties: RecordTies
    is_readable: bool
    source: str
    """The FHIR server that it came from, if that is known."""
    moved_from: RecordRef | None = None
    """The same record in the chart of a former duplicate."""


def with_carried_links(
    stored: Sequence[LinkedRecord], manifests: Sequence[Manifest], copies: Iterable[Copies]
) -> list[LinkedRecord]:
    """Return a chart's records, with the links that a loss has kept an ingest from carrying over."""
    lineage = Lineage(manifests)
    before = {later: one for one in stored if (later := lineage.later(one.ref))}
    latest = [one for one in stored if lineage.later(one.ref) is None]
    tagged = {one.ref for one in latest if one.ties.keeps_earlier_links}
    stored = [_with_earlier(one, before, lineage) if one.ref in tagged else one for one in stored]
    twice = _stored_twice(latest) | {one.ref(entry.index) for (one, entry), *_ in copies}
    return [
        with_link(one, Tie.VERSION, Link(one.ties.kind, one.ties.id)) if one.ref in twice else one for one in stored
    ]


def _with_earlier(record: LinkedRecord, before: Mapping[RecordRef, LinkedRecord], lineage: Lineage) -> LinkedRecord:
    """Add the links of a record's earlier versions, back to the one that was replaced while it was damaged."""
    version = record
    while version.ties.keeps_earlier_links or not version.is_readable:
        if version.ref not in before:  # It is the first version, or the one before it is in a lost batch.
            return record if lineage.first(version.ref) == version.ref else replace(record, is_readable=False)
        version = before[version.ref]
        ties = record.ties.with_earlier(version.ties)
        record = replace(record, ties=ties, is_readable=record.is_readable and version.is_readable)
    return record


def _stored_twice(latest: Iterable[LinkedRecord]) -> set[RecordRef]:
    """Return one copy of each record that was ingested again as a new one, unless it names another visit.

    Protocol version 1 stores every correction as a new record, and an allergy must not be hidden with the visit that it
    was misfiled under.
    """
    by_name = defaultdict[tuple[str, str], list[LinkedRecord]](list)
    for one in latest:
        if one.entry.fhir_id:
            by_name[one.ties.kind, one.ties.id].append(one)
    same = [some for some in by_name.values() if len(some) > 1 and not are_several({one.source for one in some})]
    return {some[0].ref for some in same if len({one.entry.encounter or UNKNOWN for one in some} - {UNKNOWN}) < 2}


def with_link(record: LinkedRecord, tie: Tie, link: Link) -> LinkedRecord:
    """Return a record with one more link."""
    return replace(record, ties=replace(record.ties, links=(*record.ties.links, (tie, link))))


def has_unreadable_visit(stored: Iterable[LinkedRecord]) -> bool:
    """Return whether the numbers of any visit are unknown."""
    return any(one.ties.kind == "Encounter" and not one.is_readable for one in stored)
