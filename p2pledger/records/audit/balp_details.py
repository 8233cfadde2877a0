"""Write access details as AuditEvents with the shapes of IHE BALP: PatientRead, -Query, -Create, -Update and -Delete.

Unlike the events in `balp.py`, these name the resources, the query, the application and its network address.
"""

from base64 import b64encode
from typing import Any

from p2pledger.client.times import instant
from p2pledger.records.audit.access_details import action_of, is_write
from p2pledger.records.wire.details_wire import AccessDetail, Requestor

Resource = dict[str, Any]

_PROFILES = "https://profiles.ihe.net/ITI/BALP/StructureDefinition/IHE.BasicAudit."
_SYSTEMS = "http://terminology.hl7.org/CodeSystem/"
_DCM = "http://dicom.nema.org/resources/ontology/DCM"
_INTERACTION = "http://hl7.org/fhir/restful-interaction"
_URN = "urn:p2pledger:"
_SOURCE, _DESTINATION, _APPLICATION = ({"system": _DCM, "code": code} for code in ("110153", "110152", "110150"))
_CUSTODIAN = {"system": f"{_SYSTEMS}provenance-participant-type", "code": "custodian"}
_ROLES = {"read": (_DESTINATION, _SOURCE), "vread": (_DESTINATION, _SOURCE), "delete": (_APPLICATION, _CUSTODIAN)}
"""BALP's types of client and server, where they are not source and destination."""
_SHAPES: dict[str, tuple[str, str, tuple[str, ...]]] = {
    "read": ("PatientRead", "R", ("read",)),
    "vread": ("PatientRead", "R", ("vread",)),
    "search-type": ("PatientQuery", "E", ("search-type",)),
    "history-instance": ("PatientQuery", "E", ("search", "history-instance")),
    "operation": ("PatientQuery", "E", ("search", "operation")),
    "create": ("PatientCreate", "C", ("create",)),
    "update": ("PatientUpdate", "U", ("update",)),
    "delete": ("PatientDelete", "D", ("delete",)),
}
"""The profile, action and subtypes of each kind of request. BALP has no profile for history or for operations."""
_FAILURES = {
    "refused": ("4", "The write was refused, and nothing was stored."),
    "unknown": ("8", "The write was attempted, but its result is not known. The record may have been stored."),
}
_IN_OUTAGE = "Answered while the ledger could not decide. The decision was requested afterwards."


def detail_event(detail: AccessDetail, patient: str | None = None) -> Resource:
    """Return the AuditEvent for one detail. `patient` is the patient's FHIR id, if it is known."""
    profile, action, subtypes = _SHAPES[action_of(detail)]
    server = {"identifier": {"system": "urn:ietf:rfc:3986", "value": detail.server}}
    event: Resource = {
        "resourceType": "AuditEvent",
        "id": f"{detail.id.hex()}-detail",
        "meta": {"profile": [_PROFILES + profile]},
        "type": _coding("audit-event-type", "rest"),
        "subtype": [{"system": _INTERACTION, "code": code} for code in subtypes],
        "action": action,
        "recorded": instant(detail.time_ms),
        "outcome": "0",
        "agent": _agents(detail, server),
        "source": {"observer": server, "type": [_coding("security-source-type", "4")]},
        "entity": [_patient(detail, patient), *_data(detail, is_query=action == "E"), *_accesses(detail)],
    }
    if detail.is_journalled:
        event["outcomeDesc"] = _IN_OUTAGE
    if detail.result != "done":
        del event["meta"]  # BALP's profiles describe only successes.
        event["outcome"], event["outcomeDesc"] = _FAILURES[detail.result]
    return event


def _agents(detail: AccessDetail, server: Resource) -> list[Resource]:
    """Return client, server and user."""
    who = detail.requestor
    roles = _ROLES.get(action_of(detail), (_SOURCE, _DESTINATION))
    application = {"identifier": {"value": who.application}} if who.application else {"display": "unnamed application"}
    organisation = f"{_URN}organisation:{who.organisation.hex()}"
    network = {"address": who.address, "type": "2"} if who.address else {"address": organisation, "type": "5"}
    gateway = {"address": detail.server, "type": "5"}
    user = {
        "type": {"coding": [_coding("v3-ParticipationType", "AUT" if is_write(detail) else "IRCP")]},
        **_user(who, detail.pid),
        "requestor": True,
    }
    if detail.purpose:
        purpose = _coding("v3-ActReason", detail.purpose)
        user["purposeOfUse"] = [{"coding": [purpose]}]
    return [
        {"type": _role(roles[0]), "who": application, "requestor": False, "network": network},
        {"type": _role(roles[1]), "who": server, "requestor": False, "network": gateway},
        user,
    ]


def _user(who: Requestor, pid: bytes) -> Resource:
    """Name the user by the account at the identity provider, if it may be told, and by the id on the ledger."""
    system, value = (f"{_URN}pid", pid.hex()) if who.did is None else (f"{_URN}did", who.did.hex())
    if not who.subject:
        return {"who": {"identifier": {"system": system, "value": value}}}
    return {"who": {"identifier": {"system": who.issuer, "value": who.subject}}, "altId": f"{system}:{value}"}


def _patient(detail: AccessDetail, patient: str | None) -> Resource:
    what: Resource = {} if patient is None else {"reference": f"Patient/{patient}"}
    what |= {"type": "Patient", "identifier": {"system": f"{_URN}pid", "value": detail.pid.hex()}}
    return {"type": _coding("audit-entity-type", "1"), "role": _coding("object-role", "1"), "what": what}


def _data(detail: AccessDetail, *, is_query: bool) -> list[Resource]:
    """Return the query and the records. BALP allows one System Object, so further records have their resource type."""
    system_object, records = _coding("audit-entity-type", "2"), [_record(name) for name in detail.records]
    if not is_query:
        first = records[0] if records else _record("Resource")
        return [{**first, "type": system_object}, *records[1:]]
    query: Resource = {"type": system_object, "role": _coding("object-role", "24")}
    query |= {"description": detail.search} if detail.search else {}
    return [{**query, "query": b64encode(detail.request.encode()).decode()}, *records]


def _record(name: str) -> Resource:
    kind, _, identifier = name.partition("/")
    return {
        "type": {"system": "http://hl7.org/fhir/resource-types", "code": kind},
        "role": _coding("object-role", "4"),
        "what": {"reference": name} if identifier else {"display": f"a {kind} whose id is not known"},
    }


def _accesses(detail: AccessDetail) -> list[Resource]:
    """Return the accesses on the chain, whose AuthZconsent events have ids that begin with these values."""
    return [
        {
            "type": _coding("audit-entity-type", "4"),
            "role": _coding("object-role", "13"),
            "what": {"identifier": {"system": f"{_URN}access", "value": one.hex()}},
        }
        for one in detail.access_ids
    ]


def _coding(system: str, code: str) -> Resource:
    return {"system": _SYSTEMS + system, "code": code}


def _role(coding: Resource) -> Resource:
    return {"coding": [{**coding}]}
