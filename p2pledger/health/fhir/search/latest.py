"""Tell which observations can be among the latest of their code, so that `$lastn` need not open the others."""

from collections import defaultdict
from collections.abc import Callable, Iterable
from math import inf
from typing import TypeAlias, TypeVar

from p2pledger.health.fhir.search.definitions import PARAMETERS, values_at
from p2pledger.health.fhir.search.matching import sort_values
from p2pledger.health.fhir.spans import Resource

T = TypeVar("T")
Codes: TypeAlias = tuple[str, ...]


def codes_of(observation: Resource) -> Codes:
    """Return an observation's codings, or else its text. Without either, it is like no other observation."""
    codings = (one for one in values_at(observation, ["code", "coding"]) if isinstance(one, dict) and "code" in one)
    coded = tuple(f"code {one.get('system', '')}|{one['code']}" for one in codings)
    return coded or tuple(f"text {one}" for one in values_at(observation, ["code", "text"]))


def time_of(observation: Resource) -> float:
    """Return the time by which `$lastn` compares observations. One without a date is the oldest."""
    return float(max(sort_values(PARAMETERS["Observation"]["date"], observation), default=-inf))


def latest_of_each(records: Iterable[T], most: int, codes: Callable[[T], Codes], time: Callable[[T], float]) -> list[T]:
    """Leave out each record for which there are `most` later ones with exactly the same codes."""
    groups, found = defaultdict[Codes, list[tuple[float, T]]](list), list[T]()
    for record in records:
        groups[codes(record)].append((time(record), record))
    for shared, group in groups.items():
        oldest = sorted((when for when, _ in group), reverse=True)[:most][-1] if shared else -inf
        found += (record for when, record in group if when >= oldest)
    return found
