"""Work out which records belong to a visit or to another record, so that they are hidden with it.

This follows the references along which labels spread (`inheritance`), with one difference. A label reaches whatever
could reveal it, but a restriction covers only what exists for nothing else: a blood sample that a visible test uses too
stays visible. docs/consents.md has a table of examples.

Callers supply the records, and say which of them the patient has named.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TypeVar

from p2pledger.health.fhir.code_tables import codings
from p2pledger.health.fhir.compartments import ResourceClass, further_classes
from p2pledger.health.fhir.correction_tags import LINKS, VISIT, corrections_of
from p2pledger.health.fhir.inheritance import Link, RecordLinks, links, links_in, spread_to_heirs, steps_from_referrer
from p2pledger.health.fhir.origins import UNKNOWN, visit_references
from p2pledger.health.fhir.refiled_visits import visit_numbers
from p2pledger.health.fhir.resources import listed
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.health.fhir.ties import LETTERS, LISTED_PARTS, MEMBERS, Tie, origin_ties

M = TypeVar("M")
_IN_PLACE_OF_VISIT = (Tie.ORDER, Tie.SOURCE, Tie.MEMBER)
_DESCRIBING = {"Provenance": "target", "DocumentManifest": "content", "AppointmentResponse": "appointment"}
"""The types that only describe other records, each with the element that names those."""


@dataclass(frozen=True, slots=True)
class RecordTies:
    """All that the graph needs to know about one record."""

    kind: str
    id: str
    names: frozenset[str]
    links: tuple[tuple[Tie, Link], ...] = ()
    is_lasting: bool = False
    """Whether it is on the problem list, and so does not exist only for the visits that list it."""
    is_corrected: bool = False
    """Whether a correction has taken it out of a hidden visit."""
    classes: frozenset[ResourceClass] = frozenset()
    """Its `further_classes`."""
    numbers: tuple[str, ...] = ()
    """Its `visit_numbers`."""
    keeps_earlier_links: bool = False
    """Whether it has replaced a damaged version, so that `with_earlier` applies."""

    @staticmethod
    def of(item: ExtractedResource) -> "RecordTies":
        """Classify a record's references. A visit that is given only in words gets the name UNKNOWN."""
        resource, kind = item.resource, item.resource_type
        named = (x for one in visit_references(resource) for x in [*links_in(one, "")] or [Link(None, UNKNOWN)])
        visits = [(Tie.VISIT, Link("Encounter", one.name)) for one in named if one.kind in (None, "Encounter")]
        others = [one for link in item.derived(links) for one in _ties(item, link)]
        others += (*origin_ties(kind, item.derived(links)), *_members(item))
        found = dict.fromkeys((*visits, *(one for one in others if not visits or one[0] not in _IN_PLACE_OF_VISIT)))
        is_lasting = any(code == "problem-list-item" for _, code in codings(resource.get("category")))
        return RecordTies(
            kind,
            str(resource.get("id")),
            item.derived(RecordLinks.of).names,
            (*found,),
            is_lasting,
            is_corrected=VISIT in corrections_of(resource),
            classes=further_classes(resource),
            numbers=(*sorted(visit_numbers(resource)),),
            keeps_earlier_links=LINKS in corrections_of(resource),
        )

    def with_earlier(self, earlier: "RecordTies") -> "RecordTies":
        """Add what an update would have kept of an earlier version. A visit that this one names replaces that one's."""
        has_visit = any(one.name != UNKNOWN for one in self.targets(Tie.VISIT))
        kept = (one for one in earlier.links if not has_visit or one[0] not in (Tie.VISIT, *_IN_PLACE_OF_VISIT))
        return replace(
            self,
            names=self.names | earlier.names,
            links=(*dict.fromkeys((*self.links, *kept)),),
            classes=self.classes | earlier.classes,
            numbers=(*sorted({*self.numbers, *earlier.numbers}),),
        )

    def targets(self, *ties: Tie) -> list[Link]:
        """Return the references of these kinds."""
        return [link for tie, link in self.links if tie in ties]


def _ties(item: ExtractedResource, link: Link) -> Iterator[tuple[Tie, Link]]:
    kind = item.resource_type
    if kind in LETTERS and link.element in ("target", "targetReference"):
        yield Tie.VERSION, Link(link.kind or kind, link.name)
    elif link.element == _DESCRIBING.get(kind) or (link.element == "item" and _is_submission_set(item)):
        yield Tie.SUBJECT, link
    elif link.kind != "Encounter":
        yield Tie.USE, link


def _members(item: ExtractedResource) -> Iterator[tuple[Tie, Link]]:
    """Yield the results of a report or panel. One that is contained, or given only in words, gets the name UNKNOWN."""
    element = MEMBERS.get(item.resource_type)
    for one in listed(item.resource, element) if element else ():
        found = [*links_in(one, "")] if isinstance(one, dict) else []
        yield from ((Tie.MEMBER, Link(x.kind or "Observation", x.name)) for x in found or [Link(None, UNKNOWN)])


def _is_submission_set(item: ExtractedResource) -> bool:
    return item.resource_type == "List" and any(x == "submissionset" for _, x in codings(item.resource.get("code")))


def with_refiled_visits(records: Sequence[RecordTies]) -> list[RecordTies]:
    """Return the records of two separated charts, with each visit tied to those that have its number.

    One of them may be the other, filed again during the merge. A stay's number names the stay, and not its wards.
    """
    wards, stays = defaultdict[str, list[str]](list), defaultdict[str, list[str]](list)
    for record in records:
        for number in record.numbers:
            (wards if record.targets(Tie.VISIT) else stays)[number].append(record.id)

    def tied(record: RecordTies) -> RecordTies:
        same = (name for number in record.numbers for name in stays.get(number, wards[number]) if name != record.id)
        return replace(record, links=(*record.links, *((Tie.VISIT, Link("Encounter", name)) for name in same)))

    return [tied(one) if one.numbers else one for one in records]


def may_have_part(whole: str, part: str) -> bool:
    """Return whether a record of the type `part` can exist only for one of the type `whole` that refers to it."""
    if (whole, part) in LISTED_PARTS:
        return True
    if part in ("Condition", "Procedure"):
        return whole == "Encounter"
    return part != "Encounter" and bool(steps_from_referrer(whole, part, is_wide=False))


def may_follow(whole: str, other: str) -> bool:
    """Return whether a record of the type `other` can describe or replace one of the type `whole`, in any visit."""
    if other == "AppointmentResponse":
        return whole == "Appointment"
    return other in _DESCRIBING or (whole in LETTERS and other in (*LETTERS, "List"))


def _is_part(whole: RecordTies, link: Link, part: RecordTies) -> bool:
    """A value that is computed from a result, or comments on it, does not make that result its part."""
    if element := LISTED_PARTS.get((whole.kind, part.kind)):
        return link.element == element
    is_listed = link.element in ("result", "hasMember") if part.kind == "Observation" else link.element != "focus"
    return is_listed and not part.is_lasting and may_have_part(whole.kind, part.kind)


class ChartGraph:
    """The references between some records of one chart. Records are known by their positions."""

    def __init__(self, records: Sequence[RecordTies], current: Mapping[int, int]) -> None:
        """`current` maps each earlier version to the current one, which alone is the target of references."""
        self.records, self._current = records, current
        self._places = defaultdict[str, list[int]](list)
        for place, record in enumerate(records):
            for name in () if place in current else record.names:
                self._places[name].append(place)

    def visits(self, place: int) -> list[str]:
        """Return the ids of a record's visits, then of those that enclose them. UNKNOWN stands for a missing one."""
        found, reached = dict[str, None](), [place]
        for one in reached:  # The list grows while we go through it.
            if self.records[one].kind == "Encounter":
                found[self.records[one].id] = None
            for link in self.records[one].targets(Tie.VISIT):
                if not (targets := self._resolve(link)):
                    found |= dict.fromkeys([UNKNOWN] if "|" in link.name else [link.name, UNKNOWN])
                reached += (target for target in targets if target not in reached)
        return [*found]

    def sources(self, place: int) -> list[int]:
        """Return the targets of a record's SOURCE ties."""
        return [one for link in self.records[place].targets(Tie.SOURCE) for one in self._resolve(link)]

    def orders(self, place: int) -> list[int]:
        """Return the records whose visit counts for one that names none: its orders, their orders, and so on."""
        return self._reached(place, Tie.ORDER)

    def enclosing(self, place: int) -> list[int]:
        """Return the positions of a record's visits, and of those that enclose them."""
        return self._reached(place, Tie.VISIT)

    def members(self, place: int) -> list[int]:
        """Return the results of a report or panel that names no visit, and those of its panels."""
        return self._reached(place, Tie.MEMBER)

    def _reached(self, place: int, tie: Tie) -> list[int]:
        reached = [place]
        for one in reached:  # The list grows while we go through it.
            for link in self.records[one].targets(tie):
                reached += (target for target in self._resolve(link) if target not in reached)
        return reached[1:]

    def is_corrected(self, place: int) -> bool:
        """Return whether a correction has taken a record, or one of its `visits`, out of a hidden visit."""
        visits = (one for name in self.visits(place) for one in self._resolve(Link("Encounter", name)))
        return any(self.records[one].is_corrected for one in (place, *visits))

    def has_several_visits(self, place: int) -> bool:
        """Return whether a record names more than one visit, as a bill may."""
        named = self.records[place].targets(Tie.VISIT)
        return len({one for link in named for one in self._resolve(link) or [-1]}) > 1

    def hidden_with(
        self, by_name: Callable[[int], set[M]], by_visit: Callable[[int], set[M]], is_doubt: Callable[[M], bool]
    ) -> list[set[M]]:
        """Return the exclusions that reach each record, given those that name it and those that name its `visits`.

        `is_doubt` recognises the exclusion of a record that might belong to any of the excluded visits.
        """
        places, (parts, followers, sourced) = range(len(self.records)), self._edges()
        # Excluding an Encounter as a single record does not exclude the visit.
        marks = [set() if self.records[one].kind == "Encounter" else set(by_name(one)) for one in places]
        independent = {*places}.difference(*parts.values())
        _spread(marks, parts, followers, independent)
        of_visits = [by_visit(place).union(*map(by_visit, self.orders(place))) for place in places]
        new = [*enumerate(self._with_members(of_visits, is_doubt))]
        # A report that is hidden only by its results does not pass the exclusion of one of them on to the others.
        own = {place: self.members(place) for place, found in new if found and not of_visits[place]}
        parts = {whole: [x for x in some if x not in own.get(whole, ())] for whole, some in parts.items()}
        visits = {mark for _, found in new for mark in found}
        independent.update(x for x in places if self.records[x].targets(Tie.VISIT))
        while new:
            for place, found in new:
                marks[place] |= found
            _spread(marks, parts, followers, independent)
            new = [(place, found) for source, place in sourced if (found := (marks[source] & visits) - marks[place])]
        return marks

    def _with_members(self, own: Sequence[set[M]], is_doubt: Callable[[M], bool]) -> list[set[M]]:
        """Return each record's exclusions. A report or panel gains those of its results, if each of them has any.

        If a result is hidden only in doubt, so is the report, and the reader is then told that something is missing.
        """
        named = ((place, record.targets(Tie.MEMBER)) for place, record in enumerate(self.records))
        members = {place: [*map(self._resolve, some)] for place, some in named if some}
        marks, has_changed = [*own], True
        while has_changed:  # A report can consist of panels.
            has_changed = False
            for place, some in members.items():
                found = [{mark for one in targets for mark in marks[one]} for targets in some]
                found = [one for one in found if all(map(is_doubt, one))] or found
                if all(found) and not all(one <= marks[place] for one in found):
                    marks[place], has_changed = marks[place].union(*found), True
        return marks

    def _edges(self) -> tuple[Mapping[int, list[int]], Mapping[int, list[int]], set[tuple[int, int]]]:
        """Return each record's parts, the records that are hidden with it in any case, and (source, record) pairs."""
        parts, followers = defaultdict[int, list[int]](list), defaultdict[int, list[int]](list)
        stemming = {tie: set[tuple[int, int]]() for tie in (Tie.WHOLE, Tie.SOURCE)}
        for earlier, current in self._current.items():
            followers[current].append(earlier)
        for place, record in enumerate(self.records):
            for tie, link, target in ((*one, x) for one in record.links for x in self._resolve(one[1])):
                if tie in (Tie.SUBJECT, Tie.VERSION):
                    followers[target].append(place)
                if tie is Tie.VERSION and place not in self._current:
                    followers[place].append(target)
                if tie is Tie.USE and place not in self._current and _is_part(record, link, self.records[target]):
                    parts[place].append(target)
                if tie in stemming and target != place:
                    stemming[tie].add((target, place))
        # A hidden report's result must not stay visible because it was computed from a visible one.
        in_lists = {one for some in parts.values() for one in some}
        in_lists.update(earlier for earlier, current in self._current.items() if current in in_lists)
        unlisted = ((x, y) for x, y in stemming[Tie.WHOLE] if y not in in_lists)
        for whole, part in [(x, y) for x, y in unlisted if x not in parts.get(self._current.get(y, y), ())]:
            parts[whole].append(part)
        sourced = {(x, y) for x, y in stemming[Tie.SOURCE] if y not in in_lists}
        # A measurement that is merely taken from a report's study does not keep that study visible.
        owned = {x for whole, some in parts.items() for x in some if (x, whole) not in sourced}
        for source, place in sourced:
            parts[place] = [x for x in parts[place] if x != source or x not in owned]
        return parts, followers, sourced

    def _resolve(self, link: Link) -> list[int]:
        return [one for one in self._places.get(link.name, ()) if link.kind in (None, self.records[one].kind)]


def _spread(
    marks: list[set[M]], parts: Mapping[int, list[int]], followers: Mapping[int, list[int]], independent: set[int]
) -> None:
    """Pass exclusions on to followers, and to the parts that no visible record uses, directly or through others."""
    spread_to_heirs(marks, followers)
    in_use = {one for one in independent if not marks[one]}
    waiting = [*in_use]
    while waiting:
        new = {one for one in parts.get(waiting.pop(), ()) if not marks[one] and one not in in_use}
        in_use |= new
        waiting += new
    spread_to_heirs(marks, {whole: [one for one in some if one not in in_use] for whole, some in parts.items()})
    if any(not marks[one] <= marks[follower] for one, some in followers.items() for follower in some):
        _spread(marks, parts, followers, independent)  # The letter that replaces a part has parts of its own.
