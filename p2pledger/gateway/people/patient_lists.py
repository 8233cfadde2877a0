"""List the patients for `gateway enrol`, page by page: all that the server has, or those in a file or a Group.

Epic and Oracle Health refuse a search for Patients without criteria, so there the patients must be named.
"""

import json
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from hashlib import sha256
from typing import Protocol

import trio

from p2pledger.gateway.errors import NOT_FOUND
from p2pledger.gateway.people.enrolment import is_fhir_id
from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.search.references import name_of, target_of
from p2pledger.gateway.upstream.client import FORBIDDEN_UPSTREAM, SEARCH_REFUSED, ResultPage, Upstream
from p2pledger.gateway.upstream.notices import failures_among
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.primitives.errors import InvalidInput, Unavailable
from p2pledger.service.http.errors import RequestError

_IDS_ON_PAGE = 100
_READS_AT_ONCE = 4
_LASTING = (NOT_FOUND, FORBIDDEN_UPSTREAM, SEARCH_REFUSED)
_NOT_FOUND = "the upstream server has no such patient, or does not let the gateway read it"


@dataclass(frozen=True, slots=True)
class PatientPage:
    """Some patients of a list."""

    items: list[ExtractedResource]
    size: int
    """Their length in bytes."""
    position: str | None
    """Where the list goes on; None at its end."""
    problems: Sequence[tuple[str, str]] = ()
    """What could not be listed, each with the reason."""
    is_restart: bool = False
    """Whether the list starts again with this page."""

    def joined(self, later: "PatientPage") -> "PatientPage":
        """Return this page and the next as one."""
        problems = [*dict.fromkeys((*self.problems, *later.problems))]
        return PatientPage(self.items + later.items, self.size + later.size, later.position, problems, self.is_restart)


class PatientList(Protocol):
    """A list that is read once. All methods raise RequestError."""

    name: str
    """A stored position is valid only in a list with the same name."""

    async def start(self, position: str | None) -> PatientPage:
        """Return the page at this position, or the first."""

    async def next_page(self) -> PatientPage | None:
        """Return the following page, or None after the last."""

    async def total(self) -> int | None:
        """Return the number of patients, if it is known."""


class AllPatients:
    """All patients that the upstream server lists."""

    def __init__(self, upstream: Upstream) -> None:
        self.name, self._upstream = upstream.base, upstream
        self._page: ResultPage | None = None

    async def start(self, position: str | None) -> PatientPage:
        """Return the page at this position, or the first. Raises InvalidInput if the server lists no patients."""
        self._page = None if position is None else await self._upstream.page_at("Patient", position)
        try:
            self._page = self._page or await self._upstream.first_page(("Patient",))
        except RequestError as failure:
            if failure.fault is not SEARCH_REFUSED:
                raise
            raise InvalidInput(
                "the upstream server refuses to list all patients; name them with --ids FILE or --group ID"
            ) from failure
        return _as_patients(self._page)

    async def next_page(self) -> PatientPage | None:
        self._page = None if self._page is None else await self._upstream.next_page(self._page)
        return None if self._page is None else _as_patients(self._page)

    async def total(self) -> int | None:
        with suppress(RequestError):
            return (await self._upstream.first_page(("Patient",), [("_summary", "count")])).total
        return None


class NamedPatients:
    """The patients with these ids. Each is read by itself, which every server supports."""

    def __init__(self, upstream: Upstream, ids: Iterable[str], problems: Sequence[tuple[str, str]] = ()) -> None:
        self._upstream, self._ids, self._next, self._problems = upstream, [*dict.fromkeys(ids)], 0, problems
        self.name = f"{upstream.base} {sha256(' '.join(self._ids).encode()).hexdigest()}"

    async def start(self, position: str | None) -> PatientPage:
        self._next = int(position or 0)
        return await self._page(self._problems if position is None else ())

    async def next_page(self) -> PatientPage | None:
        return await self._page(()) if self._next < len(self._ids) else None

    async def total(self) -> int | None:
        return len(self._ids)

    async def _page(self, problems: Sequence[tuple[str, str]]) -> PatientPage:
        wanted = self._ids[self._next : self._next + _IDS_ON_PAGE]
        waiting, found, failures = iter(wanted), dict[str, ExtractedResource](), list[RequestError]()

        async def work() -> None:
            for patient in waiting:
                try:
                    item = await self._upstream.read("Patient", patient)
                except RequestError as failure:
                    if failure.fault not in _LASTING:
                        failures.append(failure)
                        nursery.cancel_scope.cancel()
                else:
                    # A server may redirect to the survivor of a merge, who is not the patient that was named.
                    found.update({patient: item} if name_of(item) == f"Patient/{patient}" else {})

        async with trio.open_nursery() as nursery:
            for _ in range(_READS_AT_ONCE):
                nursery.start_soon(work)
        if failures:
            raise failures[0]
        self._next += len(wanted)
        items = [found[one] for one in wanted if one in found]
        missing = [(f"Patient/{one}", _NOT_FOUND) for one in wanted if one not in found]
        position = str(self._next) if self._next < len(self._ids) else None
        return PatientPage(items, sum(len(one.data) for one in items), position, [*problems, *missing])


def parse_ids(lines: Iterable[str]) -> list[str]:
    """Return the patient id on each line: `ID`, `Patient/ID`, or a Patient in JSON. Raises InvalidInput."""
    ids = []
    for number, line in enumerate(map(str.strip, lines), start=1):
        named = line.removeprefix("Patient/")
        with suppress(ValueError, RecursionError):
            if line.startswith("{") and (resource := json.loads(line)).get("resourceType") == "Patient":
                named = resource.get("id")
        if is_fhir_id(named):
            ids.append(named)
        elif line:
            raise InvalidInput(f"line {number} is neither a patient's FHIR id, nor Patient/ID, nor a Patient in JSON")
    if not ids:
        raise InvalidInput("the file names no patient")
    return ids


async def members_of(upstream: Upstream, group: str) -> NamedPatients:
    """Return a Group's members, whether or not they are still in it. Raises InvalidInput or Unavailable."""
    try:
        resource = (await upstream.read("Group", group.removeprefix("Group/"))).resource
    except RequestError as failure:
        if failure.fault not in _LASTING:
            raise Unavailable(f"cannot read the Group {group}: {failure.reason or failure.fault.text}") from failure
        raise InvalidInput(f"the upstream server has no Group {group} that the gateway may read") from failure
    ids, problems = list[str](), list[tuple[str, str]]()
    for number, member in enumerate(values_at(resource, ["member"]), start=1):
        target = target_of(next(values_at(member, ["entity", "reference"]), None), upstream.base)
        if target is not None and target[0] == "Patient":
            ids.append(target[1])
        else:
            problems.append((f"member {number}", "this is not a reference to a Patient of this server"))
    if not ids and not problems:
        raise InvalidInput(f"the Group {group} lists no members; name the patients with --ids FILE")
    return NamedPatients(upstream, ids, problems)


def _as_patients(page: ResultPage) -> PatientPage:
    problems = [("Patient", warning) for warning in failures_among(page.warnings)]
    return PatientPage(page.items, page.size, page.next_url, problems, page.is_restart)
