"""Preview which records a reader would be allowed now, and group them into as few access requests as possible.

The chain allows or denies a request as a whole. So the organisation's own node is first asked about the whole chart,
and then about each group of records that a request can distinguish. Finally, allowed groups are merged as long as the
chain would still allow the result.
"""

from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial

import trio

from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.consent.purposes import Purpose
from p2pledger.network.dry_run_api import FORESEE_MAX
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import BoxKey, SigningKey
from p2pledger.primitives.errors import Code, InvalidInput
from p2pledger.primitives.ids import ChainId
from p2pledger.records.chart_index import ChartIndex, IndexEntry
from p2pledger.records.reader import ask_for
from p2pledger.wallet.consents import ConsentCard
from p2pledger.wallet.keyring import Persona

Foresee = Callable[[Sequence[AccessRequest]], Awaitable[Sequence[int]]]
"""A function that returns the decision code that each request would get."""

KINDS_MAX = 4_096
"""The most groups of similar records that an access preview distinguishes in one chart.

Records in further groups are left out of the preview.
"""
_NOT_AFTER_MS = 2**50
_NOBODY = SigningKey(bytes(32))
"""A dummy key for signing preview requests, which are never submitted."""


@dataclass(frozen=True, slots=True)
class RequestVariant:
    """One way of making a request: the consent card to present, and how much to declare."""

    card: ConsentCard | None
    declared: bool = False
    by_name: bool = False
    """Whether the request lists each record, which a consent that is limited to certain records requires.

    This field and `declared` are passed to `ask_for`.
    """


@dataclass(frozen=True, slots=True)
class AllowedGroup:
    """A group of records that one request would be allowed to read."""

    way: RequestVariant
    places: tuple[int, ...]
    """The records' positions in the chart's index."""


@dataclass(frozen=True, slots=True)
class PreviewQuery:
    """The subject of a preview: the reader's organisation, the purpose and the chart."""

    chain: ChainId
    organisation: bytes
    """The reader's organisation."""
    purpose: Purpose
    chart: ChartIndex


async def allowed(question: PreviewQuery, ways: Sequence[RequestVariant], foresee: Foresee) -> list[AllowedGroup]:
    """Return the groups of a chart's records that the reader would be allowed to read.

    Each request variant in `ways` is tried on the records that no earlier variant covered. Raises the errors of
    `foresee`.
    """
    left, found = set(range(len(question.chart.entries))), list[AllowedGroup]()
    for way in ways:
        parts = await _Search(question, way, foresee).of(sorted(left))
        found += parts
        left -= {place for part in parts for place in part.places}
        if not left:
            break
    return found


@dataclass(frozen=True, slots=True)
class _Search:
    """The search for allowed records using one `RequestVariant`."""

    question: PreviewQuery
    way: RequestVariant
    foresee: Foresee

    async def of(self, places: Sequence[int]) -> list[AllowedGroup]:
        if await self._is_allowed([places]) == [True]:
            return [AllowedGroup(self.way, tuple(places))]
        kinds = list(self._kinds(places))
        judged = await self._is_allowed(kinds)
        halves = await self._halved([kind for kind, is_allowed in zip(kinds, judged, strict=True) if is_allowed])
        return [AllowedGroup(self.way, tuple(part)) for part in await self._joined(halves)]

    async def _halved(self, kinds: Sequence[Sequence[int]]) -> list[list[int]]:
        """Bisect individually allowed groups into allowed unions. A union can match an exception that no group does."""
        if not kinds:
            return []
        whole = sorted(place for kind in kinds for place in kind)
        if len(kinds) == 1 or await self._is_allowed([whole]) == [True]:
            return [whole]
        middle = len(kinds) // 2
        return await self._halved(kinds[:middle]) + await self._halved(kinds[middle:])

    async def _joined(self, parts: Sequence[list[int]]) -> list[list[int]]:
        """Merge the parts that the chain would also allow together."""
        found: list[list[int]] = []
        for part in parts:
            wider = [sorted(one + part) for one in found]
            judged = await self._is_allowed(wider)
            if True in judged:
                found[judged.index(True)] = wider[judged.index(True)]
            else:
                found.append(part)
        return found

    def _kinds(self, places: Sequence[int]) -> Iterator[list[int]]:
        """Group the records that a request cannot distinguish, splitting groups that exceed the limit per request."""
        found: dict[object, list[int]] = {}
        for place in places:
            name = _declaration(self.question.chart.entries[place], place, self.way)
            if name in found or len(found) < KINDS_MAX:
                found.setdefault(name, []).append(place)
        most = limits.BREAK_GLASS_RECORDS_MAX if self.question.purpose == "BTG" else len(places)
        for kind in found.values():
            yield from (kind[start : start + most] for start in range(0, len(kind), most))

    async def _is_allowed(self, parts: Sequence[Sequence[int]]) -> list[bool]:
        found: list[bool] = []
        for start in range(0, len(parts), FORESEE_MAX):
            some = parts[start : start + FORESEE_MAX]
            requests = await trio.to_thread.run_sync(self._requests, some)
            asked = [request for request in requests if request is not None]
            codes = iter(await self.foresee(asked) if asked else ())
            found += [request is not None and next(codes) in self._good for request in requests]
        return found

    def _requests(self, parts: Sequence[Sequence[int]]) -> list[AccessRequest | None]:
        return [self._request(part) for part in parts]

    @property
    def _good(self) -> frozenset[int]:
        """The codes that count as allowed. A break-the-glass preview lacks its cosigner, who is added later."""
        return frozenset({Code.OK, Code.E_COSIGNERS} if self.question.purpose == "BTG" else {Code.OK})

    def _request(self, places: Sequence[int]) -> AccessRequest | None:
        """Build a preview request, or return None if its declarations do not fit."""
        question, way = self.question, self.way
        chart = question.chart
        part = ChartIndex(chart.pid, chart.custodian, tuple(chart.entries[place] for place in places))
        reader = Persona(question.organisation, bytes(16), _NOBODY, BoxKey(bytes(32)))
        make = partial(ask_for, reader, question.chain, part, question.purpose, _NOT_AFTER_MS, reason=b"foreseen")
        try:
            operation, _ = make(card=way.card, declared=way.declared, by_name=way.by_name)
            return decode(AccessRequest, encode(operation), limits.TRANSACTION_BYTES_MAX)
        except InvalidInput:
            return None


def _declaration(entry: IndexEntry, place: int, way: RequestVariant) -> object:
    if way.by_name:
        return place
    plain = (entry.compartments, entry.labels)
    return (*plain, entry.month, entry.authors, entry.encounter, entry.class_handle) if way.declared else plain
