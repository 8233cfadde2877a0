"""How the gateway of release 0.2.0 labelled records: from the whole chart. Tests check that we hide no less.

This is a frozen copy of that release's rules of inheritance. Do not update it when the rules change.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, TypeAlias
from urllib.parse import parse_qs

from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.health.fhir.inheritance import identifiers_of
from p2pledger.health.fhir.resources import local_id
from p2pledger.health.fhir.sensitivity import Label
from p2pledger.health.fhir.spans import ExtractedResource

LabelsByKey: TypeAlias = Mapping[tuple[str, str], set[Label]]
_CHART = (
    "Patient AllergyIntolerance CarePlan CareTeam Claim Condition Coverage Device DiagnosticReport DocumentReference "
    "Encounter ExplanationOfBenefit Goal ImagingStudy Immunization MedicationAdministration MedicationRequest "
    "MedicationStatement Observation Procedure ServiceRequest"
)
_PEOPLE_AND_PLACES = (
    "actor asserter assigner attester authenticator author beneficiary custodian enterer facility individual "
    "informationSource insurer interpreter location managingOrganization manufacturer member onBehalfOf organization "
    "owner party patient payor performer policyHolder provider recorder referrer requester serviceProvider subject "
    "subscriber"
)


def whole_chart_labels(records: Sequence[ExtractedResource]) -> LabelsByKey:
    """Return the labels that each record had when it was read by its id, or found with all others of its type."""
    chart = [item for item in records if item.resource_type in _CHART.split()]
    known = _labelled(chart, {})
    found = {key: set(labels) for key, labels in known.items()}
    by_type = [[item for item in chart if item.resource_type == kind] for kind in _CHART.split()]
    for answer in (*by_type, *([item] for item in chart)):
        for key, labels in _labelled(answer, known).items():
            found[key] |= labels
    return found


def _labelled(items: Sequence[ExtractedResource], earlier: LabelsByKey) -> LabelsByKey:
    labels = {_key(item): LabellingPolicy().own_labels(item, None)[0] for item in items}
    places: dict[str, list[tuple[str, str]]] = {}
    for item in items:
        for name in (_key(item)[1], *identifiers_of(item.resource)):
            places.setdefault(name, []).append(_key(item))
    up, down = [], []
    for item in items:
        source = _key(item)
        for kind, name in _references(item.resource):
            for target in places.get(name) or [(one, name) for one in _CHART.split() if (one, name) in earlier]:
                if kind not in (None, target[0]) or not _passes(target[0], source[0]):
                    continue
                if name not in places:
                    labels[source] |= earlier[target]
                    continue
                up.append((target, source))
                if target[0] == "Observation" and source[0] in ("DiagnosticReport", "Observation"):
                    down.append((source, target))
    for edges in (up, down):
        while missing := [(giver, heir) for giver, heir in edges if not labels[giver] <= labels[heir]]:
            for giver, heir in missing:
                labels[heir] |= labels[giver]
    return labels


def _passes(target: str, source: str) -> bool:
    return target != "Patient" and (target != "Encounter" or source in ("DocumentReference", "DiagnosticReport"))


def _references(value: Any, element: str = "") -> Iterator[tuple[str | None, str]]:
    members: Iterable[tuple[str, Any]] = ((element, item) for item in value) if isinstance(value, list) else ()
    if isinstance(value, dict):
        members, address = value.items(), value.get("reference")
        if isinstance(address, str) and not address.startswith("#"):
            path, _, query = address.partition("?")
            parts = path.split("/_history/", maxsplit=1)[0].rsplit("/", 2)
            if query:
                yield from ((parts[-1], name) for key in ("_id", "identifier") for name in parse_qs(query).get(key, ()))
            else:
                yield (parts[-2] if len(parts) > 1 else None), local_id(path)
        is_reference = "resourceType" not in value and element not in _PEOPLE_AND_PLACES.split()
        if is_reference and isinstance(value.get("identifier"), dict):
            kind = value.get("type")
            yield from ((local_id(kind) if isinstance(kind, str) else None, name) for name in identifiers_of(value))
    for member, inner in members:
        yield from _references(inner, member)


def _key(item: ExtractedResource) -> tuple[str, str]:
    return item.resource_type, item.resource["id"]
