"""Parse a request against the interface in `r4`. Anything unsupported is refused, never ignored.

A filter is accepted only if it concerns the record itself. Chains, `_has` and the like look at other records, which
the reader may not be allowed to see.
"""

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from p2pledger.gateway.errors import NEEDS_PATIENT, NO_METHOD, NOT_FOUND
from p2pledger.gateway.r4 import Interaction, Interface
from p2pledger.gateway.search.definitions import PARAMETERS
from p2pledger.gateway.search.paging import PAGE, PAGE_MAX
from p2pledger.gateway.search.subsets import subset_in
from p2pledger.http.errors import Fault, RequestError
from p2pledger.moved import names_of

_NAME = re.compile(r"[A-Za-z0-9.-]{1,64}")
_THROUGH_OTHERS = frozenset({"_has", "_filter", "_text", "_content", "_query", "_list"})
_HARMLESS = frozenset({"_format", "_pretty", "_total", "_totalMethod"})
"""Parameters that do not affect the results. The total is always accurate; fhirpy asks for that with `_totalMethod`."""
_MODIFIERS = {
    "token": ("not", "text", "in", "not-in", "above", "below", "of-type"),
    "string": ("exact", "contains"),
    "reference": ("identifier", *PARAMETERS),
    "uri": ("above", "below"),
}
_PATIENT = ("patient", "patient:Patient", "subject", "subject:Patient")
_ALSO_PATIENT = ("actor", "beneficiary", "individual", "member", "target")
"""Filters that also name the patient if their value is `Patient/ID`."""
_SELECTIVE = frozenset({"_id", "identifier", "encounter", "target"})
_SELECTIVE_FOR_PATIENTS = _SELECTIVE | {"name", "family", "given", "birthdate", "telecom", "phone", "email"}
"""A search that does not name its patient needs one of these, so that it does not go through everybody's charts."""
_CHAINED = Fault(
    400,
    "not-supported",
    "Searches through other records (chains, _has, _filter, _list, _query, _text, _content) are not supported, because "
    "they could reveal hidden records. Search for those records first, and then by their ids.",
)
_ONE_PATIENT = Fault(400, "not-supported", "A search can name only one patient, as ID or Patient/ID.")
_BAD_SORT = Fault(400, "not-supported", "These results cannot be sorted in this way. Use other keys in _sort.")
_BAD_INCLUDE = Fault(
    400,
    "not-supported",
    "This _include or _revinclude is not supported. Write it as Type:parameter, without :iterate. A search for records "
    "that belong to no patient cannot include a patient's records.",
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


def require(interface: Interface, resource_type: str, interaction: Interaction) -> None:
    """Raise NOT_FOUND if the type is not served, and NO_METHOD if it does not support the interaction."""
    if resource_type not in interface.types:
        raise RequestError(NOT_FOUND)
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
) -> Search:
    """Parse a search, or raise RequestError. If it names no patient, it is about `patient`, the one in the token."""
    require(interface, resource_type, "search-type")
    pairs = [(name, value) for name, value in given if value and name not in _HARMLESS]  # R4: ignore empty parameters.
    filters, includes, ignored = list[tuple[str, str]](), list[tuple[str, str]](), list[str]()
    patients, identifier, known = set[str](), None, interface.types[resource_type].parameters
    has_patient = interface.types[resource_type].source != "directory"
    for name, value in pairs:
        plain = name.partition(":")[0]
        if has_patient and _names_patient(resource_type, name, value):
            patients.add(_patient_id(value))
        elif has_patient and identifier is None and _is_patients_identifier(interface, resource_type, name, value):
            identifier = value
        elif plain in _THROUGH_OTHERS or "." in name:
            raise RequestError(_CHAINED)
        elif plain in ("_include", "_revinclude"):
            includes.append(_include(interface, resource_type, name, value))
        elif name == "_sort":
            filters.append(_sort(interface, resource_type, value))
        elif plain in known:
            if ":" in name and name.partition(":")[2] not in ("missing", *_MODIFIERS.get(known[plain], ())):
                raise unsupported(name)
            filters.append((name, value))
        elif name not in ("_count", "_summary", "_elements"):
            if is_strict or ":" in name:
                raise unsupported(name)
            ignored.append(name)
    if len(patients) > 1:
        raise RequestError(_ONE_PATIENT)
    if resource_type == "Provenance" and any(name == "target" for name, _ in filters):
        filters += [("patient", one) for one in patients]  # See `upstream.charts.patient_records`.
    named = next(iter(patients), None)
    if has_patient and named is None and identifier is None:
        named = _patient_in(filters) or patient
        if named is None and not _is_selective(interface, resource_type, filters):
            raise RequestError(NEEDS_PATIENT)
    count = 0 if ("_summary", "count") in pairs else count_in(pairs)
    subset = subset_in(pair for pair in pairs if pair != ("_summary", "count"))
    return Search(resource_type, named, tuple(filters), count, identifier, tuple(includes), subset, tuple(ignored))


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


def _names_patient(resource_type: str, name: str, value: str) -> bool:
    return name in _PATIENT or (resource_type == "Patient" and name == "_id" and "," not in value)


def _patient_id(value: str) -> str:
    found = value.removeprefix("Patient/")
    if "," in found or "/" in found:
        raise RequestError(_ONE_PATIENT)
    return found


def _patient_in(filters: Sequence[tuple[str, str]]) -> str | None:
    named = (re.fullmatch(r"Patient/([^,/]+)", value) for name, value in filters if name in _ALSO_PATIENT)
    return next((found[1] for found in named if found), None)


def _is_patients_identifier(interface: Interface, resource_type: str, name: str, value: str) -> bool:
    """Return whether this is one exact identifier, which the organisation's patient index can resolve."""
    if "identifier" not in interface.types.get("Patient", interface.types[resource_type]).parameters:
        return False
    names = ("identifier",) if resource_type == "Patient" else tuple(f"{one}.identifier" for one in _PATIENT)
    return name in names and "," not in value and not value.endswith("|")


def _is_selective(interface: Interface, resource_type: str, filters: Sequence[tuple[str, str]]) -> bool:
    names = _SELECTIVE_FOR_PATIENTS if resource_type == "Patient" else _SELECTIVE
    return interface.searches_across_charts and any(
        name.removesuffix(":exact").removesuffix(":contains") in names and not value.endswith("|")
        for name, value in filters
    )


def _sort(interface: Interface, resource_type: str, value: str) -> tuple[str, str]:
    known = interface.types[resource_type].parameters
    if any(key.removeprefix("-") not in known for key in value.split(",")):
        raise RequestError(_BAD_SORT)
    if interface.sort_keys is not None and value.removeprefix("-") not in interface.sort_keys:
        raise RequestError(_BAD_SORT)
    return "_sort", value


def _include(interface: Interface, resource_type: str, name: str, value: str) -> tuple[str, str]:
    own = interface.types[resource_type].source
    if name not in ("_include", "_revinclude") or own == "ledger":
        raise RequestError(_BAD_INCLUDE)
    if name == "_include" and value in ("*", f"{resource_type}:*"):
        return name, f"{resource_type}:*"
    source, _, rest = value.partition(":")
    parameter, _, target = rest.partition(":")
    defined = PARAMETERS.get(source, {}).get(parameter)
    if defined is None or defined.kind != "reference" or not defined.paths:
        raise RequestError(_BAD_INCLUDE)
    if name == "_include":
        is_supported = source == resource_type and (not target or target in PARAMETERS)
    else:
        there = interface.types.get(source)
        is_supported = there is not None and there.source == own and parameter in there.parameters
        is_supported &= target in ("", resource_type)
    if not is_supported:
        raise RequestError(_BAD_INCLUDE)
    return name, value


__getattr__ = names_of(__name__)
