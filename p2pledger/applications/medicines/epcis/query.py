"""The SimpleEventQuery of EPCIS 2.0: which events its parameters select, and in what order.

An event must match every parameter, and for each parameter one of its values. Identifiers and CBV terms match in any
spelling. An unsupported parameter (for sensor data, master data or extension fields) is refused, never ignored.
"""

import operator
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from typing import Any, TypeAlias

from p2pledger.applications.medicines.epcis.events import parse_time
from p2pledger.applications.medicines.epcis.identifiers import CANONICAL, canonical, check_digit
from p2pledger.applications.medicines.epcis.vocabulary import DISPOSITIONS, ERRORS, PARTIES, STEPS, TRANSACTIONS
from p2pledger.primitives.errors import InvalidInput

Fields: TypeAlias = Mapping[str, Any]
"""The JSON fields of an event."""
QueryParameters: TypeAlias = Mapping[str, Sequence[str]]
_Test: TypeAlias = Callable[[Fields], bool]

_EPCS = ("epcList", "childEPCs")
_CLASSES = ("quantityList.epcClass", "childQuantityList.epcClass")
_PLACES: Mapping[str, tuple[str, ...]] = {
    "eventType": ("type",),
    "EQ_action": ("action",),
    "EQ_bizStep": ("bizStep",),
    "EQ_disposition": ("disposition",),
    "EQ_persistentDisposition_set": ("persistentDisposition.set",),
    "EQ_persistentDisposition_unset": ("persistentDisposition.unset",),
    "EQ_readPoint": ("readPoint.id",),
    "EQ_bizLocation": ("bizLocation.id",),
    "EQ_transformationID": ("transformationID",),
    "EQ_eventID": ("eventID",),
    "EQ_errorReason": ("errorDeclaration.reason",),
    "EQ_correctiveEventID": ("errorDeclaration.correctiveEventIDs",),
    "EQ_ILMD_cbvmda:lotNumber": ("ilmd.cbvmda:lotNumber",),
    "MATCH_epc": _EPCS,
    "MATCH_parentID": ("parentID",),
    "MATCH_inputEPC": ("inputEPCList",),
    "MATCH_outputEPC": ("outputEPCList",),
    "MATCH_anyEPC": (*_EPCS, "parentID", "inputEPCList", "outputEPCList"),
    "MATCH_epcClass": _CLASSES,
    "MATCH_inputEPCClass": ("inputQuantityList.epcClass",),
    "MATCH_outputEPCClass": ("outputQuantityList.epcClass",),
    "MATCH_anyEPCClass": (*_CLASSES, "inputQuantityList.epcClass", "outputQuantityList.epcClass"),
}
"""The fields of an event that each parameter is compared with."""
_WORDS = {
    "EQ_bizStep": STEPS,
    "EQ_disposition": DISPOSITIONS,
    "EQ_persistentDisposition_set": DISPOSITIONS,
    "EQ_persistentDisposition_unset": DISPOSITIONS,
    "EQ_errorReason": ERRORS,
}
_TYPED = {"bizTransaction": TRANSACTIONS, "source": PARTIES, "destination": PARTIES}
_TIMES = {
    "eventTime": "eventTime",
    "recordTime": "recordTime",
    "errorDeclarationTime": "errorDeclaration.declarationTime",
}
_COMPARISONS = {"GE": operator.ge, "LT": operator.lt}
_SHAPING = ("orderBy", "orderDirection", "eventCountLimit", "maxEventCount")
_ONE_OBJECT = re.compile(
    rf"{re.escape(CANONICAL)}/(?=00/[0-9]{{18}}$|01/[0-9]{{14}}/)..?/([0-9]+)(?:/21/([0-9A-Za-z_-]{{1,20}}))?"
)
_COMPANY = re.compile(r"urn:epc:idpat:(sgtin|sscc):(?:([0-9]{6,12})|\*)(?:\.\*)+")


@dataclass(frozen=True, slots=True)
class EventQuery:
    """A validated EPCIS SimpleEventQuery."""

    tests: tuple[_Test, ...]
    order_by: str
    is_descending: bool
    first: int | None
    """The eventCountLimit: only this many events are returned."""
    count_max: int | None
    """The maxEventCount: it is an error if more events match."""

    mentioning: frozenset[str] | None = None
    """An optional prefilter: the SSCCs or "GTIN serial" names of which a matching event must mention one.

    Events that mention none of them need not be parsed.
    """

    def matches(self, event: Fields) -> bool:
        """Return whether an event matches all parameters."""
        return all(test(event) for test in self.tests)

    def rank(self, event: Fields) -> int:
        """Return an event's sort key. Lower values come first."""
        time_us = round(1e6 * parse_time(event.get(self.order_by, event["eventTime"])).timestamp())
        return -time_us if self.is_descending else time_us


def read_query(parameters: QueryParameters) -> EventQuery:
    """Validate a query. Without `orderBy`, events come in recording order. Raises InvalidInput naming the parameter."""
    given = {name: values for name, values in parameters.items() if any(values)}  # an empty one counts as absent
    first, count_max = count_in(given, "eventCountLimit"), count_in(given, "maxEventCount")
    if first is not None and ("orderBy" not in given or count_max is not None):
        raise InvalidInput("eventCountLimit needs orderBy, and cannot be combined with maxEventCount")
    order_by = _choice("orderBy", given.get("orderBy", ["recordTime"]), ("eventTime", "recordTime"))
    direction = _choice("orderDirection", given.get("orderDirection", ["DESC"]), ("ASC", "DESC"))
    tests = tuple(_test(name, values) for name, values in given.items() if name not in _SHAPING)
    return EventQuery(tests, order_by, "orderBy" in given and direction == "DESC", first, count_max, _mentioning(given))


def _mentioning(parameters: QueryParameters) -> frozenset[str] | None:
    for name in ("MATCH_epc", "MATCH_anyEPC", "MATCH_parentID"):
        found = [_ONE_OBJECT.fullmatch(canonical(value)) for value in parameters.get(name, ())]
        if found and all(one and check_digit(one[1][:-1]) == one[1][-1] for one in found):
            return frozenset(" ".join(filter(None, one.groups())) for one in found if one)
    return None


def count_in(parameters: QueryParameters, name: str) -> int | None:
    """Return the value of a parameter that is a count, or None if it is absent. Raises InvalidInput."""
    if name not in parameters:
        return None
    if not re.fullmatch("[1-9][0-9]{0,8}", "|".join(parameters[name])):
        raise InvalidInput(f"{name} must be a single number of at least 1")
    return int(parameters[name][0])


def values_of(parameter: str, event: Fields) -> Iterable[str]:
    """Return the values of an event that a parameter is compared with, in canonical form."""
    return (canonical(str(value)) for place in _PLACES[parameter] for value in _at(event, place))


def _test(name: str, values: Sequence[str]) -> _Test:
    how, _, what = name.partition("_")
    if name in _PLACES:
        if name == "EQ_action":
            values = [_choice(name, [one], ("ADD", "OBSERVE", "DELETE")) for one in values]
        spelled = _WORDS[name].bare if name in _WORDS else canonical
        wanted = re.compile("|".join(_pattern(one) if how == "MATCH" else re.escape(spelled(one)) for one in values))
        return lambda event: any(map(wanted.fullmatch, values_of(name, event)))
    if how in _COMPARISONS and what in _TIMES:
        compare, bound = _COMPARISONS[how], _time(name, "|".join(values))
        return lambda event: any(compare(parse_time(one), bound) for one in _at(event, _TIMES[what]))
    if name == "EXISTS_errorDeclaration":
        is_wanted = _choice(name, values, ("true", "false")) == "true"
        return lambda event: not is_wanted or "errorDeclaration" in event
    field, _, kind = what.partition("_")
    if how == "EQ" and field in _TYPED and kind:
        return partial(_has_typed, field, _TYPED[field].bare(kind), frozenset(map(canonical, values)))
    raise InvalidInput(f"the query parameter {name[:100]!r} is not supported")


def _has_typed(field: str, kind: str, wanted: frozenset[str], event: Fields) -> bool:
    return any(one.get("type") == kind and canonical(one[field]) in wanted for one in _at(event, f"{field}List"))


def _pattern(value: str) -> str:
    """Return a regular expression for the canonical links of one object, or of all objects of a product or company."""
    if found := _COMPANY.fullmatch(value):
        return f"{re.escape(CANONICAL)}/{'01' if found[1] == 'sgtin' else '00'}/[0-9]{found[2] or ''}.*"
    link = canonical(value)
    if value.startswith("urn:epc:idpat:") and not link.startswith(f"{CANONICAL}/01/"):
        raise InvalidInput(f"{value[:100]!r} is not an SGTIN or SSCC pattern")
    return re.escape(link) + ("(?:/.*)?" if link.startswith(CANONICAL) else "")


def _at(event: Fields, place: str) -> list[Any]:
    found: list[Any] = [event]
    for name in place.split("."):
        inner = [one[name] for one in found if name in one]
        found = [each for one in inner for each in (one if isinstance(one, list | tuple) else [one])]
    return found


def _choice(name: str, values: Sequence[str], choices: tuple[str, ...]) -> str:
    if len(values) != 1 or values[0] not in choices:
        raise InvalidInput(f"{name} must be one of {', '.join(choices)}")
    return values[0]


def _time(name: str, text: str) -> datetime:
    with suppress(ValueError):
        if (time := parse_time(text)).tzinfo is not None:
            return time
    raise InvalidInput(f"{name} must be one time with a zone, like 2026-01-31T08:00:00Z; in a URL, write + as %2B")
