"""Put a record into words, for the table in a summary's section. A row that leaves something out says so."""

from collections.abc import Iterator
from contextlib import suppress

from p2pledger.gateway.operations.summary_sections import SummaryRow
from p2pledger.health.fhir.authorship import reporter_of
from p2pledger.health.fhir.clinical.allergies import allergen_of, is_negation
from p2pledger.health.fhir.clinical.courses import dosages_of
from p2pledger.health.fhir.clinical.elements import concept_text, objects, text, texts
from p2pledger.health.fhir.clinical.results import is_about_another, other_subject
from p2pledger.health.fhir.clinical.status import statuses_of
from p2pledger.health.fhir.clinical_dates import clinical_date
from p2pledger.health.fhir.resources import objects_in
from p2pledger.health.fhir.spans import Resource
from p2pledger.primitives.errors import InvalidInput

COLUMNS = ("Record", "Status", "Date", "Source")
MORE = "the record has more"
MODIFIED = "CAUTION: the record has a qualifier that may change its meaning"
_NAMES = ("code", "medicationCodeableConcept", "vaccineCode", "type", "category", "scope")
_PROVISIONS = {"deny": "REFUSES", "permit": "permits"}
_IN_ROW = """code medicationCodeableConcept medicationReference vaccineCode device deviceName form focus criticality
    doNotPerform valueQuantity valueCodeableConcept valueString valueInteger valueBoolean valueDateTime interpretation
    bodySite status clinicalStatus verificationStatus effectiveDateTime effectiveInstant onsetDateTime authoredOn
    occurrenceDateTime performedDateTime dateTime dosage dosageInstruction"""
_ADMINISTRATIVE = """resourceType id meta language text contained identifier subject patient encounter context category
    intent recorder asserter requester performer recordedDate dateAsserted issued primarySource"""
_COVERED = frozenset(f"{_IN_ROW} {_ADMINISTRATIVE}".split())


def cells_of(row: SummaryRow) -> tuple[str, ...]:
    """Return the texts of a row, one for each of `COLUMNS`."""
    resource = row.record.resource
    described = ": ".join(filter(None, [_label(resource, row.product), *_details(resource)]))
    return (
        f"{described} ({MORE})" if _has_more(resource) or _has_more(row.product or {}) else described,
        ", ".join([*statuses_of(resource), *_caveats(resource, row.product), *row.remarks]),
        _date(resource),
        row.record.hospital,
    )


def _caveats(resource: Resource, product: Resource | None) -> Iterator[str]:
    """Yield what changes the meaning of a record's status."""
    if reporter := reporter_of(resource):
        yield "FROM THE PATIENT" if reporter == "patient" else "FROM A PROXY"
    intent = text(resource, "intent")
    if intent == "plan" and (resource.get("reportedBoolean") is True or "reportedReference" in resource):
        yield "reported, not prescribed here"
    elif intent in ("proposal", "plan", "option"):
        yield f"NOT ORDERED ({intent})"
    parts = [part for one in (resource, product or {}) for part, _ in objects_in(one)]
    if any("modifierExtension" in one or "implicitRules" in one for one in parts):
        yield MODIFIED
    for qualifier in (one for part in parts for one in objects(part, "modifierExtension")):
        if value := _value(qualifier) or text(qualifier, "valueCode", "valueCoding.display", "valueCoding.code"):
            yield f"{text(qualifier, 'url').rpartition('/')[2].removeprefix('ext-')}: {value}"


def _label(resource: Resource, product: Resource | None) -> str:
    if resource["resourceType"] == "AllergyIntolerance":
        allergen = allergen_of(resource) or "(allergen not named)"
        return f"NO ALLERGY RECORDED ({allergen})" if is_negation(resource) else allergen
    display = text(resource, "medicationReference.display", "device.display")
    own = "" if text(resource, "medicationReference.reference") or display else _name(resource)
    names = [_name(product), concept_text(product, "form")] if product else [own]
    label = ", ".join(filter(None, names))
    if label and display.lower() not in label.lower():
        label = f"{label} (also named {display})"
    label = label or display or f"(unnamed {resource['resourceType']})"
    if is_about_another(resource):
        return f"{label} (NOT ABOUT THE PATIENT, but about {other_subject(resource)})"
    return f"{label} (about {focus})" if (focus := other_subject(resource)) else label


def _name(resource: Resource) -> str:
    names = [text(resource, "deviceName.name"), *(concept_text(resource, one) for one in _NAMES)]
    return next(filter(None, names), "")


def _details(resource: Resource) -> Iterator[str]:
    if resource.get("doNotPerform") is True:
        yield "DO NOT GIVE OR PERFORM"
    yield from _provisions(resource)
    yield _value(resource)
    yield "; ".join(f"{concept_text(one, 'code')} {_value(one)}" for one in objects(resource, "component"))
    yield from (concept_text(resource, one) for one in ("interpretation", "bodySite", "reaction.manifestation"))
    yield "; ".join(text(one, "text") or "(see the record)" for one in dosages_of(resource))
    yield from (f"criticality {one}" for one in texts(resource, "criticality"))


def _provisions(element: Resource) -> Iterator[str]:
    """Yield what a Consent refuses or permits."""
    for provision in objects(element, "provision"):
        if what := concept_text(provision, "code") or concept_text(provision, "action"):
            yield f"{_PROVISIONS.get(text(provision, 'type'), 'concerns')} {what}"
        yield from _provisions(provision)


def _value(part: Resource) -> str:
    unit = text(part, "valueQuantity.unit", "valueQuantity.code")
    quantity = " ".join([*texts(part, "valueQuantity.comparator", "valueQuantity.value"), unit]).strip()
    plain = text(part, "valueString", "valueInteger", "valueBoolean", "valueDateTime")
    return quantity or concept_text(part, "valueCodeableConcept") or plain


def _has_more(resource: Resource) -> bool:
    in_dosage = {name for one in dosages_of(resource) for name in one} - {"text", "sequence"}
    return bool(in_dosage or resource.keys() - _COVERED)


def _date(resource: Resource) -> str:
    """Return the clinical date as it was recorded, with its time and zone."""
    with suppress(InvalidInput):
        return (clinical_date(resource) or "").replace("T", " ").replace("Z", " UTC")
    return ""
