"""What a request asks for, as `r4` knows it: types, parameters, pages. Anything else is refused or passed over."""

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from p2pledger.gateway.bundles import PAGE, PAGE_MAX
from p2pledger.gateway.http.errors import NEEDS_PATIENT, NO_METHOD, NOT_FOUND, Ended, Fault
from p2pledger.gateway.r4 import CONTROLS, SORTED_BY, Interaction, Interface

_NAME = re.compile(r"[A-Za-z0-9.-]{1,64}")
_REFUSED = frozenset({"_has", "_filter", "_text", "_content", "_query", "_list"})
"""Of parameters these could tell of records that are not shown."""

NOBODY = "."
"""An id that no patient has: whoever asks for it waits, and is answered, like everybody who may see nothing."""


@dataclass(frozen=True, slots=True)
class Search:
    """A search that can be carried out."""

    resource_type: str
    patient: str | None
    """None for types that are about no patient, and where an identifier names the patient."""
    parameters: tuple[tuple[str, str], ...]
    """For the server behind."""
    count: int
    """Records on a page; 0: only how many there are."""
    identifier: str | None = None
    """Of the patient: `VALUE` or `SYSTEM|VALUE`."""


def require(interface: Interface, resource_type: str, interaction: Interaction) -> None:
    """Raises NOT_FOUND for a type that is not served, NO_METHOD for what cannot be asked of it."""
    if resource_type not in interface.types:
        raise Ended(NOT_FOUND)
    if interaction not in interface.types[resource_type].interactions:
        raise Ended(NO_METHOD)


def name_in(given: str) -> str:
    """An id or a version in an address. Raises NOT_FOUND for what can be none, and would lead elsewhere behind."""
    if not _NAME.fullmatch(given) or not given.strip("."):
        raise Ended(NOT_FOUND)
    return given


def parse(
    interface: Interface,
    resource_type: str,
    given: Iterable[tuple[str, str]],
    *,
    is_strict: bool,
    patient: str | None = None,
) -> Search:
    """A search as it was asked for; `patient`: whom the token names, who is meant where nobody is. Raises Ended."""
    require(interface, resource_type, "search-type")
    known, patients, identifier, count = list[tuple[str, str]](), set[str](), None, PAGE
    is_of_patient = interface.types[resource_type].source != "directory"
    about = "_id" if resource_type == "Patient" else "patient"
    for name, value in given:
        if name.partition(":")[0] in _REFUSED or "." in name:
            raise Ended(Fault(400, "not-supported", "Searches through other records are not supported."))
        if name in (about, "subject", "subject:Patient") and is_of_patient:
            patients.add(_id_of(value))
        elif name == "identifier" and resource_type == "Patient" and name in interface.types["Patient"].parameters:
            identifier = value
        elif name == "_count":
            count = _count(value)
        elif name == "_summary" and value == "count":
            count = 0
        elif name == "_sort":
            known += [(name, value)] if value.removeprefix("-") in SORTED_BY else []
        elif name in interface.types[resource_type].parameters:
            known.append((name, value))
        elif name not in CONTROLS and is_strict:
            raise Ended(Fault(400, "not-supported", "A parameter of this search is not supported."))
    if is_of_patient and not patients and identifier is None and patient is not None:
        patients.add(patient)
    if is_of_patient and len(patients) != 1 and (patients or identifier is None):
        raise Ended(NEEDS_PATIENT)
    return Search(resource_type, next(iter(patients), None), tuple(known), count, identifier)


def types_of(given: Iterable[tuple[str, str]], every: Sequence[str]) -> tuple[str, ...]:
    """The types that `_type` of an $everything names; all where it is not there."""
    named = [one for name, value in given if name == "_type" for one in value.split(",")]
    return tuple(one for one in every if one in named) if named else tuple(every)


def _id_of(reference: str) -> str:
    return reference.removeprefix("Patient/")


def _count(text: str) -> int:
    if not text.isascii() or not text.isdigit():
        raise Ended(Fault(400, "invalid", "_count is no number."))
    return min(int(text[:6]), PAGE_MAX)
