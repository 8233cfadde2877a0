"""Find the latest values of each test, and the reports that a later one has replaced."""

import math
import re
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Literal

from p2pledger.health.fhir.authorship import reporter_of
from p2pledger.health.fhir.clinical.codes import CODES, LOINC
from p2pledger.health.fhir.clinical.elements import concept_text, objects, span_ms, text, texts
from p2pledger.health.fhir.clinical.status import is_invalid
from p2pledger.health.fhir.resources import local_id
from p2pledger.health.fhir.spans import Resource

_FOCUS_CODE = "http://hl7.org/fhir/StructureDefinition/observation-focusCode"
_NOT_A_PATIENT = re.compile(r"(?:^|/)(Group|Device|Location|RelatedPerson|Practitioner)(?:/|$)")
_OWN_CARE = re.compile(r"(?:^|/)(AllergyIntolerance|Condition|Encounter|Medication[A-Za-z]*|Procedure)(?:/|$)")
_DATES = ("effectiveDateTime", "effectiveInstant", "effectivePeriod.start", "effectivePeriod.end", "issued")
_NUMBERS = ("valueQuantity.value", "valueInteger", "valueString", "valueRange.low.value", "valueRange.high.value")


@dataclass(frozen=True, slots=True)
class ResultFacts:
    """What decides whether an Observation is among the latest of its test."""

    test: str
    """Equal for observations of the same thing, at the same site of the same person. Her own reports stay apart."""
    kind: Literal["number", "text", "none"]
    """A pending test, or a text such as "haemolysed", does not push the last number out of the summary."""
    time_ms: float


def result_facts(observation: Resource) -> ResultFacts | None:
    """Describe an Observation, or return None if it is invalid."""
    if is_invalid(observation):
        return None
    site, origin = concept_text(observation, "bodySite"), "reported" if reporter_of(observation) else ""
    test = "\n".join((_code_of(observation), other_subject(observation), site, origin))
    span = span_ms(observation, *_DATES)
    return ResultFacts(test, _kind_of(observation), span[0] if span else -math.inf)


def contained_results(report: Resource) -> list[Resource]:
    """Return the Observations inside a valid report. Each has the report's time and subject unless it has its own."""
    if report["resourceType"] != "DiagnosticReport" or is_invalid(report):
        return []

    def with_context(result: Resource) -> Resource:
        is_dated = any(name.startswith("effective") for name in result)
        names = ("issued", "subject", *(() if is_dated else ("effectiveDateTime", "effectivePeriod")))
        authorship = {"meta": report["meta"]} if reporter_of(report) else {}
        return {**{name: report[name] for name in names if name in report}, **result, **authorship}

    return [with_context(one) for one in objects(report, "contained") if one.get("resourceType") == "Observation"]


def latest_places(results: Sequence[ResultFacts | None]) -> list[int]:
    """Return the positions of the results that have the latest time of their test."""
    latest = defaultdict[tuple[str, str], float](lambda: -math.inf)
    for one in filter(None, results):
        latest[one.test, one.kind] = max(latest[one.test, one.kind], one.time_ms)
    return [place for place, one in enumerate(results) if one and one.time_ms == latest[one.test, one.kind]]


def replaced_places(observations: Sequence[Resource]) -> set[int]:
    """Return the positions of the results that a final or amended report of the same test and time outranks."""
    by_time = defaultdict[tuple[str, float], list[int]](list)
    for place, facts in enumerate(map(result_facts, observations)):
        if facts is not None and facts.time_ms > -math.inf:
            by_time[facts.test, facts.time_ms].append(place)
    pairs = ((one, other) for places in by_time.values() for one in places for other in places)
    return {one for one, other in pairs if _outranks(observations[other], observations[one])}


def other_subject(resource: Resource) -> str:
    """Return whom or what a record is about if that is not the patient, such as a fetus or a donor."""
    subject = text(resource, "subject.reference")
    own = local_id(subject) if subject else None
    others = [one for one in objects(resource, "focus") if not _is_patient(text(one, "reference"), own)]
    if any(map(_NOT_A_PATIENT.search, texts(resource, "subject.reference", "subject.type"))):
        others += objects(resource, "subject")
    names = [text(one, "display", "reference", "type", "identifier.value") or "?" for one in others]
    coded = (one for one in objects(resource, "extension") if one.get("url") == _FOCUS_CODE)
    return ", ".join([*names, *(concept_text(one, "valueCodeableConcept") or "?" for one in coded)])


def is_about_another(resource: Resource) -> bool:
    """Return whether `other_subject` names more than a part of the patient's own care, such as her tumour."""
    others = [
        one for one in objects(resource, "focus") if not any(map(_OWN_CARE.search, texts(one, "reference", "type")))
    ]
    return bool(other_subject({**resource, "focus": others}))


def _is_patient(reference: str, patient: str | None) -> bool:
    return local_id(reference) == patient and re.search(r"(^|/)Patient/|^urn:", reference) is not None


def _outranks(one: Resource, other: Resource) -> bool:
    """Return whether one report replaces another. A report that was issued later, or is of another specimen, stays."""
    issued, other_issued = span_ms(one, "issued"), span_ms(other, "issued")
    specimens = {*texts(one, "specimen.reference"), *texts(other, "specimen.reference")}
    is_older = issued is not None and other_issued is not None and issued < other_issued
    return _rank(one) > _rank(other) and not is_older and len(specimens) <= 1


def _rank(observation: Resource) -> int:
    status = text(observation, "status")
    return 2 if status in CODES["revisedResult"] else 0 if status in CODES["provisionalResult"] else 1


def _code_of(observation: Resource) -> str:
    codings = [
        (text(one, "system"), text(one, "code"))
        for one in objects(observation, "code.coding")
        if text(one, "code") and not re.search("NullFlavor|data-absent-reason", text(one, "system"))
    ]
    loinc = sorted(code for system, code in codings if system == LOINC)
    # Two hospitals can use one local code for different tests, so the names must agree too.
    return ",".join(loinc) or f"{codings[:1]}|{concept_text(observation, 'code')}"


def _kind_of(observation: Resource) -> Literal["number", "text", "none"]:
    parts = [observation, *objects(observation, "component")]
    if _has_digit(one for part in parts for one in texts(part, *_NUMBERS, "valueRatio.numerator.value")):
        return "number"
    return "text" if any(name.startswith("value") for part in parts for name in part) else "none"


def _has_digit(some: Iterable[str]) -> bool:
    return any(re.search("[0-9]", one) for one in some)
