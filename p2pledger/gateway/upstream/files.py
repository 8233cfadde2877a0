"""Find all records that point to a file (a Binary), because the file is as sensitive as each of them.

A Binary often names neither a record nor a patient, and FHIR has no search for the records that point to one. So the
gateway first finds the file's patient, and then goes through that patient's records. It does so for every download.
"""

import json
import math
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, replace

import trio

from p2pledger.gateway.errors import NOT_FOUND
from p2pledger.gateway.r4 import OVERLAY, supports_search
from p2pledger.gateway.search.definitions import patient_filter, values_at
from p2pledger.gateway.search.references import binaries_in, name_of, target_of
from p2pledger.gateway.upstream.charts import read_if_exists
from p2pledger.gateway.upstream.client import FORBIDDEN_UPSTREAM, SEARCH_REFUSED, ResultPage, Upstream
from p2pledger.health.fhir.attachments import REPORTS, WITH_FILES
from p2pledger.health.fhir.inheritance import RecordLinks
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.service.http.errors import Fault, RequestError
from p2pledger.service.http.memory import separate_account

_SEARCHES_AT_ONCE = 4
_UNCHECKED = Fault(
    502,
    "transient",
    "This file cannot be checked against consent, because the upstream server does not list the patient's records.",
    retry_s=10,
)


@dataclass(frozen=True, slots=True)
class FileRecords:
    """The records of one patient that point to a file."""

    patient: str
    items: Sequence[ExtractedResource]
    """The records, each with the file added as a contained resource, so that it has the file's own labels."""
    failure: RequestError | None = None

    def require_complete(self) -> None:
        """Raise RequestError if a search has failed, so that there may be further records."""
        if self.failure is not None:
            raise self.failure


@dataclass(frozen=True, slots=True)
class FileSearch:
    """Searches for the records that point to one file. All methods raise RequestError."""

    upstream: Upstream
    binary: ExtractedResource
    """The `item` of a `BinaryFile`."""
    listed_max: int
    """How many records of a type without an element for files are looked at. An extension can point to one."""

    async def records(
        self,
        likely: Sequence[ExtractedResource],
        patient: str | None,
        merged: Callable[[str], Awaitable[Sequence[str]]],
    ) -> FileRecords | None:
        """Return the file's records, or None if it has none, or does not belong to exactly one patient.

        `likely` and `patient` say where to look if neither the file nor a search for its URL names the patient.
        """
        context = self.binary.resource.get("securityContext")
        governing = target_of(context.get("reference"), self.upstream.base) if isinstance(context, dict) else None
        if context is not None and (governing is None or governing[0] not in OVERLAY.chart_types):
            return None
        named = {governing[1]} if governing is not None and governing[0] == "Patient" else set[str]()
        required = [] if governing is None or named else await read_if_exists(self.upstream, "/".join(governing))
        if governing is not None and not named and not required:
            return None
        known = [*required, *await self._documents()]
        owners = self._owners(known, named) or self._owners(likely, set()) or {*filter(None, [patient])}
        if len(owners) != 1:
            return None
        (owner,) = owners
        listed, failure = await self._in_charts([owner, *await merged(owner)])
        items = [*{name_of(one): one for one in (*filter(self._points_here, likely), *known, *listed)}.values()]
        is_attached = any(self._id in binaries_in(one.resource, self.upstream.base) for one in items)
        if not is_attached or any(self.upstream.owners(one) != owners for one in items):
            return None
        return FileRecords(owner, [_containing(one, self.binary) for one in items], failure)

    @property
    def _id(self) -> str:
        return str(self.binary.resource.get("id"))

    def _owners(self, items: Sequence[ExtractedResource], named: set[str]) -> set[str]:
        return named.union(*map(self.upstream.owners, items))

    def _points_here(self, item: ExtractedResource) -> bool:
        """Return whether a record points to the file, under any base URL, since a server can have several."""
        return ("Binary", self._id) in item.derived(RecordLinks.of).references

    async def _documents(self) -> list[ExtractedResource]:
        """Return the DocumentReferences of any patient that have the file's URL, if the server can search for it."""
        if not supports_search(await self.upstream.capabilities(), "DocumentReference", "location"):
            return []
        urls = ",".join([f"Binary/{self._id}", *(f"{base}/Binary/{self._id}" for base in self.upstream.bases)])
        try:
            found = await self.upstream.search(("DocumentReference",), [("location", urls)])
        except RequestError as failure:
            if failure.fault is not SEARCH_REFUSED:  # Some servers only search within one patient's records.
                raise
            return []
        return [*filter(self._points_here, found)]

    async def _in_charts(self, patients: Sequence[str]) -> tuple[list[ExtractedResource], RequestError | None]:
        """Return the records under these ids that point to the file, and the first failure of a search."""
        statement = await self.upstream.capabilities()
        offered, listed = OVERLAY.in_front_of(statement), [*values_at(statement, ["rest", "resource", "type"])]
        kinds = [kind for kind in offered.chart_types if kind not in ("Group", "Provenance")]
        found, failures = list[ExtractedResource](), list[RequestError]()
        waiting = iter([(kind, patient) for patient in patients for kind in kinds])

        async def work() -> None:
            for kind, patient in waiting:
                try:
                    await self._list(kind, patient, found)
                except RequestError as failure:
                    is_refused = failure.fault in (SEARCH_REFUSED, FORBIDDEN_UPSTREAM)
                    is_refused |= failure.fault is NOT_FOUND and kind in listed  # The server does have this type.
                    if is_refused and kind in REPORTS:
                        failures.append(RequestError(_UNCHECKED, f"let the gateway search {kind} by patient"))
                    elif not is_refused and failure.fault is not NOT_FOUND:
                        failures.append(failure)

        async with trio.open_nursery() as nursery:
            for _ in range(_SEARCHES_AT_ONCE):
                nursery.start_soon(work)
        return sorted(found, key=name_of), next(iter(failures), None)

    async def _list(self, kind: str, patient: str, found: list[ExtractedResource]) -> None:
        """Add a patient's records of one type that point to the file. Only one page is in memory at a time."""
        left = math.inf if kind in WITH_FILES else self.listed_max
        with separate_account():
            page: ResultPage | None = await self.upstream.first_page((kind,), [patient_filter(kind, patient)])
        while page is not None:
            found += [one for one in page.items if b"Binary" in one.data and self._points_here(one)]
            if page.is_incomplete:
                raise RequestError(_UNCHECKED, f"the upstream server reports that its {kind} results are incomplete")
            left -= len(page.items)
            with separate_account():
                page = await self.upstream.next_page(page) if left > 0 else None


def _containing(item: ExtractedResource, binary: ExtractedResource) -> ExtractedResource:
    meta = {"security": [*values_at(binary.resource, ["meta", "security"])]}
    file = {"resourceType": "Binary", "meta": meta, "_data": binary.resource["_data"]}
    resource = {**item.resource, "contained": [*values_at(item.resource, ["contained"]), file]}
    return replace(item, data=json.dumps(resource).encode(), resource=resource)
