"""Write a patient's permissions and restrictions as FHIR Consents."""

import json
from typing import Any

from p2pledger.client.times import instant
from p2pledger.gateway.precheck.chart import Chart
from p2pledger.health.consent.contracts import Consent
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.consent.restrictions import ChartPart, Restrict
from p2pledger.health.fhir.pcf import FOREVER_MS
from p2pledger.wallet.consents import ConsentCard

_ACT_CODE = "http://terminology.hl7.org/CodeSystem/v3-ActCode"
_ACT_REASON = "http://terminology.hl7.org/CodeSystem/v3-ActReason"
_CONFIDENTIALITY = "http://terminology.hl7.org/CodeSystem/v3-Confidentiality"
_SCOPE = "http://terminology.hl7.org/CodeSystem/consentscope"
_ROLES = "http://terminology.hl7.org/CodeSystem/v3-ParticipationType"
_CLASS = "urn:p2pledger:compartment"
_EXTENSION = "urn:p2pledger:fhir:"
_MEANINGS = {"record": "instance", "author": "authoredby", "encounter": "related"}


def consent_resources(chart: Chart, patient: str, organisation: bytes) -> list[dict[str, Any]]:
    """Return a patient's consents, the newest first.

    A granted document stands for its permission and its restrictions for as long as they have all ended, or none has.
    Otherwise each of them is a resource of its own.
    """
    held, now_ms = chart.held, chart.setting.time_ms
    cards = {card.consent_id: card for card in chart.cards}
    documents = _documents(held, cards)
    found = []
    for consent in sorted(held.consents, key=lambda one: -one.granted):
        consent_id, terms = consent.terms.consent_id, held.restriction(consent)
        if terms is not None and terms.made_with in documents:
            continue
        resource = _consent(consent, cards.get(consent_id), patient, organisation, now_ms)
        if consent_id in documents:
            resource = {**json.loads(documents[consent_id]), "id": resource["id"], "status": resource["status"]}
        elif terms is not None:
            resource["provision"] |= _restricted(terms)
        resource["provision"] = {name: value for name, value in resource["provision"].items() if value}
        # A system that read only the provision would misjudge such a consent.
        marks = {"has-condition": consent_id in held.conditional, "default-only": terms and terms.against == "default"}
        if extensions := [{"url": _EXTENSION + name, "valueBoolean": True} for name, is_so in marks.items() if is_so]:
            resource["modifierExtension"] = extensions
        found.append(resource)
    return found


def _documents(held: PatientConsents, cards: dict[bytes, ConsentCard]) -> dict[bytes, str]:
    """Return the granted documents that are still true, by the ids of their permissions."""
    found = {consent_id: card.document for consent_id, card in cards.items() if card.document is not None}
    is_revoked = {one.terms.consent_id: one.revoked is not None for one in held.consents}
    for terms in filter(None, map(held.restriction, held.consents)):
        if terms.made_with is not None and is_revoked.get(terms.made_with) != is_revoked[terms.consent_id]:
            found.pop(terms.made_with, None)
    return found


def _restricted(terms: Restrict) -> dict[str, Any]:
    """Return the elements of a denying provision that say whom and what a restriction is about."""
    actors = [_actor(one.kind, one.handle) for one in terms.readers]
    parts = [{"type": "deny", **_part(one)} for one in terms.parts]
    # Nested provisions are exceptions, so the base of one that denies several parts has no type.
    records = parts[0] if len(parts) == 1 else {"type": None, "provision": parts} if parts else {}
    return {**({"actor": actors} if actors else {}), **records}


def _part(part: ChartPart) -> dict[str, Any]:
    named = {"record": part.records, "author": part.authors, "encounter": part.encounters}
    first, last = (None, None) if part.months is None else (f"{one // 100}-{one % 100:02}" for one in part.months)
    elements = {
        "securityLabel": [{"system": "urn:p2pledger:label", "code": one.hex()} for one in part.labels or ()],
        "class": [{"system": _CLASS, "code": one.hex()} for one in part.compartments or ()]
        + [{"system": "urn:p2pledger:class", "code": one.hex()} for one in part.classes or ()],
        "dataPeriod": first and {"start": first, "end": last},
        "data": [
            {"meaning": _MEANINGS[kind], "reference": _ledger_reference(kind, one)}
            for kind in named
            for one in named[kind]
        ],
    }
    return {name: value for name, value in elements.items() if value}


def _actor(kind: str, handle: bytes) -> dict[str, Any]:
    return {"role": {"coding": [{"system": _ROLES, "code": "IRCP"}]}, "reference": _ledger_reference(kind, handle)}


def _consent(
    consent: Consent, card: ConsentCard | None, patient: str, organisation: bytes, now_ms: int
) -> dict[str, Any]:
    """Return a Consent that is built from the chain. An ended consent is `inactive`."""
    terms = consent.terms
    is_over = consent.revoked is not None or now_ms >= terms.valid_to_ms
    state = {"id": terms.consent_id.hex(), "status": "inactive" if is_over else "active"}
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
        provision["actor"] = [_actor(card.actor.kind, card.actor.handle)]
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
