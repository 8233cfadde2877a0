"""Export the access log as FHIR R4 AuditEvents that follow IHE's Basic Audit Log Patterns (BALP).

Each decision becomes an AuthZconsent event. If the reader obtained the records, it also becomes a PatientRead and, for
a reader outside the custodian's organisation, a PrivacyDisclosure. These events use only what the chain knows, so an
agent's network address is the URN of its key or organisation. `balp_details.py` writes what gateways know in addition.
"""

import json
from collections.abc import Sequence
from typing import Any

from p2pledger.client.times import instant
from p2pledger.health.access.leases import is_close
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import ChainId
from p2pledger.records.audit.balp_details import detail_event
from p2pledger.records.audit.disclosures import PART2_NOTICE, PART2_NOTICE_REFERENCE, DescribedLine
from p2pledger.records.audit.words import DENIALS, PURPOSES
from p2pledger.records.wire.details_wire import AccessDetail

Resource = dict[str, Any]

_PROFILES = "https://profiles.ihe.net/ITI/BALP/StructureDefinition/IHE.BasicAudit."
_DCM = "http://dicom.nema.org/resources/ontology/DCM"
_ACT_REASON = "http://terminology.hl7.org/CodeSystem/v3-ActReason"
_ACT_CODE = "http://terminology.hl7.org/CodeSystem/v3-ActCode"
_ENTITY_TYPE = "http://terminology.hl7.org/CodeSystem/audit-entity-type"
_OBJECT_ROLE = "http://terminology.hl7.org/CodeSystem/object-role"
_RESOURCE_TYPES = "http://hl7.org/fhir/resource-types"
_PARTICIPATION = "http://terminology.hl7.org/CodeSystem/v3-ParticipationType"
_SNOMED = "http://snomed.info/sct"
_URN = "urn:p2pledger:"
_EXTENSION = "urn:p2pledger:fhir:anchor"
_NETWORK_URI = "5"
_OK, _DENIED = "0", "8"


def audit_bundle(
    rows: Sequence[DescribedLine], chain: ChainId, details: Sequence[AccessDetail] = (), losses: Sequence[str] = ()
) -> bytes:
    """Return the FHIR AuditEvents for an access log and then for its details, as a JSON collection Bundle.

    If there are sentences about lost entries, it begins with an OperationOutcome that has them.
    """
    events = [*(event for row in rows for event in audit_events(row, chain)), *map(detail_event, details)]
    entries = [{"fullUrl": f"{_URN}audit-event:{event['id']}", "resource": event} for event in events]
    if losses:
        issues = [{"severity": "warning", "code": "incomplete", "details": {"text": one}} for one in losses]
        outcome = {"resourceType": "OperationOutcome", "id": "gaps", "issue": issues}
        entries.insert(0, {"fullUrl": f"{_URN}operation-outcome:gaps", "resource": outcome})
    bundle: Resource = {"resourceType": "Bundle", "type": "collection"}
    if entries:
        bundle["entry"] = entries
    return json.dumps(bundle, indent=1, ensure_ascii=False).encode() + b"\n"


def audit_events(row: DescribedLine, chain: ChainId, patient: str | None = None) -> list[Resource]:
    """Return the FHIR AuditEvents for one entry of the access log. `patient` is the FHIR id, if it is known."""
    if is_close(row.line):  # It is no decision and no read. The events of its lease say how that was closed.
        return []
    events = [_decision(row, chain)]
    if row.is_open:
        if not (row.is_by_gateway and row.has_details):  # The details say whether it was a read, a search or a write.
            events.append(_read(row, chain))
        if row.is_outside:
            events.append(_disclosure(row, chain))
    for event in events if patient is not None else ():
        event["entity"][0]["what"]["reference"] = f"Patient/{patient}"
    return events


def _decision(row: DescribedLine, chain: ChainId) -> Resource:
    """AuthZconsent: the consent decision, permit or deny."""
    event = _event(row, chain, "AuthZconsent", "authz", _coding(_DCM, "110113", "Security Alert"), "E")
    event["subtype"] = [_coding("https://profiles.ihe.net/ITI/BALP/CodeSystem/AuthZsubType", "AuthZ-Consent")]
    if not row.is_allowed:
        event["outcome"] = _DENIED
        event["outcomeDesc"] = "; ".join([_denial(row.line.decision), *map(str, row.line.policies)])
    event["agent"] = [
        {**_agent(_DCM, "110150", _reader(row), False), "network": _network(_reader(row))},
        {**_agent(_PARTICIPATION, "IRCP", _person(row), True), "purposeOfUse": [_purpose(row)]},
        _agent("http://terminology.hl7.org/CodeSystem/v3-RoleClass", "PROV", _organisation(row), False),
        _agent("http://terminology.hl7.org/CodeSystem/extra-security-role-type", "authserver", _ledger(chain), False),
    ]
    if policies := row.line.policies:
        event["agent"][1]["policy"] = [f"{_URN}policy:{one.name}:{one.version}" for one in policies]
    event["entity"] = [_patient(row), _consent(row)]
    return event


def _read(row: DescribedLine, chain: ChainId) -> Resource:
    """PatientRead: the reader was able to read the custodian's records."""
    rest = _coding("http://terminology.hl7.org/CodeSystem/audit-event-type", "rest", "RESTful Operation")
    event = _by_custodian(_event(row, chain, "PatientRead", "read", rest, "R"), row)
    event["subtype"] = [_coding("http://hl7.org/fhir/restful-interaction", "read", "read")]
    event["agent"] = [
        {**_agent(_DCM, "110152", _reader(row), False), "network": _network(_reader(row))},
        {**_agent(_DCM, "110153", _custodian(row), False), "network": _network(_custodian(row))},
        {**_agent(_PARTICIPATION, "IRCP", _person(row), True), "purposeOfUse": [_purpose(row)]},
    ]
    event["entity"] = [_patient(row), _data(row)]
    return event


def _disclosure(row: DescribedLine, chain: ChainId) -> Resource:
    """PrivacyDisclosure.Source: the records went to another organisation."""
    export = _coding(_DCM, "110106", "Export")
    event = _by_custodian(_event(row, chain, "PrivacyDisclosure.Source", "disclosure", export, "R"), row)
    lifecycle = "http://terminology.hl7.org/CodeSystem/iso-21089-lifecycle"
    event["subtype"] = [_coding(lifecycle, "disclose", "Disclose Record Lifecycle Event")]
    event["purposeOfEvent"] = [_purpose(row)]
    event["agent"] = [
        {**_agent(_DCM, "110153", _custodian(row), False), "network": _network(_custodian(row))},
        {**_agent(_DCM, "110152", _organisation(row), True), "network": _network(_organisation(row))},
        _agent(_SNOMED, "159541003", _custodian(row), False),
    ]
    event["entity"] = [_patient(row), _data(row)]
    if row.line.consent_id is not None:
        event["agent"].append(_agent(_SNOMED, "429577009", _who("pid", row.line.pid, "the patient"), False))
        event["entity"].append(_consent(row))
    return event


# Parts


def _event(row: DescribedLine, chain: ChainId, profile: str, kind: str, code: Resource, action: str) -> Resource:
    """Build the fields that all three event types share. The caller adds `agent` and `entity`."""
    line = row.line
    return {
        "resourceType": "AuditEvent",
        "id": f"{line.access_id.hex()}-{kind}",
        "meta": {"profile": [_PROFILES + profile]},
        "extension": [
            {
                "url": _EXTENSION,
                "extension": [
                    {"url": "height", "valueUnsignedInt": line.height},
                    {"url": "transaction", "valueUri": f"{_URN}transaction:{line.transaction.hex()}"},
                    {"url": "line", "valueUri": f"{_URN}log:{line.pid.hex()}:{line.sequence}"},
                    {"url": "keys-released", "valueString": row.released},
                ],
            }
        ],
        "type": code,
        "action": action,
        "recorded": instant(line.time_ms),
        "outcome": _OK,
        "source": {
            "observer": _ledger(chain),
            "type": [
                _coding("http://terminology.hl7.org/CodeSystem/security-source-type", "6", "Security Server"),
            ],
        },
    }


def _by_custodian(event: Resource, row: DescribedLine) -> Resource:
    """Set the custodian as the event's observer, as BALP requires when records leave it."""
    kind = _coding("http://terminology.hl7.org/CodeSystem/security-source-type", "4", "Application Server")
    event["source"] = {"observer": _custodian(row), "type": [kind]}
    return event


def _coding(system: str, code: str, display: str | None = None) -> Resource:
    coding = {"system": system, "code": code}
    return coding if display is None else {**coding, "display": display}


def _agent(system: str, code: str, who: Resource, is_requestor: bool) -> Resource:
    return {"type": {"coding": [_coding(system, code)]}, "who": who, "requestor": is_requestor}


def _who(kind: str, identifier: bytes, display: str | None = None) -> Resource:
    found: Resource = {"identifier": {"system": f"{_URN}{kind}", "value": identifier.hex()}}
    return found if display is None else {**found, "display": display}


def _reader(row: DescribedLine) -> Resource:
    return _who("key", row.line.reader)


def _person(row: DescribedLine) -> Resource:
    if row.line.actor is None:
        return _who("key", row.line.reader, "a key that nobody has registered")
    return _who("did", row.line.actor, row.reader)


def _organisation(row: DescribedLine) -> Resource:
    return _who("organisation", row.line.organisation, row.recipient)


def _custodian(row: DescribedLine) -> Resource:
    return _who("organisation", row.custodian_id, row.custodian)


def _ledger(chain: ChainId) -> Resource:
    return _who("chain", chain, "the consortium's ledger")


def _network(who: Resource) -> Resource:
    identifier = who["identifier"]
    return {"address": f"{identifier['system']}:{identifier['value']}", "type": _NETWORK_URI}


def _purpose(row: DescribedLine) -> Resource:
    code, written = row.line.purpose, {} if row.reason is None else {"text": row.reason}
    return {"coding": [_coding(_ACT_REASON, code, PURPOSES.get(code))], **written}


def _patient(row: DescribedLine) -> Resource:
    return {
        "type": _coding(_ENTITY_TYPE, "1", "Person"),
        "role": _coding(_OBJECT_ROLE, "1", "Patient"),
        "what": {"type": "Patient", **_who("pid", row.line.pid)},
    }


def _data(row: DescribedLine) -> Resource:
    entity: Resource = {
        "type": _coding(_ENTITY_TYPE, "2", "System Object"),
        "role": _coding(_OBJECT_ROLE, "4", "Domain Resource"),
        "what": {**_who("access", row.line.access_id), "display": row.description},
    }
    if row.labels:
        entity["securityLabel"] = [_coding(_ACT_CODE, label) for label in row.labels if label != "R"]
    if row.records:
        entity["detail"] = [{"type": "record", "valueString": record} for record in row.records]
    return entity


def _consent(row: DescribedLine) -> Resource:
    """Build the consent entity. The profile requires one for every decision, so without a consent it says why."""
    line = row.line
    what = (
        {"display": f"no consent; {row.basis}"}
        if line.consent_id is None
        else {
            "type": "Consent",
            **_who("consent", line.consent_id, row.consent_reference),
        }
    )
    entity: Resource = {"type": _coding(_RESOURCE_TYPES, "Consent"), "what": what}
    if row.is_part2 and row.is_allowed:
        entity["detail"] = [
            {"type": "42 CFR Part 2 notice", "valueString": f"{PART2_NOTICE} ({PART2_NOTICE_REFERENCE})"},
            {
                "type": "42 CFR Part 2 consent copy",
                "valueString": row.consent_copy or row.consent_reference or row.basis,
            },
        ]
    return entity


def _denial(code: int) -> str:
    known = next((text for denial, text in DENIALS.items() if denial == code), None)
    name = Code(code).name if code in Code.__members__.values() else str(code)
    return name if known is None else f"{name}: {known}"
