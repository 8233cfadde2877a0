"""A restriction for each of its fields, with requests just inside and just outside it.

In every list, the value that matters comes last. The checker's model knows how each request must be decided.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from p2pledger.health.consent.record_versions import explained
from p2pledger.health.consent.restrictions import ChartPart, NamedReader
from p2pledger.primitives.durations import DAY_MS
from p2pledger.sim.clinic import Person
from p2pledger.sim.restrictions.cast import Cast

A, B, C = (letter * 16 for letter in (b"a", b"b", b"c"))
"""Handles of any kind."""
USUAL: Mapping[str, Any] = {
    **dict.fromkeys(("compartments", "classes", "records", "authors", "encounters"), (C,)),
    "purpose": "TREAT",
    "labels": (),
    "months": (202601, 202601),
    "n_records": 1,
    "actor_opening": None,
}
"""The fields of a request that the default policy allows, and that is in none of the parts below."""


class Case(NamedTuple):
    """One patient's restriction, and the requests that test it."""

    restriction: Mapping[str, Any]
    """How it differs from a restriction of everything."""
    requests: Sequence[Mapping[str, Any]] = ({},)
    """How each differs from the usual one."""
    readers: Sequence[Person] = ()
    """Who asks, if not the nurse."""


def cases(cast: Cast, now_ms: int) -> Iterator[Case]:
    """Yield all cases. Two of them have a period that begins or ends in three days."""
    yield from _of_parts()
    for name in cast.names(cast.physician):
        yield Case({"readers": (NamedReader("group", A), name)}, readers=(cast.tablet, cast.nurse))
    yield Case({"purposes": ("HRESCH", "TREAT")}, _each("purpose", "COC", "ETREAT"))
    yield Case({"purposes": ("COC",)}, _each("purpose", "COC", "TREAT"))
    yield Case({"against": "default"})
    yield Case({"against": "default", "parts": (ChartPart(classes=(A,)),)}, _each("classes", (A,), (C,)))
    yield Case({"valid_from_ms": now_ms + 3 * DAY_MS})
    yield Case({"valid_to_ms": now_ms + 3 * DAY_MS})


def _of_parts() -> Iterator[Case]:
    yield _closing([ChartPart(compartments=(A, B))], _each("compartments", (B, C), (C,)))
    for field in "classes", "records", "authors", "encounters":
        listed: dict[str, Any] = {field: (A, B)}
        yield _closing([ChartPart(**listed)], _each(field, (B, C), (C,), ()))
    yield _closing([ChartPart(labels=(A, B))], _each("labels", (B, C), (explained(B),), (C,)))
    edges = (202601, 202603), (202601, 202604), (202606, 202609), (202607, 202609), None
    yield _closing([ChartPart(months=(202604, 202606))], _each("months", *edges))
    one_each = [{"classes": (A,)}, {"authors": (A,)}, {"encounters": (A,)}]
    yield _closing([ChartPart(classes=(A,)), ChartPart(authors=(A,)), ChartPart(encounters=(A,))], one_each)
    both = [{"classes": (A,), "authors": (A,)}, {"classes": (A,), "encounters": (A,)}]
    yield _closing([ChartPart(classes=(A,), authors=(A,), encounters=(A,))], [*one_each[:2], *both])


def _closing(parts: Sequence[ChartPart], requests: Sequence[Mapping[str, Any]]) -> Case:
    return Case({"parts": tuple(parts)}, requests)


def _each(field: str, *values: object) -> list[dict[str, Any]]:
    return [{field: value} for value in values]
