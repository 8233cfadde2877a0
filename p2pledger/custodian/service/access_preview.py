"""Which records a reader would be allowed now, as the house's own node foresees it, and in how few requests.

What a request says of its records decides about all of them. So the whole chart is asked about first, then each kind of
record that a request can tell apart, and then as many of the allowed ones together as the chain would still allow.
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
"""The code of each decision."""

KINDS_MAX = 4_096
"""Kinds of records in one chart that are told apart; those beyond are left out."""
_NOT_AFTER_MS = 2**50
_NOBODY = SigningKey(bytes(32))
"""Signs what is never sent."""


@dataclass(frozen=True, slots=True)
class Way:
    """How a request can rest on a consent."""

    card: ConsentCard | None
    declared: bool = False
    by_name: bool = False
    """Both as `ask_for` takes them: consents that are limited to such things need them."""


@dataclass(frozen=True, slots=True)
class Reach:
    """Records that one request may be about."""

    way: Way
    places: tuple[int, ...]
    """In the chart's index."""


@dataclass(frozen=True, slots=True)
class Question:
    """Who asks about which chart."""

    chain: ChainId
    organisation: bytes
    """The reader's."""
    purpose: Purpose
    chart: ChartIndex


async def allowed(question: Question, ways: Sequence[Way], foresee: Foresee) -> list[Reach]:
    """The parts that would be allowed; what one way opens is not asked about again. Raises what `foresee` does."""
    left, found = set(range(len(question.chart.entries))), list[Reach]()
    for way in ways:
        parts = await _On(question, way, foresee).of(sorted(left))
        found += parts
        left -= {place for part in parts for place in part.places}
        if not left:
            break
    return found


@dataclass(frozen=True, slots=True)
class _On:
    """One way."""

    question: Question
    way: Way
    foresee: Foresee

    async def of(self, places: Sequence[int]) -> list[Reach]:
        if await self._is_allowed([places]) == [True]:
            return [Reach(self.way, tuple(places))]
        kinds = list(self._kinds(places))
        judged = await self._is_allowed(kinds)
        halves = await self._halved([kind for kind, is_allowed in zip(kinds, judged, strict=True) if is_allowed])
        return [Reach(self.way, tuple(part)) for part in await self._joined(halves)]

    async def _halved(self, kinds: Sequence[Sequence[int]]) -> list[list[int]]:
        """Kinds that are allowed each, in parts that are, too: an exception may touch what two of them say together."""
        if not kinds:
            return []
        whole = sorted(place for kind in kinds for place in kind)
        if len(kinds) == 1 or await self._is_allowed([whole]) == [True]:
            return [whole]
        middle = len(kinds) // 2
        return await self._halved(kinds[:middle]) + await self._halved(kinds[middle:])

    async def _joined(self, parts: Sequence[list[int]]) -> list[list[int]]:
        """Those together that the chain would also allow together."""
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
        """Records that a request cannot tell apart on this way, together; no more than one may be about."""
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
        """Whoever breaks the glass still has to find a colleague who signs as well."""
        return frozenset({Code.OK, Code.E_COSIGNERS} if self.question.purpose == "BTG" else {Code.OK})

    def _request(self, places: Sequence[int]) -> AccessRequest | None:
        """None where more would have to be declared than fits."""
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


def _declaration(entry: IndexEntry, place: int, way: Way) -> object:
    if way.by_name:
        return place
    plain = (entry.compartments, entry.labels)
    return (*plain, entry.month, entry.authors, entry.encounter, entry.class_handle) if way.declared else plain
