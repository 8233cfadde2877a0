"""Carry out the operations that read records. Each ends at the gate, and returns what the gate has released."""

import json
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from p2pledger.custodian.patients.patient_ids import patient_id
from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.gate import Released
from p2pledger.gateway.disclosure.grants import Basis, Grant
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.disclosure.trail import LogEntry
from p2pledger.gateway.errors import DAMAGED_RECORD, NOT_FOUND
from p2pledger.gateway.operations.cursors import Cursors
from p2pledger.gateway.operations.includes import IncludedRecords
from p2pledger.gateway.operations.record_graphs import around_composition
from p2pledger.gateway.operations.search import SearchPages
from p2pledger.gateway.operations.summary import ReleasedSummary, SummaryRecords
from p2pledger.gateway.people.directory import PeopleDirectory
from p2pledger.gateway.r4 import Interface
from p2pledger.gateway.requests import NOBODY, valid_id
from p2pledger.gateway.search.page_orders import PageOrders
from p2pledger.gateway.search.paging import COUNTED_MAX, WHOLE, Parameters
from p2pledger.gateway.sources.ledger import LedgerRecords, authorised_pid, ledger_basis
from p2pledger.gateway.sources.merged import upstream_source
from p2pledger.gateway.sources.provenance import custodian_reference
from p2pledger.gateway.sources.source import RecordSource, damage_among
from p2pledger.gateway.urls import BaseUrls
from p2pledger.gateway.writes.stored import ETAG, RecordWriter, Stored
from p2pledger.records.wire.custodian_wire import IDENTIFIER_MAX
from p2pledger.service.http.errors import RequestError


@dataclass(frozen=True, slots=True)
class Reads:
    """The read operations of one FHIR interface. All methods raise RequestError."""

    interface: Interface
    directory: PeopleDirectory
    records: RecordSource
    urls: BaseUrls
    cursors: Cursors
    writes: RecordWriter | None = None
    """The writer of the same records, which knows what the interface supports now. None for another member."""
    orders: PageOrders = field(default_factory=PageOrders)
    counted_max: int = COUNTED_MAX
    """How many results of one type are counted for a total, unless the client chooses."""

    async def offered(self) -> Interface:
        """Return the part of the interface that works at the moment."""
        return self.interface if self.writes is None else await self.writes.offered(self.interface)

    def valid_id(self, resource_type: str, given: str) -> str:
        """Validate an id from a URL. In a vault, a patient's id is her record number, whatever characters it has."""
        is_number = resource_type == "Patient" and self.writes is not None and upstream_source(self.records) is None
        return given if is_number and len(given) <= IDENTIFIER_MAX and given.isprintable() else valid_id(given)

    async def read(self, query: RecordQuery, *path: str) -> Released:
        """Read a record, or one version of it."""
        page = await self.records.read(query, *path)
        return await gate.release(query, LogEntry("vread" if "_history" in path else "read"), page)

    async def read_back(self, query: RecordQuery, kind: str, stored: Stored) -> Released:
        """Read the record that was just stored. In a vault's chart, only its version tells it from one with its id."""
        assert stored.identifier is not None
        version = None if stored.chart is None else ETAG.fullmatch(stored.tag or "")
        path = (kind, stored.identifier, *(() if version is None else ("_history", version[1])))
        page = await self.records.read(replace(query, chart=stored.chart), *path)
        return await gate.release(query, LogEntry("read"), page)

    async def pages(self, query: RecordQuery) -> SearchPages:
        """Return the builder of paged results for one request."""
        interface = await self.offered()
        return SearchPages(
            interface, self.directory, self.records, self.urls, self.cursors, self.orders, query, self.counted_max
        )

    async def summary(self, query: RecordQuery, patient: str, organisation: str) -> ReleasedSummary:
        """Collect an International Patient Summary, whose author is the organisation with this name."""
        records = SummaryRecords(self.interface, self.records, query, patient, self.urls.upstream)
        return await records.collect(custodian_reference(self.directory.custodian.organisation, organisation))

    async def document(self, query: RecordQuery, composition: str) -> Released:
        """Collect a Composition and the records that make up its document."""
        included = IncludedRecords(await self.offered(), self.records, query, self.urls.upstream)
        return await gate.release(query, LogEntry("operation"), await around_composition(included, composition))

    async def terminology(self, query: RecordQuery, path: Sequence[str], arguments: Parameters) -> Released:
        """Pass an operation on a value set, a code system or a concept map to the upstream server."""
        source = upstream_source(self.records)
        assert source is not None, "only the interface of overlay mode has these operations"
        result = await source.terminology(query, path, arguments)
        return await gate.release_document(query, LogEntry("operation"), Grant(Basis.PUBLIC), result)

    async def accounting(self, query: RecordQuery, patient: str) -> Released:
        """Report who has accessed a patient's records, in HTML."""
        pid, ledger = (
            await authorised_pid(self.directory, query, patient),
            LedgerRecords(self.directory.custodian, self.directory.ledger),
        )
        report = await ledger.accounting(query, pid, await self.directory.chart(pid))
        return await gate.release_document(query, LogEntry("operation"), Grant(ledger_basis(query), pid), report)

    async def identifiers(self, query: RecordQuery, source: str, systems: Collection[str]) -> Released:
        """List a patient's other identifiers in these systems, or in all. A hidden patient appears unknown."""
        known, ours = await self.directory.identifiers(source), self.directory.people
        patient = next((patient_id(value) for system, value in known if system == ours), NOBODY)
        try:
            page = await self.records.search(query, ("Patient",), patient, (), WHOLE)
        except RequestError as failure:
            raise (RequestError(NOT_FOUND) if failure.fault.status == 403 else failure) from failure
        if not page.records:
            raise RequestError(DAMAGED_RECORD if damage_among(page.warnings) else NOT_FOUND)
        # The identifiers come from our own record, which another custodian's consent does not open.
        is_ours_open = await self.directory.pid(patient) in {one.grant.pid for one in page.records}
        found: list[dict[str, Any]] = [
            {"name": "targetIdentifier", "valueIdentifier": {"system": system, "value": value}}
            for system, value in (known if is_ours_open else ())
            if system != ours and f"{system}|{value}" != source and (not systems or system in systems)
        ]
        if not systems:
            found.append({"name": "targetId", "valueReference": {"reference": self.urls.url(("Patient", patient))}})
        parameters = {"resourceType": "Parameters", **({"parameter": found} if found else {})}
        return await gate.release(query, LogEntry("operation"), page, document=json.dumps(parameters).encode())
