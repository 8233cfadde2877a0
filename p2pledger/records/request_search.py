"""Find the records of a chart that the chain would allow, grouped into as few access requests as possible.

The chain allows or denies a request as a whole. So each kind of record that a request can tell apart is tried alone,
and the allowed kinds are then joined for as long as the chain would still allow the result.

The search performs no I/O. It yields the groups that it wants judged, and is sent the verdicts.
"""

from collections.abc import Awaitable, Callable, Generator, Iterator, Sequence
from collections.abc import Set as AbstractSet
from itertools import compress
from typing import TypeAlias

from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.records.commitments import record_handle
from p2pledger.primitives.codec import Value
from p2pledger.primitives.ids import Millis
from p2pledger.primitives.limits import BREAK_GLASS_RECORDS_MAX
from p2pledger.records.chart_index import ChartIndex
from p2pledger.records.request_scope import DECLARED, RECORDS, declaration, months_of, needed
from p2pledger.wallet.consents import EVERYTHING, ConsentCard

_JOINS_TRIED = 8
"""How many earlier groups each group is tried with. Trying all would take quadratic time."""
_NAMED_MAX = 256
"""How many records one request can list."""
_BLANK = b"\xff" * 32


class RequestVariant(Value, frozen=True):
    """One way of making a request. The fields are arguments of `ask_for`."""

    card: ConsentCard | None
    declared: bool = False
    """Whether the request declares classes, months, authors and encounters, as a consent limited by these requires."""
    by_name: bool = False
    """Whether the request lists each record, as a consent limited to certain records requires."""


class RecordGroup(Value, frozen=True):
    """The records of one request."""

    variant: RequestVariant
    places: tuple[int, ...]
    """Their positions in the chart's index, in ascending order."""


class RequestTerms(Value, frozen=True):
    """What all requests of one search have in common."""

    organisation: bytes
    """The reader's organisation."""
    purpose: Purpose
    not_after_ms: int


_Steps: TypeAlias = Generator[Sequence[RecordGroup], Sequence[bool], list[RecordGroup]]


def variants(cards: Sequence[ConsentCard], *, by_name: bool = False) -> list[RequestVariant]:
    """Return all ways in which a request could be allowed, starting with those that declare the least."""
    ways = [(False, False), (True, False), *([(True, True)] if by_name else [])]
    return [RequestVariant(card, *way) for way in ways for card in (None, *cards)]


def unsigned_request(terms: RequestTerms, index: ChartIndex, variant: RequestVariant) -> AccessRequest:
    """Return the request that `ask_for` would build, with blanks for its id, key, commitments and signature.

    Those would cost far more than a decision does. Raise InvalidInput if the request would declare too much.
    """
    card, entries = variant.card, index.entries
    said = needed(card, index).union(DECLARED if variant.declared else (), RECORDS if variant.by_name else ())
    named = declaration(index, said) if said else EVERYTHING
    return AccessRequest(
        access_id=bytes(16),
        organisation=terms.organisation,
        pid=index.pid,
        basis=None if card is None else card.consent_id,
        purpose=terms.purpose,
        actor_opening=None if card is None else card.actor,
        scope_commit=_BLANK,
        n_records=len(entries),
        compartments=tuple(sorted({handle for entry in entries for handle in entry.compartments})),
        labels=tuple(sorted({handle for entry in entries for handle in entry.labels})),
        months=months_of(index) if "months" in said else None,
        reader_eph_x25519=_BLANK,
        pop=bytes(64),
        not_after_ms=Millis(terms.not_after_ms),
        reason_commit=_BLANK if terms.purpose == "BTG" else None,
        classes=tuple(sorted(named.classes)),
        records=tuple(sorted(named.records)),
        authors=tuple(sorted(named.authors)),
        encounters=tuple(sorted(named.encounters)),
    )


class RequestSearch(Value, frozen=True):
    """The search of one chart for one reader."""

    index: ChartIndex
    purpose: Purpose
    variants: Sequence[RequestVariant]
    """Each is tried on the records that no earlier one has covered."""
    named: AbstractSet[bytes] = frozenset()
    """The handles of records that a consent names. Each of these is a kind of its own.

    If it is not known which they are, every record is one in a request that lists them.
    """

    def run(self, is_allowed: Callable[[RecordGroup], bool]) -> list[RecordGroup]:
        """Return the allowed groups, given a function that judges one."""
        steps = self._steps()
        try:
            groups = next(steps)
            while True:
                groups = steps.send([is_allowed(group) for group in groups])
        except StopIteration as end:
            return list(end.value)

    def allowed_places(self, is_allowed: Callable[[RecordGroup], bool]) -> frozenset[int]:
        """Return the places in the groups that `run` would return, without the work of joining those groups."""
        every = range(len(self.index.entries))
        left = set(every)
        for variant in self.variants:
            if not left:
                break
            left.difference_update(*[kind.places for kind in self._kinds(sorted(left), variant) if is_allowed(kind)])
        return frozenset(every).difference(left)

    async def run_remotely(
        self, are_allowed: Callable[[Sequence[RecordGroup]], Awaitable[Sequence[bool]]]
    ) -> list[RecordGroup]:
        """Return the allowed groups, given a function that has several judged at once."""
        steps = self._steps()
        try:
            groups = next(steps)
            while True:
                groups = steps.send(await are_allowed(groups))
        except StopIteration as end:
            return list(end.value)

    def _steps(self) -> _Steps:
        left, found = set(range(len(self.index.entries))), list[RecordGroup]()
        for variant in self.variants:
            if not left:
                break
            kinds = list(self._kinds(sorted(left), variant))
            allowed = list(compress(kinds, (yield kinds)))
            found += yield from _joined((yield from _halved(allowed)))
            left.difference_update(*(kind.places for kind in allowed))
        return found

    def _kinds(self, places: Sequence[int], variant: RequestVariant) -> Iterator[RecordGroup]:
        """Group the records that a request cannot tell apart, and split the groups that are too large for one."""
        kinds: dict[object, list[int]] = {}
        for place in places:
            is_alone = variant.by_name and not self.named
            kinds.setdefault(place if is_alone else self._declaration(place, variant), []).append(place)
        most = BREAK_GLASS_RECORDS_MAX if self.purpose == "BTG" else _NAMED_MAX if self.named else len(places)
        for kind in kinds.values():
            yield from (RecordGroup(variant, tuple(kind[at : at + most])) for at in range(0, len(kind), most))

    def _declaration(self, place: int, variant: RequestVariant) -> object:
        entry = self.index.entries[place]
        handle = record_handle(entry.ref.batch_id, entry.ref.index) if self.named else None
        plain = (
            entry.compartments,
            entry.labels,
            entry.related_classes,
            entry.wholes,
            handle if handle in self.named else None,
        )
        return (*plain, entry.month, entry.authors, entry.encounter, entry.class_handle) if variant.declared else plain


def _halved(kinds: list[RecordGroup]) -> _Steps:
    """Bisect allowed kinds into allowed unions. A union can match an exception that none of its kinds matches."""
    if len(kinds) <= 1:
        return kinds
    whole = _union(kinds)
    if (yield [whole])[0]:
        return [whole]
    middle = len(kinds) // 2
    return (yield from _halved(kinds[:middle])) + (yield from _halved(kinds[middle:]))


def _joined(groups: Sequence[RecordGroup]) -> _Steps:
    """Join the groups that the chain would also allow together."""
    found = list(groups[:1])
    for group in groups[1:]:
        first = max(len(found) - _JOINS_TRIED, 0)
        wider = [_union([earlier, group]) for earlier in found[first:]]
        allowed = next(compress(range(len(wider)), (yield wider)), None)
        if allowed is None:
            found.append(group)
        else:
            found[first + allowed] = wider[allowed]
    return found


def _union(groups: Sequence[RecordGroup]) -> RecordGroup:
    return RecordGroup(groups[0].variant, tuple(sorted(place for group in groups for place in group.places)))
