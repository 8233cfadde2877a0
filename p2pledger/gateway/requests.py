"""Parse a request against the interface in `r4`. Anything unsupported is refused, never ignored.

Only the filters that concern the record itself are passed to a source. Those that look at other records, which the
reader may not be allowed to see, are kept apart: `chained_parameters` parses them.
"""

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from p2pledger.gateway.chained_parameters import BAD_SORT, is_join, joins_in, sort_keys_in
from p2pledger.gateway.errors import NEEDS_PATIENT, NO_METHOD, NOT_FOUND
from p2pledger.gateway.r4 import Interaction, Interface
from p2pledger.gateway.search.definitions import PARAMETERS, as_filter, has_valid_modifier
from p2pledger.gateway.search.paging import PAGE, PAGE_MAX
from p2pledger.gateway.search.subsets import subset_in
from p2pledger.moved import names_of
from p2pledger.service.http.errors import Fault, RequestError

_NAME = re.compile(r"[A-Za-z0-9.-]{1,64}")
_OPAQUE = frozenset({"_filter", "_text", "_content", "_query"})
"""Parameters of which the gateway cannot tell which records they look at."""
_HARMLESS = frozenset({"_format", "_pretty", "_total", "_totalMethod", "_"})
"""Parameters that do not affect the results. A total is always accurate; fhirpy asks for that with `_totalMethod`.

jQuery adds `_` to bypass caches.
"""
_DEFAULTS = (("_contained", "false"), ("_summary", "false"))
_ABOUT_THE_PAGE = ("_count", "_offset", "_summary", "_elements")
_SORTS = {"_sort": "", "_sort:asc": "", "_sort:desc": "-"}
"""The two with a modifier are DSTU2's, which many applications still send."""
_INCLUDES = {"": "", "iterate": ":iterate", "recurse": ":iterate"}
_PATIENT = ("patient", "patient:Patient", "subject", "subject:Patient")
_ALSO_PATIENT = ("actor", "beneficiary", "individual", "member", "target")
"""Filters that also name the patient if their value is `Patient/ID`."""
PATIENT_FILTERS = frozenset({"patient", "subject", *_ALSO_PATIENT})
_NOT_SERVED = Fault(404, "not-found", "This is not a resource type that is served here. GET metadata lists those.")
_NOT_TRANSPARENT = Fault(
    400,
    "not-supported",
    "_filter, _query, _text and _content are not supported, because they could reveal hidden records. Use search "
    "parameters, chains or _has.",
)
_NO_JOINS = Fault(400, "not-supported", "Chains, _has and _list are not supported in this request.")
_ONE_PATIENT = Fault(400, "not-supported", "Here a search can name only one patient, as ID or Patient/ID.")
_BAD_INCLUDE = Fault(
    400,
    "not-supported",
    "This _include or _revinclude is not supported. Write it as Type:parameter, with a type and a reference that GET "
    "metadata lists. To start from an included record, add :iterate.",
)

NOBODY = "."
"""An id that no patient has. A search for it gets the same refusal, after the same delay, as one without consent."""


@dataclass(frozen=True, slots=True)
class Search:
    """A search that the gateway can carry out."""

    resource_type: str
    patient: str | None
    """The patient's id. None for a directory type, or if `identifier` or the filters select the patients."""
    parameters: tuple[tuple[str, str], ...]
    """The filters and `_sort`."""
    count: int
    """The page size; 0 asks only for the total."""
    identifier: str | None = None
    """The patient's identifier: `VALUE` or `SYSTEM|VALUE`."""
    includes: tuple[tuple[str, str], ...] = ()
    """The `_include` and `_revinclude` parameters."""
    subset: tuple[tuple[str, str], ...] = ()
    """The `_elements` or `_summary` parameter."""
    ignored: tuple[str, ...] = ()
    """Unknown parameters of a client that asked for lenient handling."""
    joins: tuple[tuple[str, str], ...] = ()
    """The chained parameters, `_has` and `_list`, and `_sort` if it has a chained key."""
    offset: int = 0
    is_list: bool = False
    """Whether the request names no single patient, even if the token limits it to one."""


@dataclass(slots=True)
class _Parts:
    """The parameters of a search, sorted by what they do."""

    patients: list[tuple[str, str]] = field(default_factory=list)
    identifier: str | None = None
    filters: list[tuple[str, str]] = field(default_factory=list)
    joins: list[tuple[str, str]] = field(default_factory=list)
    includes: list[tuple[str, str]] = field(default_factory=list)
    sort_keys: list[str] = field(default_factory=list)
    unknown: list[str] = field(default_factory=list)


def require(interface: Interface, resource_type: str, interaction: Interaction) -> None:
    """Raise a 404 if the type is not served, and NO_METHOD if it does not support the interaction."""
    if resource_type not in interface.types:
        raise RequestError(_NOT_SERVED)
    if interaction not in interface.types[resource_type].interactions:
        raise RequestError(NO_METHOD)


def valid_id(given: str) -> str:
    """Validate an id or version from a URL. Raise NOT_FOUND for an invalid one, which could alter the upstream path."""
    if not _NAME.fullmatch(given) or not given.strip("."):
        raise RequestError(NOT_FOUND)
    return given


def unsupported(name: str) -> RequestError:
    """Return the error for an unsupported parameter. The name is quoted only if it looks like a parameter name."""
    quoted = f"The parameter '{name}'" if re.fullmatch(r"[\w:-]{1,64}", name, re.ASCII) else "A parameter"
    return RequestError(
        Fault(400, "not-supported", f"{quoted} is not supported here. GET metadata lists those that are.")
    )


def parse(
    interface: Interface,
    resource_type: str,
    given: Iterable[tuple[str, str]],
    *,
    is_strict: bool,
    patient: str | None = None,
    allows_joins: bool = False,
) -> Search:
    """Parse a search, or raise RequestError. If it names no patient, it is about `patient`, the one in the token.

    Only a caller that evaluates `Search.joins` may pass `allows_joins`.
    """
    require(interface, resource_type, "search-type")
    # R4 says to ignore empty parameters.
    pairs = [
        (name, value) for name, value in given if value and name not in _HARMLESS and (name, value) not in _DEFAULTS
    ]
    parts, source = _parts(interface, resource_type, pairs), interface.types[resource_type].source
    if refused := [name for name in parts.unknown if is_strict or ":" in name]:
        raise unsupported(refused[0])
    if parts.sort_keys:
        is_chained = any("." in key for key in parts.sort_keys)
        sort = ("_sort", ",".join(parts.sort_keys))
        (parts.joins if is_chained else parts.filters).append(
            sort if is_chained else _sort(interface, resource_type, sort[1])
        )
    if parts.joins and (not allows_joins or source == "ledger"):
        raise RequestError(_NO_JOINS)
    joins_in(interface, resource_type, parts.joins)
    sort_keys_in(interface, resource_type, parts.joins)
    named = None if source == "directory" else _patient_of(interface, resource_type, parts, patient)
    return Search(
        resource_type,
        named,
        tuple(parts.filters),
        0 if ("_summary", "count") in pairs else count_in(pairs),
        parts.identifier,
        tuple(parts.includes),
        subset_in(pair for pair in pairs if pair != ("_summary", "count")),
        tuple(parts.unknown),
        tuple(parts.joins),
        offset_in(pairs),
        is_list=parts.identifier is None and (named is None or not (parts.patients or _patient_in(parts.filters))),
    )


def _parts(interface: Interface, resource_type: str, pairs: Sequence[tuple[str, str]]) -> _Parts:
    parts, served = _Parts(), interface.types[resource_type]
    has_patient = served.source != "directory"
    for name, value in pairs:
        plain = name.partition(":")[0]
        if has_patient and _names_patient(resource_type, name, value):
            parts.patients.append((name, value))
        elif (
            has_patient and parts.identifier is None and _is_patients_identifier(interface, resource_type, name, value)
        ):
            parts.identifier = value
        elif plain in _OPAQUE:
            raise RequestError(_NOT_TRANSPARENT)
        elif is_join(name):
            parts.joins.append((name, value))
        elif plain in ("_include", "_revinclude"):
            parts.includes.append(_include(interface, resource_type, name, value))
        elif name in _SORTS:
            parts.sort_keys += (_SORTS[name] + key for key in value.split(","))
        elif plain in served.parameters and has_valid_modifier(name, served.parameters[plain]):
            parts.filters.append(as_filter(resource_type, name, value))
        elif name not in _ABOUT_THE_PAGE:
            parts.unknown.append(name)
    return parts


def _patient_of(interface: Interface, resource_type: str, parts: _Parts, in_token: str | None) -> str | None:
    """Return the one patient whose chart is searched, or None for a list. Other named patients become filters."""
    ids = {value.removeprefix("Patient/") for _, value in parts.patients}
    is_one = len(ids) == 1 and not any("," in one or "/" in one for one in ids)
    can_list = interface.searches_across_charts and interface.types[resource_type].source == "chart"
    if is_one:
        if resource_type == "Provenance" and any(name == "target" for name, _ in parts.filters):
            parts.filters += [("patient", one) for one in ids]  # See `upstream.charts.search_chart`.
        return ids.pop()
    if ids and not can_list:
        raise RequestError(_ONE_PATIENT)
    for name, value in parts.patients:
        if name.partition(":")[0] not in interface.types[resource_type].parameters:
            raise unsupported(name)
        parts.filters.append(as_filter(resource_type, name, value))
    if parts.identifier is not None:
        return None
    is_for_booking = can_list and resource_type == "Schedule"  # A patient's application looks for the clinic's hours.
    named = _patient_in(parts.filters) or (None if is_for_booking else in_token)
    if named is None and not can_list:
        raise RequestError(NEEDS_PATIENT)
    return named


def types_of(given: Iterable[tuple[str, str]], every: Sequence[str]) -> tuple[str, ...]:
    """Return those of `every` that `_type` names, or all of them if there is no `_type`."""
    named = [one for name, value in given if name == "_type" for one in value.split(",")]
    return tuple(one for one in every if one in named) if named else tuple(every)


def count_in(given: Iterable[tuple[str, str]]) -> int:
    """Return the page size that `_count` asks for, up to the largest that is served. Raises RequestError."""
    text = dict(given).get("_count") or str(PAGE)
    if not text.isascii() or not text.isdigit():
        raise RequestError(Fault(400, "invalid", "_count is not a number."))
    return min(int(text.lstrip("0")[:6] or 0), PAGE_MAX)


def offset_in(given: Iterable[tuple[str, str]]) -> int:
    """Return how many results `_offset` asks to skip. Raises RequestError."""
    text = dict(given).get("_offset") or "0"
    if not re.fullmatch(r"[0-9]{1,9}", text):
        raise RequestError(Fault(400, "invalid", "_offset is not a number of up to nine digits."))
    return int(text)


def _names_patient(resource_type: str, name: str, value: str) -> bool:
    return name in _PATIENT or (resource_type == "Patient" and name == "_id" and "," not in value)


def _patient_in(filters: Sequence[tuple[str, str]]) -> str | None:
    named = (re.fullmatch(r"Patient/([^,/]+)", value) for name, value in filters if name in _ALSO_PATIENT)
    return next((found[1] for found in named if found), None)


def _is_patients_identifier(interface: Interface, resource_type: str, name: str, value: str) -> bool:
    """Return whether this is one exact identifier, which the organisation's patient index can resolve."""
    if "identifier" not in interface.types.get("Patient", interface.types[resource_type]).parameters:
        return False
    names = ("identifier",) if resource_type == "Patient" else tuple(f"{one}.identifier" for one in _PATIENT)
    return name in names and "," not in value and not value.endswith("|")


def _sort(interface: Interface, resource_type: str, value: str) -> tuple[str, str]:
    known = interface.types[resource_type].parameters
    if any(key.removeprefix("-") not in known for key in value.split(",")):
        raise RequestError(BAD_SORT)
    if interface.sort_keys is not None and value.removeprefix("-") not in interface.sort_keys:
        raise RequestError(BAD_SORT)
    return "_sort", value


def _include(interface: Interface, resource_type: str, name: str, value: str) -> tuple[str, str]:
    plain, _, modifier = name.partition(":")
    if modifier not in _INCLUDES or interface.types[resource_type].source == "ledger":
        raise RequestError(_BAD_INCLUDE)
    name, is_iterated = plain + _INCLUDES[modifier], bool(modifier)
    if value == "*":
        return name, f"{resource_type}:*" if name == "_include" else value
    source, _, rest = value.partition(":")
    parameter, _, target = rest.partition(":")
    defined, there = PARAMETERS.get(source, {}).get(parameter), interface.types.get(source)
    is_reference = parameter == "*" or (defined is not None and defined.kind == "reference" and bool(defined.paths))
    if plain == "_include":
        is_supported = source in PARAMETERS and (is_iterated or source == resource_type)
    else:
        is_listed = there is not None and there.source in ("chart", "directory")
        is_supported = is_listed and there is not None and parameter in ("*", *there.parameters)
        is_supported &= is_iterated or target in ("", resource_type)
    if not is_reference or not is_supported or (target and target not in PARAMETERS):
        raise RequestError(_BAD_INCLUDE)
    return name, value


__getattr__ = names_of(__name__)
