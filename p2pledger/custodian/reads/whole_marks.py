"""Spread exclusions along a chart's links, and in doubt along the links that are lost or cannot be read."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from p2pledger.custodian.reads.linked_records import LinkedRecord, has_unreadable_visit
from p2pledger.health.fhir.belonging import ChartGraph, may_follow, may_have_part
from p2pledger.health.fhir.origins import UNKNOWN
from p2pledger.health.fhir.ties import TIED_TYPES, Tie, possible_ties
from p2pledger.health.records.commitments import RecordRef, record_handle
from p2pledger.records.manifest import copies_of, encounter_name
from p2pledger.records.version_history import Lineage
from p2pledger.records.wholes import Whole

Wholes = Mapping[RecordRef, frozenset[Whole]]


class _Shape(NamedTuple):
    """What a manifest tells about the links that a record could have."""

    kind: str
    names_visit: bool
    has_known_links: bool


_LOST_SHAPES = tuple(_Shape(kind, names_visit=False, has_known_links=False) for kind in (*TIED_TYPES, "Appointment"))
"""The records in a lost batch that could pass an exclusion on."""


def joined(first: Wholes, second: Wholes) -> Wholes:
    """Return what each record belongs to by either."""
    return {**first, **{ref: first.get(ref, frozenset()) | wholes for ref, wholes in second.items()}}


def marked_wholes(
    stored: Sequence[LinkedRecord],
    lineage: Lineage,
    handles: Mapping[str, bytes],
    excluded: Whole,
    *,
    lacks_links: bool = False,
) -> Wholes:
    """Return what each record belongs to, out of what is excluded. `lacks_links` says that a batch may be lost."""
    places = {one.ref: place for place, one in enumerate(stored)}
    later = ((place, lineage.later(ref)) for ref, place in places.items())
    graph = ChartGraph([one.ties for one in stored], {x: places[ref] for x, ref in later if ref and ref in places})

    def by_name(place: int) -> set[Whole]:
        one = stored[place]
        first, copies = lineage.first(one.moved_from or one.ref), handles.get(copies_of(one.entry), b"")
        return excluded.record_among(record_handle(first.batch_id, first.index), copies)

    lacks_visits = lacks_links or has_unreadable_visit(stored)

    def by_known_visits(place: int) -> set[Whole]:
        in_leaf, visits = stored[place].entry.encounter or UNKNOWN, graph.visits(place)
        found = excluded.visits_among(handles.get(encounter_name(x), b"") for x in {in_leaf, *visits} - {UNKNOWN})
        if UNKNOWN not in visits or not excluded.encounters:
            return found
        if (is_corrected := graph.is_corrected(place)) or stored[place].entry.encounter == UNKNOWN:
            found.add(Whole(excluded.encounters).in_doubt(is_corrected=is_corrected))
        if lacks_visits or not stored[place].is_readable:
            found.add(Whole(excluded.encounters).by_lost_link())  # It may be a hidden visit, or a part of one.
        return found

    of_wards = defaultdict[str | None, set[Whole]](set)
    for place, one in enumerate(stored):
        if one.ties.kind == "Encounter":
            of_wards[one.entry.encounter] |= by_known_visits(place)

    def by_visit(place: int) -> set[Whole]:
        """A manifest names only the stay, so a record that cannot be read may belong to any of its wards."""
        one, found = stored[place], by_known_visits(place)
        if one.is_readable or one.ties.kind == "Encounter":
            return found
        return found | {whole.by_lost_link() for whole in of_wards[one.entry.encounter] - found}

    marks = graph.hidden_with(by_name, by_visit, lambda one: one.is_in_doubt)
    if lacks_links:
        _mark_parts_of_lost(stored, marks, lineage, excluded)
    else:
        _mark_possible_parts([_shape_of(one) for one in stored], marks)
    wholes = {one.ref: found for one, found in zip(stored, marks, strict=True)}
    wholes |= {copy: wholes[ref] | by_name(places[ref]) for copy, ref in lineage.originals.items() if ref in places}
    return {ref: frozenset(found) for ref, found in wholes.items() if found}


def _mark_parts_of_lost(
    stored: Sequence[LinkedRecord], marks: Sequence[set[Whole]], lineage: Lineage, excluded: Whole
) -> None:
    """Do what `_mark_possible_parts` does, in a chart that has also lost records of unknown types.

    Any of those may belong to an excluded visit, or be an excluded record that the rest of the chart lacks.
    """
    firsts, present = [lineage.first(one.ref) for one in stored], {one.ref for one in stored}
    missing = excluded.records - {record_handle(one.batch_id, one.index) for one in firsts if one in present}
    by_record = {Whole(records=missing, compartments=excluded.compartments).by_lost_link()} if missing else set()
    by_visit = {Whole(excluded.encounters).by_lost_link()} if excluded.encounters else set()
    for first, found in zip(firsts, marks, strict=True):
        if first not in present:  # Its first version, by which a restriction names it, is unknown.
            found.update(by_record)
    # A hidden record may list parts that are lost, so its links do not count as known.
    hidden = [(one, found) for one, found in zip(stored, marks, strict=True) if found]
    shapes = [*map(_shape_of, stored), *(_shape_of(one)._replace(has_known_links=False) for one, _ in hidden)]
    lost = [by_record | by_visit for _ in _LOST_SHAPES]
    _mark_possible_parts([*shapes, *_LOST_SHAPES], [*marks, *({*found} for _, found in hidden), *lost])


def _shape_of(record: LinkedRecord) -> _Shape:
    return _Shape(record.entry.resource_type, bool(record.entry.encounter), record.is_readable)


def _mark_possible_parts(shapes: Sequence[_Shape], marks: Sequence[set[Whole]]) -> None:
    """Mark as in doubt all that could be hidden with an excluded record, by links that cannot be decrypted."""
    doubts = {one: set[Whole]() for one in shapes}
    waiting = {(shape, whole.by_lost_link()) for shape, found in zip(shapes, marks, strict=True) for whole in found}
    while waiting:
        shape, whole = waiting.pop()
        for other, found in doubts.items():
            if whole not in found and _may_pass_on(shape, other, whole):
                found.add(whole)
                waiting.add((other._replace(has_known_links=False), whole))  # The graph has not followed its links.
    for shape, found in zip(shapes, marks, strict=True):
        found.update(doubts[shape])


def _may_pass_on(hidden: _Shape, other: _Shape, whole: Whole) -> bool:
    if hidden.has_known_links and other.has_known_links:
        return False
    if may_follow(hidden.kind, other.kind):
        return True
    is_part = not hidden.has_known_links and may_have_part(hidden.kind, other.kind)
    ties = possible_ties(hidden.kind, other.kind)
    if whole.encounters:
        return not other.names_visit and (is_part or bool(ties))
    return is_part or Tie.WHOLE in ties
