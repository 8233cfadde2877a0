"""Put records from several sources into one order: the one that `_sort` asks for, or else the newest first.

Each source ranks its own results by the same rule, so the sources can be merged by their ranks alone, without fetching
the records of later pages.
"""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import lru_cache
from typing import TypeAlias, TypeVar

from p2pledger.health.fhir.clinical_dates import clinical_date
from p2pledger.health.fhir.dates import instants
from p2pledger.health.fhir.search.definitions import PARAMETERS, SearchParameter
from p2pledger.health.fhir.search.matching import can_evaluate, sort_values
from p2pledger.health.fhir.spans import Resource
from p2pledger.primitives.errors import InvalidInput

T = TypeVar("T")
Rank: TypeAlias = tuple[str, ...]
"""One string for each sort key, empty if the record has no value. The strings compare as the values do."""
_MS_MAX = 10**15
"""An upper bound on the distance of any FHIR date from 1970, in milliseconds."""
_TEXT_MAX = 128


@dataclass(frozen=True, slots=True)
class Ranking:
    """A sort order, together with the ranks of one source's results."""

    sort: str = ""
    """The value of `_sort`. Empty for clinical order: the Patient, then the newest first, then undated records."""
    keys: tuple[tuple[SearchParameter, bool], ...] = ()
    """The parameters in `sort`, each with whether it is descending."""
    ranks: dict[str, Rank] = field(default_factory=dict)
    """The rank of each result, by its key in `Page.order`. The source fills this in."""

    @staticmethod
    def of(resource_type: str, sort: str) -> "Ranking | None":
        """Return an empty ranking, or None if only the source's own server can sort in this way."""
        keys = []
        for key in sort.split(",") if sort else ():
            parameter = PARAMETERS.get(resource_type, {}).get(key.removeprefix("-"))
            # Ids, and so references, are local to a source.
            if parameter is None or not can_evaluate(parameter) or parameter.kind == "reference" or key.endswith("_id"):
                return None
            keys.append((parameter, key.startswith("-")))
        return Ranking(sort, tuple(keys))

    @property
    def width(self) -> int:
        """The number of texts in each rank."""
        return len(self.keys) or 1

    def rank(self, resource: Resource) -> Rank:
        """Return a record's rank."""
        if self.keys:
            return tuple(_key_text(parameter, is_descending, resource) for parameter, is_descending in self.keys)
        try:
            return clinical_rank(resource["resourceType"], clinical_date(resource))
        except InvalidInput:
            return ("",)

    def sorted(self, results: Iterable[T], name: Callable[[T], str], rank: Callable[[T], Rank]) -> list[T]:
        """Return the results in order, and remember their ranks. Results of equal rank are ordered by name."""
        found = sorted(results, key=name)
        self.ranks.update((name(one), rank(one)) for one in found)
        return self.merged(found, lambda one: self.ranks[name(one)])

    def merged(self, results: Sequence[T], rank: Callable[[T], Rank]) -> list[T]:
        """Return the results in order. Those of equal rank stay as they are, and those without a value come last."""
        found = [(rank(one), one) for one in results]
        for place in reversed(range(self.width)):
            valued = [pair for pair in found if pair[0][place]]
            valued.sort(key=lambda pair: pair[0][place], reverse=self.keys[place][1] if self.keys else True)
            found = valued + [pair for pair in found if not pair[0][place]]
        return [one for _, one in found]


def clinical_rank(resource_type: str, date: str | None) -> Rank:
    """Return the rank in clinical order of a record with this clinical date."""
    return (_time_text(_MS_MAX) if resource_type == "Patient" else date_text(date),)


@lru_cache(maxsize=16_384)
def date_text(date: str | None) -> str:
    """Return a text that compares as the start of this FHIR date does, in any time zone. Empty if it is invalid."""
    with suppress(InvalidInput):
        return _time_text(instants(date, "date")[0])
    return ""


def _time_text(time_ms: float) -> str:
    return f"{int(min(max(time_ms, -_MS_MAX), _MS_MAX)) + _MS_MAX:016d}"


def _key_text(parameter: SearchParameter, is_descending: bool, resource: Resource) -> str:
    values = sort_values(parameter, resource)
    if not values:
        return ""
    value = (max if is_descending else min)(values)
    if parameter.kind == "date":
        return _time_text(value)
    return ("\t".join(value) if parameter.kind == "token" else str(value))[:_TEXT_MAX]
