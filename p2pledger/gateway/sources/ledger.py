"""Serve a patient's access log (AuditEvent) and consents (Consent) to the patient and to the organisation's auditors.

Decisions come from the log as proven at the last checkpoint, reads and writes from the custodian service's access
details, and consents from our own node.
"""

import json
from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any

from p2pledger.audit.access_details import by_access, for_patient, latest
from p2pledger.audit.accounting import ProvenLog, account
from p2pledger.audit.balp import audit_events
from p2pledger.audit.balp_details import detail_event
from p2pledger.audit.disclosures import AccessStatement, DescribedLine, LogContext, named
from p2pledger.audit.readers import roles_of
from p2pledger.audit.report import to_html
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.times import instant
from p2pledger.client.verify import VerifiedLog
from p2pledger.custodian.client import CustodianClient
from p2pledger.fhir.pcf import FOREVER_MS
from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.access_log import proven_log
from p2pledger.gateway.disclosure.gate import Page
from p2pledger.gateway.disclosure.grants import Basis, Grant
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.errors import DENIED
from p2pledger.gateway.people.directory import PeopleDirectory
from p2pledger.gateway.precheck.chart import Chart
from p2pledger.gateway.search.matching import LocalSearch
from p2pledger.gateway.search.paging import Slice
from p2pledger.health.consent.contracts import Consent
from p2pledger.http.errors import RequestError
from p2pledger.vault.custodian_wire import ProposedConsent
from p2pledger.vault.details_wire import AccessDetail
from p2pledger.wallet.consents import ConsentCard

_ACT_CODE = "http://terminology.hl7.org/CodeSystem/v3-ActCode"
_ACT_REASON = "http://terminology.hl7.org/CodeSystem/v3-ActReason"
_CONFIDENTIALITY = "http://terminology.hl7.org/CodeSystem/v3-Confidentiality"
_SCOPE = "http://terminology.hl7.org/CodeSystem/consentscope"
_ROLES = "http://terminology.hl7.org/CodeSystem/v3-ParticipationType"
_CLASS = "urn:p2pledger:compartment"


@dataclass(frozen=True, slots=True)
class LedgerRecords:
    """Serves the resources that come from the ledger instead of the upstream server."""

    custodian: CustodianClient
    ledger: LedgerClient

    async def of_type(
        self, query: RecordQuery, resource_type: str, patient: str, pid: bytes, chart: Chart
    ) -> list[ExtractedResource]:
        """Return a patient's consents or audit events, newest first."""
        if resource_type == "Consent":
            by_id = {card.consent_id: card for card in chart.cards}
            found = [
                _consent(
                    one, by_id.get(one.terms.consent_id), patient, self.custodian.organisation, chart.setting.time_ms
                )
                for one in sorted(chart.consents, key=lambda one: -one.granted)
            ]
            for one in found:
                if chart.held is not None and bytes.fromhex(one["id"]) in chart.held.conditional:
                    # A system that read only the provision would take the consent for wider than it is.
                    one["modifierExtension"] = [{"url": "urn:p2pledger:fhir:has-condition", "valueBoolean": True}]
            waiting = [one for one in await self.custodian.proposed(pid) if one.document is not None]
            found = [proposed_consent(one) for one in waiting] + found
        else:
            found = await self._events(query, patient, pid, chart)
        return [ExtractedResource(0, json.dumps(one, ensure_ascii=False).encode(), one) for one in found]

    async def _events(self, query: RecordQuery, patient: str, pid: bytes, chart: Chart) -> list[dict[str, Any]]:
        details = await self._details(query, pid)
        rows = await self._rows(await proven_log(self.custodian, self.ledger, pid), chart, details)
        events = [event for row in reversed(rows) for event in audit_events(row, self.ledger.founding.chain, patient)]
        events += (detail_event(one, patient) for one in reversed(details))
        return sorted(events, key=lambda event: datetime.fromisoformat(event["recorded"]), reverse=True)

    async def _details(self, query: RecordQuery, pid: bytes) -> list[AccessDetail]:
        """Return the patient's access details, including those that this gateway had not yet delivered."""
        if query.trail.origin is not None:
            await query.trail.origin.queue.send()
        details = latest(await self.custodian.details(pid))
        return list(map(for_patient, details)) if query.caller.is_patient else details

    async def accounting(self, query: RecordQuery, pid: bytes, chart: Chart) -> bytes:
        """Return the accounting of disclosures for the last six years, in HTML (F-14)."""
        log = await proven_log(self.custodian, self.ledger, pid)
        organisation, _ = (await self.ledger.organisations())[self.custodian.organisation]
        rows, chain = await self._rows(log, chart, await self._details(query, pid)), self.ledger.founding.chain
        return to_html(
            account(ProvenLog(pid, organisation, chain, log.height, log.proven_ms, rows), chart.setting.time_ms)
        )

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
    items = await records.of_type(query, resource_type, patient, pid, await directory.chart(pid))
    found = search.results(items, lambda item: item.resource)
    return gate.select_granted(query, Grant(Basis.LEDGER, pid).for_records(found, patient), part)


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


def _consent(
    consent: Consent, card: ConsentCard | None, patient: str, organisation: bytes, now_ms: int
) -> dict[str, Any]:
    """Return the granted document, or else a Consent built from the chain. An ended consent is `inactive`."""
    terms = consent.terms
    is_over = consent.revoked is not None or now_ms >= terms.valid_to_ms
    state = {"id": terms.consent_id.hex(), "status": "inactive" if is_over else "active"}
    if card is not None and card.document is not None:
        return {**json.loads(card.document), **state}
    end = {"end": instant(terms.valid_to_ms)} if terms.valid_to_ms < FOREVER_MS else {}
    provision: dict[str, Any] = {
        "type": terms.base,
        "period": {"start": instant(terms.valid_from_ms), **end},
        "purpose": [{"system": _ACT_REASON, "code": purpose} for purpose in terms.purposes],
    }
    if terms.compartments is not None:
        known = {} if card is None else {one.handle: str(one) for one in card.compartments}
        codes = [known.get(handle, handle.hex()) for handle in terms.compartments]
        provision["class"] = [{"system": _CLASS, "code": code} for code in codes]
    if card is not None and card.actor is not None:
        reference = _ledger_reference(card.actor.kind, card.actor.handle)
        provision["actor"] = [{"role": {"coding": [{"system": _ROLES, "code": "IRCP"}]}, "reference": reference}]
    subject = {"reference": f"Patient/{patient}"}
    if terms.labels == ():
        sensitive = {"system": _CONFIDENTIALITY, "code": "R"}
        provision["provision"] = [{"type": "deny", "securityLabel": [sensitive]}]
    return {
        "resourceType": "Consent",
        **state,
        "scope": {"coding": [{"system": _SCOPE, "code": "patient-privacy"}]},
        "category": [{"coding": [{"system": "http://loinc.org", "code": "59284-0"}]}],
        "patient": subject,
        "dateTime": instant(terms.valid_from_ms),
        "performer": [subject if terms.capacity == "patient" else {"display": f"the patient's {terms.capacity}"}],
        "organization": [_ledger_reference("organisation", organisation)],
        "sourceReference": _ledger_reference("document", terms.doc_commit),
        "policyRule": {"coding": [{"system": _ACT_CODE, "code": "OPTIN" if terms.base == "permit" else "OPTOUT"}]},
        "provision": provision,
    }


def _ledger_reference(kind: str, identifier: bytes) -> dict[str, Any]:
    """Return a FHIR Reference that identifies something by its id on the ledger."""
    return {"identifier": {"system": f"urn:p2pledger:{kind}", "value": identifier.hex()}}
