"""Write the oracle's records and consents as FHIR resources."""

import base64
import json
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from typing import Any

from tests.privacy.harness.machine import START_S
from tests.privacy.oracle.consents import ANYBODY, EXPIRY_S, Consent, Merge, Selection
from tests.privacy.oracle.records import CHART_NUMBERS, NUMBERS, Chart, Link, Record
from tests.privacy.oracle.resource_types import DATE_ELEMENTS, PATIENT_ELEMENTS
from tests.support import cda
from tests.support import consents as pcf

Resource = dict[str, Any]
NATIONAL = "urn:example:national"
LOINC, FAMILY_NAME = "http://loinc.org", "Example"
_RXNORM, _ICD = "http://www.nlm.nih.gov/research/umls/rxnorm", "http://hl7.org/fhir/sid/icd-10-cm"
_CATEGORIES = "http://terminology.hl7.org/CodeSystem/observation-category"
_SENSITIVE_CODES = {
    ("code", "HIV"): {"system": LOINC, "code": "75622-1"},
    ("code", "PSY"): {"system": _ICD, "code": "F20.0"},
    ("product", "HIV"): {"system": _RXNORM, "code": "152970", "display": "ritonavir 100 mg capsule"},
    ("text", "HIV"): {"system": "urn:example:local", "code": "L17", "display": "HIV 1/2 antigen and antibody"},
}
_IN_CDA = {"HIV": cda.HIV_TEST, "PSY": cda.SCHIZOPHRENIA, "ETH": f'<value code="ETH" codeSystem="{cda.ACT_CODE}"/>'}
_LISTS = ("result", "hasMember", "derivedFrom", "focus", "basedOn", "imagingStudy", "appointment", "reasonReference")
_PATHS = {
    **{element: f"{element}[]" for element in (*_LISTS, "target", "report", "authorizingPrescription")},
    "Observation.partOf": "partOf[]",
    "identifier": "identifier[]",
    "media": "media[].link",
    "extension": "extension[].valueReference",
    "author": "recorder",
    "Observation.author": "performer[]",
    "DocumentReference.author": "author[]",
    "MedicationRequest.author": "requester",
    "DocumentReference.encounter": "context.encounter[]",
    "Claim.encounter": "item[].encounter[]",
    "DocumentReference.file": "content[].attachment",
    "DiagnosticReport.file": "presentedForm[]",
    "Media.file": "content",
}
"""Where each kind of link is written, if that is not simply the element of the same name."""


def resource(record: Record, server: str, gateway: str) -> Resource:
    """Return a record as the server with this base URL has it. A vault has no URL."""
    found: Resource = {"resourceType": record.type, "id": record.id, "meta": {"versionId": str(record.version)}}
    if record.type == "Binary":
        found |= _file(record)
    else:
        found["text"] = {
            "status": "generated",
            "div": f'<div xmlns="http://www.w3.org/1999/xhtml">{record.marker}</div>',
        }
        found["identifier"] = [{"system": NUMBERS, "value": record.number}]
    prefix = {"id": "", "url": server and f"{server}/", "gateway": f"{gateway}/"}[record.names_patient_by]
    patients = record.members or ([record.chart] if record.chart else [])
    if record.type == "Observation" and record.members:
        found["contained"] = [
            {"resourceType": "Observation", "id": "inner", "subject": {"reference": f"Patient/{patients[1]}"}}
        ]
        patients = patients[:1]
    for chart in patients:
        if record.type == "List" and record.members:
            _put(found, "entry[].item", {"reference": f"{prefix}Patient/{chart}"})
        elif record.type in PATIENT_ELEMENTS and (record.type != "Provenance" or not record.links):
            _put(found, PATIENT_ELEMENTS[record.type], {"reference": f"{prefix}Patient/{chart}"})
    _date(found, record)
    _describe(found, record)
    _label(found, record)
    for link in record.links:
        path = _PATHS.get(f"{record.type}.{link.element}", _PATHS.get(link.element, link.element))
        _put(found, path, _reference(link, server))
    for extension in found.get("extension", ()):
        extension["url"] = "urn:example:related"
    found = {name: one for name, one in (found | json.loads(record.elements)).items() if one is not None}
    return found


def patient(record: Record, chart: Chart, merges: Sequence[Merge]) -> Resource:
    """Return a Patient with the links that stand for its merges. One of its identifiers is its marker."""
    found = resource(record, "", "") | {"name": [{"family": FAMILY_NAME}], "birthDate": "1980-02-03"}
    numbers = {CHART_NUMBERS: chart.id, NATIONAL: chart.person, "urn:example:insurance": record.marker}
    if chart.mistaken_for:
        found["birthDate"], numbers[NATIONAL] = "1955-06-07", chart.mistaken_for
    found["identifier"] = [{"system": system, "value": value} for system, value in numbers.items()]
    for merge in (one for one in merges if not one.has_vanished):
        if chart.id == merge.survivor and merge.how in ("links", "survivor's link"):
            found["link"] = [{"type": "replaces", "other": {"reference": f"Patient/{merge.duplicate}"}}]
        if chart.id == merge.duplicate and merge.how in ("links", "duplicate's link"):
            found["link"] = [{"type": "replaced-by", "other": {"reference": f"Patient/{merge.survivor}"}}]
        if chart.id == merge.survivor and merge.how == "number":
            old = {"system": CHART_NUMBERS, "value": merge.duplicate}
            found["link"] = [{"type": "replaces", "other": {"identifier": old}}]
            found["identifier"].append(old | {"use": "old"})
        if chart.id == merge.survivor and merge.awaits_review:
            use = {"use": "old"} if merge.how == "old number" else {}
            found["identifier"].append({"system": CHART_NUMBERS, "value": merge.duplicate} | use)
        if chart.id == merge.duplicate and merge.how == "survivor's number":
            number = {"system": CHART_NUMBERS, "value": merge.survivor}
            found["link"] = [{"type": "replaced-by", "other": {"identifier": number}}]
    return found


def _file(record: Record) -> Resource:
    """Return a record's marker as a text, or in a CDA document that has its label in an entry or on a section."""
    if record.labelled_by != "document":
        return {"contentType": "text/plain", "data": base64.b64encode(record.marker.encode()).decode()}
    entry, section = _IN_CDA.get(record.label, ""), cda.confidential() if record.label == "R" else ""
    document = cda.cda(entry, section=section)
    data = document + b" " * (-(len(document) + 4) % 3) + b"<!--%s-->" % record.marker.encode()
    return {"contentType": "text/xml", "data": base64.b64encode(data).decode()}


def _date(found: Resource, record: Record) -> None:
    if record.day is None:
        return
    element = DATE_ELEMENTS[record.type]
    _put(found, element, record.day if element in ("startDate",) else f"{record.day}T10:00:00Z")
    if element.endswith(".start"):
        _put(found, element.replace(".start", ".end"), f"{record.last_day or record.day}T11:00:00Z")


def _describe(found: Resource, record: Record) -> None:
    if record.type == "DocumentReference":
        found["status"] = "current"
    if record.is_stay:
        found["class"] = {"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "IMP"}
    if record.type == "Consent":
        found |= {"status": "active", "scope": {"coding": [{"code": "adr"}]}}
    if record.code:
        found |= {"status": "final", "code": {"coding": [{"system": LOINC, "code": record.code}]}}
    if record.category:
        found["category"] = [{"coding": [{"system": _CATEGORIES, "code": record.category}]}]
    if record.type == "MedicationRequest" and not record.targets("medicationReference"):
        found["medicationCodeableConcept"] = {"coding": [{"system": _RXNORM, "code": "11289", "display": "warfarin"}]}


def _label(found: Resource, record: Record) -> None:
    if record.label is None:
        return
    security = pcf.labels(record.label)["securityLabel"]
    if record.labelled_by == "security":
        found["meta"]["security"] = security
    elif record.labelled_by == "document":
        if record.type != "Binary":
            _put(found, _PATHS["DocumentReference.file"], _file(record))
    elif record.labelled_by == "contained":
        code = {"coding": [_SENSITIVE_CODES["code", record.label]]}
        subject = {"reference": f"Patient/{record.chart}"}
        kind = "Condition" if record.label == "PSY" else "Observation"
        found["contained"] = [{"resourceType": kind, "id": "inner", "code": code, "subject": subject}]
        _put(found, _PATHS["extension"], {"reference": "#inner"})
    else:
        element = "medicationCodeableConcept" if record.type == "MedicationRequest" else "code"
        found[element] = {"coding": [_SENSITIVE_CODES[record.labelled_by, record.label]]}


def _reference(link: Link, server: str) -> Resource:
    kind, name = link.target.split("/")
    address = f"{server}/{link.target}" if link.by == "url" and server else link.target
    if link.element == "file":
        return {"contentType": "text/plain", "url": address}
    if link.by == "number":
        number = {"system": NUMBERS, "value": Record(kind, name, None).number}
        return number if link.element == "identifier" else {"type": kind, "identifier": number}
    return {"reference": address + "/_history/1" * (link.by == "version")}


def _put(found: Resource, path: str, value: object) -> None:
    """Set an element, or append to it if it is a list."""
    step, _, rest = path.partition(".")
    if step.endswith("[]"):
        found.setdefault(step[:-2], []).append({} if rest else value)
        if rest:
            _put(found[step[:-2]][-1], rest, value)
    elif rest:
        _put(found.setdefault(step, {}), rest, value)
    else:
        found[step] = value


def consent_document(consent: Consent, reference_to: Callable[[str], str]) -> Resource:
    """Return a signed permission or objection as an IHE PCF Consent. `reference_to` names a reader on the ledger."""
    parts = pcf.purposes(*consent.purposes) if consent.purposes else {}
    if consent.expires:
        parts["period"] = {"end": datetime.fromtimestamp(START_S + EXPIRY_S, UTC).isoformat()}
    if consent.kind == "objection":
        provision = pcf.deny(**parts)
    else:
        parts |= {} if consent.reader == ANYBODY else pcf.actors(reference_to(consent.reader))
        parts |= {} if consent.labels is None else pcf.labels("N", *consent.labels)
        parts |= _selected(consent.only, reference_to) if consent.only else {}
        nested = [pcf.deny(**_selected(consent.excludes, reference_to))] if consent.excludes else []
        nested += [pcf.deny(**pcf.purposes("BTG"))] * consent.forbids_glass
        if consent.psychiatrist:
            nested.append(pcf.also(**pcf.labels("PSY"), **pcf.actors(reference_to(consent.psychiatrist))))
        provision = pcf.permit(*nested, **parts)
    her, source = {"reference": f"Patient/{consent.chart}"}, {"title": consent.marker}
    document = pcf.consent(provision, id=f"form-{consent.number}", patient=her, performer=[her])
    return document | {"sourceAttachment": source}


def _selected(some: Selection, reference_to: Callable[[str], str]) -> Resource:
    match some.kind:
        case "label":
            return pcf.labels(some.value)
        case "year":
            return {"dataPeriod": {"start": f"{some.value}-01-01", "end": f"{some.value}-12-31"}}
        case "class":
            return {"class": [{"system": "http://hl7.org/fhir/resource-types", "code": some.value}]}
        case "person":
            return pcf.actors(reference_to(some.value))
        case "purpose":
            return pcf.purposes(some.value)
    return pcf.data({"record": "instance", "visit": "related", "author": "authoredby"}[some.kind], some.value)
