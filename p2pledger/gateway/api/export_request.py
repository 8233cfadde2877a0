"""Parse the parameters of a Bulk Data kick-off request. Anything unsupported is refused."""

import re
from collections.abc import Sequence
from typing import Any
from urllib.parse import parse_qsl

from p2pledger.gateway.errors import NO_SCOPE
from p2pledger.gateway.export_terms import ExportCriteria
from p2pledger.gateway.r4 import Interface
from p2pledger.gateway.requests import NOBODY, parse, valid_id
from p2pledger.gateway.search.matching import search_range
from p2pledger.health.fhir.resources import without_version
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.json_text import read_json
from p2pledger.service.http.auth.scopes import Scopes
from p2pledger.service.http.errors import Fault, RequestError

PATIENTS_MAX = 50
"""The most patients that an export may name.

Each closed chart counts as a denial, and the chain locks out a reader who has too many.
"""
NDJSON = ("application/fhir+ndjson", "application/ndjson", "application/x-ndjson", "ndjson")
_KNOWN = ("_type", "_since", "_until", "_typeFilter", "_outputFormat", "patient", "_format")
_NO_PARAMETERS = Fault(400, "invalid", "The body is not a Parameters resource.")
_TOO_MANY = Fault(400, "too-costly", f"An export can name at most {PATIENTS_MAX} patients. Export a Group instead.")
_UNKNOWN = Fault(
    400,
    "not-supported",
    "An export supports only _type, _since, _until, _typeFilter, patient and NDJSON as _outputFormat.",
)
_UNKNOWN_TYPE = Fault(400, "not-supported", "_type names a type that cannot be exported. See GET metadata.")
_BAD_SINCE = Fault(400, "invalid", "Give _since and _until once each, as an instant such as 2026-03-04T10:00:00Z.")
_NO_LAST_UPDATED = Fault(
    400, "not-supported", "_since and _until are not supported, because these records do not say when they changed."
)
_BAD_FILTER = Fault(
    400, "not-supported", "Write _typeFilter as Type?parameters, without a patient, _sort, _include or _elements."
)
_Given = Sequence[tuple[str, str]]


def parameters_in(data: bytes) -> list[tuple[str, str]]:
    """Return the names and values in a Parameters resource; none for an empty body. Raises RequestError."""
    try:
        found: Any = read_json(data.decode(), "Parameters") if data else {"resourceType": "Parameters"}
        if found["resourceType"] != "Parameters":
            raise RequestError(_NO_PARAMETERS)
        return [(str(one["name"]), _value(one)) for one in found.get("parameter", ())]
    except (UnicodeDecodeError, InvalidInput, KeyError, TypeError) as error:
        raise RequestError(_NO_PARAMETERS) from error


def _value(parameter: dict[str, Any]) -> str:
    if "valueReference" in parameter:
        return str(parameter["valueReference"]["reference"])
    return next((str(value) for name, value in parameter.items() if name.startswith("value")), "")


def require_known(given: _Given) -> None:
    """Refuse a parameter or an output format that is not supported."""
    if not _are_known(given):
        raise RequestError(_UNKNOWN)


def _are_known(given: _Given) -> bool:
    formats = [value.replace(" ", "+") for name, value in given if name == "_outputFormat"]
    return all(name in _KNOWN for name, _ in given) and all(one in NDJSON for one in formats)


def _named_types(given: _Given) -> set[str]:
    return {one.strip() for name, value in given if name == "_type" for one in value.split(",")} - {""}


def patients_in(given: _Given, base: str = "") -> tuple[str, ...]:
    """Return the ids of the patients that the request names, by id or by a reference that may start with `base`."""
    references = (without_version(value.removeprefix(f"{base}/")) for name, value in given if name == "patient")
    named = dict.fromkeys(valid_id(one.removeprefix("Patient/")) for one in references)
    if len(named) > PATIENTS_MAX:
        raise RequestError(_TOO_MANY)
    return tuple(named)


def types_in(
    given: _Given, exportable: Sequence[str], default: Sequence[str], scopes: Scopes, *, is_lenient: bool
) -> tuple[str, ...]:
    """Return the types that `_type` names, or else the default types that the token covers."""
    named = _named_types(given)
    asked = [one for one in exportable if one in named] if named else default
    if not asked or (len(asked) < len(named) and not is_lenient):
        raise RequestError(_UNKNOWN_TYPE)
    covered = tuple(one for one in asked if scopes.cover(one, "s"))
    if not covered or (len(covered) < len(named) and not is_lenient):
        raise RequestError(NO_SCOPE)
    return covered


def criteria_in(given: _Given, interface: Interface, group: str | None, types: Sequence[str]) -> ExportCriteria:
    """Return the group, the times and `_typeFilter` of a request for which these types are exported."""
    since, until = (_instant(given, name, interface) for name in ("_since", "_until"))
    lists = (value for name, value in given if name == "_typeFilter" and value)
    filters = tuple(_filter(interface, one) for value in lists for one in re.split(r",(?=[A-Z][A-Za-z]+\?)", value))
    has_ignored = not _are_known(given) or not _named_types(given) <= {*types}
    return ExportCriteria(group, since, filters, has_ignored, until)


def _instant(given: _Given, parameter: str, interface: Interface) -> str | None:
    # Clients often forget to escape the plus sign of a time zone.
    values = [value.replace(" ", "+") for name, value in given if name == parameter and value]
    if len(values) > 1:
        raise RequestError(_BAD_SINCE)
    if values and "_lastUpdated" not in interface.types["Patient"].parameters:
        raise RequestError(_NO_LAST_UPDATED)
    for value in values:
        search_range(value)  # Refuses a malformed date.
    return next(iter(values), None)


def _filter(interface: Interface, text: str) -> tuple[str, tuple[tuple[str, str], ...]]:
    resource_type, _, query = text.partition("?")
    served, pairs = interface.types.get(resource_type), parse_qsl(query)
    if served is None or served.source not in ("chart", "directory") or not pairs:
        raise RequestError(_BAD_FILTER)
    search = parse(interface, resource_type, pairs, is_strict=True, patient=NOBODY)
    if search.parameters != tuple(pairs) or any(name == "_sort" for name, _ in pairs):
        raise RequestError(_BAD_FILTER)
    return resource_type, search.parameters
