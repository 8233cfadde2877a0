"""Evaluate search parameters and `_sort` on records, where there is no upstream server to do it.

This covers tokens, dates, strings, references and URIs, by the rules of R4's search page. Anything else is refused
before a record is looked at, so a refusal never depends on the records.
"""

import re
import unicodedata
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import Any, TypeAlias, TypeVar

from p2pledger.health.fhir.dates import instants
from p2pledger.health.fhir.resources import local_id, without_version
from p2pledger.health.fhir.search.definitions import PARAMETERS, SearchParameter, values_at
from p2pledger.primitives.errors import InvalidInput

T = TypeVar("T")
_Resource: TypeAlias = Mapping[str, Any]
_Range: TypeAlias = tuple[float, float]
"""A start and an exclusive end, in milliseconds."""
_MODIFIERS = {
    "token": ("", "not"),
    "date": ("",),
    "string": ("", "exact", "contains"),
    "reference": ("", "identifier"),
    "uri": ("",),
}
_TEXT_PARTS = ("text", "family", "given", "prefix", "suffix", "line", "city", "district", "state", "postalCode")
"""The parts of a HumanName or an Address that a string search looks at, together with `country`."""
_COMPARISONS: Mapping[str, Callable[[_Range, _Range], bool]] = {
    "eq": lambda asked, found: asked[0] <= found[0] and found[1] <= asked[1],
    "ne": lambda asked, found: found[0] < asked[0] or found[1] > asked[1],
    "gt": lambda asked, found: found[1] > asked[1],
    "lt": lambda asked, found: found[0] < asked[0],
    "ge": lambda asked, found: found[1] > asked[1] or found[0] >= asked[0],
    "le": lambda asked, found: found[0] < asked[0] or found[1] <= asked[1],
    "sa": lambda asked, found: found[0] >= asked[1],
    "eb": lambda asked, found: found[1] <= asked[0],
}


class UnsupportedSearch(InvalidInput):
    """A search has a parameter or a modifier that cannot be evaluated here."""


@dataclass(frozen=True, slots=True)
class RecordSearch:
    """The filters and the sort order of a search of one resource type."""

    filters: tuple[Callable[[_Resource], bool], ...]
    sort_keys: tuple[tuple[SearchParameter, bool], ...]
    """The parameters to sort by, each with whether the order is descending."""

    @staticmethod
    def of(resource_type: str, parameters: Sequence[tuple[str, str]]) -> "RecordSearch":
        """Compile a search. Raises InvalidInput for a parameter, modifier or value that cannot be evaluated."""
        keys = [key for name, value in parameters if name == "_sort" for key in value.split(",")]
        return RecordSearch(
            tuple(_filter(resource_type, name, value) for name, value in parameters if name != "_sort"),
            tuple((_parameter(resource_type, key.removeprefix("-")), key.startswith("-")) for key in keys),
        )

    def results(self, records: Sequence[T], resource_of: Callable[[T], _Resource]) -> list[T]:
        """Return the matching records in order. Those without a value for a sort key come last."""
        found = [one for one in records if all(matches(resource_of(one)) for matches in self.filters)]
        for parameter, is_descending in reversed(self.sort_keys):
            values = [sort_values(parameter, resource_of(one)) for one in found]
            found = sorted_by(found, values, is_descending=is_descending)
        return found


def sorted_by(records: Sequence[T], values: Sequence[Sequence[Any]], *, is_descending: bool) -> list[T]:
    """Sort records, given the values of each for one key. Equal ones stay in order, and those without come last."""
    keyed = [*zip(values, records, strict=True)]
    ranked = [((max if is_descending else min)(some), one) for some, one in keyed if some]
    ranked.sort(key=lambda pair: pair[0], reverse=is_descending)
    return [one for _, one in ranked] + [one for some, one in keyed if not some]


def can_evaluate(parameter: SearchParameter) -> bool:
    """Return whether `RecordSearch` supports this parameter."""
    return bool(parameter.paths) and parameter.kind in _MODIFIERS


def _parameter(resource_type: str, name: str) -> SearchParameter:
    parameter = PARAMETERS.get(resource_type, {}).get(name)
    if parameter is None or not can_evaluate(parameter):
        raise UnsupportedSearch("This search parameter is not supported for these records.")
    return parameter


def _filter(resource_type: str, name: str, value: str) -> Callable[[_Resource], bool]:
    plain, _, modifier = name.partition(":")
    parameter = _parameter(resource_type, plain)
    if modifier == "missing" and value in ("true", "false"):
        return lambda resource: bool(parameter.values(resource)) != (value == "true")
    alternatives = _split(value, ",")
    if parameter.kind == "reference" and modifier in PARAMETERS:
        alternatives, modifier = [f"{modifier}/{local_id(one)}" for one in alternatives], ""
    if modifier not in _MODIFIERS[parameter.kind]:
        raise UnsupportedSearch(f"This modifier of '{plain}' is not supported for these records.")
    tests = [_test(parameter, modifier, one) for one in alternatives]
    return lambda resource: (
        any(test(one) for one in parameter.values(resource) for test in tests) != (modifier == "not")
    )


def _test(parameter: SearchParameter, modifier: str, asked: str) -> Callable[[Any], bool]:
    """Return a function that tests one element against one search value."""
    if parameter.kind == "token":
        return partial(_has_token, [*map(_unescaped, _split(asked, "|"))])
    if modifier == "identifier":
        token = [*map(_unescaped, _split(asked, "|"))]
        return lambda value: any(_has_token(token, one) for one in values_at(value, ["identifier"]))
    if parameter.kind == "date":
        return _date_test(asked)
    text = _unescaped(asked)
    if parameter.kind == "reference":
        return partial(_refers_to, text, parameter.target)
    if parameter.kind == "uri" or modifier == "exact":
        return lambda value: text in _texts(value)
    folded = _folded(text)
    if modifier == "contains":
        return lambda value: any(folded in _folded(one) for one in _texts(value))
    return lambda value: any(_folded(one).startswith(folded) for one in _texts(value))


def _split(text: str, separator: str) -> list[str]:
    """Split at each separator that is not escaped with a backslash."""
    parts: list[list[str]] = [[]]
    for piece in re.findall(r"\\.|.", text, re.DOTALL):
        if piece == separator:
            parts.append([])
        else:
            parts[-1].append(piece)
    return ["".join(part) for part in parts]


def _unescaped(text: str) -> str:
    return re.sub(r"\\([\\,|$])", r"\1", text)


def _tokens(value: Any) -> Iterator[tuple[str | None, str]]:
    """Yield the (system, code) pairs of an element. The system is None for a plain code, where it is implicit."""
    if isinstance(value, bool | str):
        yield None, str(value).lower() if isinstance(value, bool) else value
    elif isinstance(value, dict):
        for one in values_at(value, ["coding"] if "coding" in value else []):
            code = one.get("code", one.get("value")) if isinstance(one, dict) else None
            if isinstance(code, str):
                yield str(one.get("system", "")), code


def _has_token(asked: Sequence[str], value: Any) -> bool:
    """Match `code`, `system|code`, `|code` or `system|`."""
    if len(asked) == 1:
        return any(code == asked[0] for _, code in _tokens(value))
    wanted = "|".join(asked[1:])
    return any(system in (None, asked[0]) and wanted in ("", code) for system, code in _tokens(value))


def _reference(value: Any) -> str:
    address = value.get("reference") if isinstance(value, dict) else value
    return without_version(address) if isinstance(address, str) else ""


def _refers_to(asked: str, target: str | None, value: Any) -> bool:
    """Match an id, `Type/id` or a URL. A `urn:uuid:` reference names a record by its id alone."""
    address = _reference(value)
    if address.startswith("urn:uuid:"):
        return local_id(address) == local_id(asked)
    if "/" not in asked and ":" not in asked:
        asked = f"{target}/{asked}" if target else asked
    return address == asked or address.endswith(f"/{asked}")


def _texts(value: Any) -> list[str]:
    parts = [value] if isinstance(value, str) else [x for n in (*_TEXT_PARTS, "country") for x in values_at(value, [n])]
    return [one for one in parts if isinstance(one, str)]


def _folded(text: str) -> str:
    """Remove differences of case and accents."""
    return "".join(one for one in unicodedata.normalize("NFD", text) if not unicodedata.combining(one)).casefold()


def _date_test(asked: str) -> Callable[[Any], bool]:
    prefix, text = (asked[:2], asked[2:]) if asked[:2] in _COMPARISONS else ("eq", asked)
    wanted = search_range(text)
    return lambda value: any(_COMPARISONS[prefix](wanted, found) for found in _ranges(value))


def search_range(text: str) -> _Range:
    """Return the period that a date in a search covers, in UTC if it has no zone. Refuse a malformed date."""
    text = text.replace(" ", "+")  # Clients often forget to escape the plus sign of a time zone.
    time = re.fullmatch(r"(.+T\d\d:\d\d)(:[\d.]+)?(Z|[+-].+)?", text)
    try:
        start, end = instants(text if time is None else f"{time[1]}{time[2] or ':00'}{time[3] or 'Z'}", "date")
    except InvalidInput as error:
        raise InvalidInput("A date in this request is malformed. Write it like 2026-03-04.") from error
    return start, start + 60_000 if time is not None and time[2] is None else end


def _ranges(value: Any) -> list[_Range]:
    """Return the time that a date, a Period or a Timing covers, or nothing if it has no valid date."""
    with suppress(InvalidInput):
        if not isinstance(value, dict):
            return [instants(value, "date")]
        if "start" in value or "end" in value:
            start = instants(value["start"], "date")[0] if "start" in value else -inf
            return [(start, instants(value["end"], "date")[1] if "end" in value else inf)]
        parts = [*values_at(value, ["event"]), *values_at(value, ["repeat", "boundsPeriod"])]
        found = [one for part in parts for one in _ranges(part)]
        return [(min(start for start, _ in found), max(end for _, end in found))] if found else []
    return []


def sort_values(parameter: SearchParameter, resource: _Resource) -> list[Any]:
    """Return the values by which a record is sorted: times for a date, (system, code) for a token, or else texts."""
    values = parameter.values(resource)
    if parameter.kind == "date":
        return [start for value in values for start, _ in _ranges(value)]
    if parameter.kind == "token":
        return [(system or "", code) for value in values for system, code in _tokens(value)]
    if parameter.kind == "reference":
        return [*filter(None, map(_reference, values))]
    return [_folded(text) for value in values for text in _texts(value)]
