"""Serve a patient's access log (AuditEvent) and consents (Consent) to the patient and to the organisation's auditors.

Decisions come from the log as proven at the last checkpoint, reads and writes from the custodian service's access
details, and consents from our own node.
"""

import json
from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.verify import VerifiedLog
from p2pledger.custodian.client import CustodianClient
from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.access_log import log_with_gaps
from p2pledger.gateway.disclosure.gate import Page
from p2pledger.gateway.disclosure.grants import Basis, Grant
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.errors import DENIED
from p2pledger.gateway.people.directory import PeopleDirectory
from p2pledger.gateway.precheck.chart import Chart
from p2pledger.gateway.search.matching import LocalSearch
from p2pledger.gateway.search.paging import Slice
from p2pledger.gateway.sources.consent_resources import consent_resources
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.health.i18n import ENGLISH
from p2pledger.records.audit.access_details import by_access, for_patient, latest
from p2pledger.records.audit.accounting import ProvenLog, account
from p2pledger.records.audit.balp import audit_events
from p2pledger.records.audit.balp_details import detail_event
from p2pledger.records.audit.disclosures import AccessStatement, DescribedLine, LogContext, named
from p2pledger.records.audit.gaps import loss_sentences, lost_detail_sentences
from p2pledger.records.audit.readers import roles_of
from p2pledger.records.audit.report import to_html
from p2pledger.records.wire.custodian_wire import ProposedConsent
from p2pledger.records.wire.details_wire import AccessDetail
from p2pledger.service.http.errors import RequestError


@dataclass(frozen=True, slots=True)
class LedgerRecords:
    """Serves the resources that come from the ledger instead of the upstream server."""

    custodian: CustodianClient
    ledger: LedgerClient

    async def consents(self, patient: str, pid: bytes, chart: Chart) -> list[ExtractedResource]:
        """Return a patient's consents, newest first."""
        found = consent_resources(chart, patient, self.custodian.organisation)
        waiting = [one for one in await self.custodian.proposed(pid) if one.document is not None]
        return _extracted([proposed_consent(one) for one in waiting] + found)

    async def events(
        self, query: RecordQuery, patient: str, pid: bytes, chart: Chart
    ) -> tuple[list[ExtractedResource], list[str]]:
        """Return a patient's audit events, newest first, and a sentence for each gap in her log or its details."""
        details, log = await self._details(query, pid), await log_with_gaps(self.custodian, self.ledger, pid)
        rows = await self._rows(log, chart, details)
        events = [event for row in reversed(rows) for event in audit_events(row, self.ledger.founding.chain, patient)]
        events += (detail_event(one, patient) for one in reversed(details))
        events.sort(key=lambda event: datetime.fromisoformat(event["recorded"]), reverse=True)
        periods = lost_detail_sentences(await self.custodian.detail_gaps(pid), log.lines, ENGLISH)
        return _extracted(events), [*loss_sentences(log, ENGLISH), *periods]

    async def _details(self, query: RecordQuery, pid: bytes) -> list[AccessDetail]:
        """Return the patient's access details, including those that this gateway had not yet delivered."""
        if query.trail.origin is not None:
            await query.trail.origin.queue.send()
        details = latest(await self.custodian.details(pid))
        return list(map(for_patient, details)) if query.caller.is_patient else details

    async def accounting(self, query: RecordQuery, pid: bytes, chart: Chart) -> bytes:
        """Return the accounting of disclosures for the last six years, in HTML (F-14)."""
        log = await log_with_gaps(self.custodian, self.ledger, pid)
        organisation, _ = (await self.ledger.organisations())[self.custodian.organisation]
        rows, chain = await self._rows(log, chart, await self._details(query, pid)), self.ledger.founding.chain
        gaps = await self.custodian.detail_gaps(pid)
        proven = ProvenLog(pid, organisation, chain, log.height, log.proven_ms, rows, log, detail_gaps=gaps)
        return to_html(account(proven, chart.setting.time_ms))

    async def _rows(self, log: VerifiedLog, chart: Chart, details: Sequence[AccessDetail]) -> list[DescribedLine]:
        openings = LogContext.of(chart.cards, slips=map(AccessStatement.load, await self.custodian.slips(log.pid)))
        people = {**await roles_of(self.ledger, log.lines), **openings.people}
        openings = replace(openings, people=people, details=by_access(details))
        names = {identifier: name for identifier, (name, _) in (await self.ledger.organisations()).items()}
        return named(log.lines, names, self.custodian.organisation, openings, chart.consents, log.released)


async def search_ledger(
    directory: PeopleDirectory, query: RecordQuery, resource_type: str, patient: str, search: LocalSearch, part: Slice
) -> Page:
    """Return a page of a patient's audit events or consents. Raise as `authorised_pid` does."""
    pid = await authorised_pid(directory, query, patient)
    records = LedgerRecords(directory.custodian, directory.ledger)
    chart = await directory.chart(pid)
    if resource_type == "Consent":
        items, losses = await records.consents(patient, pid, chart), list[str]()
    else:
        items, losses = await records.events(query, patient, pid, chart)
    found = search.results(items, lambda item: item.resource)
    grant = Grant(ledger_basis(query), pid)
    return gate.select_granted(query, grant.for_records(found, patient), part, [grant]).with_warnings(losses)


def _extracted(resources: Sequence[dict[str, Any]]) -> list[ExtractedResource]:
    return [ExtractedResource(0, json.dumps(one, ensure_ascii=False).encode(), one) for one in resources]


def ledger_basis(query: RecordQuery) -> Basis:
    """Return the basis on which the caller reads a patient's log or consents."""
    return Basis.LEDGER if query.caller.is_patient else Basis.AUDIT


async def authorised_pid(directory: PeopleDirectory, query: RecordQuery, patient: str) -> bytes:
    """Return the patient's pid. Raise DENIED for everybody but the patient and the organisation's auditors."""
    pid = await directory.pid(patient)
    is_theirs = query.caller.is_patient or "auditor" in (await directory.member(query.caller)).reader.roles
    if pid is None or not is_theirs or not query.is_about(patient):
        raise RequestError(DENIED)
    return pid


def proposed_consent(one: ProposedConsent) -> dict[str, Any]:
    """Return the Consent resource for a proposal that is waiting for the patient's signature."""
    return {**json.loads(one.document or "{}"), "id": one.consent_id.hex(), "status": "proposed"}
