"""Propagate sensitivity labels between records. The gateway and `record ingest` both use this one rule.

Labels spread in three steps, and what a record gains in one step is not passed on by an earlier one:

1. `DIRECT`. A record has the labels of what it refers to, and a result those of its report or panel. A visit passes on
   what is sensitive about the visit itself: its security labels, its service and its ward. People and other places pass
   on nothing, or a whole chart would be as sensitive as its patient.
2. `DIAGNOSIS`. A visit gains the labels of its diagnoses and reasons. They go on to its letters, referrals and bills,
   and to what refers to those, but never into ordinary care. A delirium must not hide the potassium of the same stay,
   not even by way of an order that we cannot tell from a referral.
3. `SHARED`. What exists only for a record shares its labels: its order, specimen, study, booking and file. This comes
   last, so that a blood sample does not carry the labels of one test to another.

A hospital can choose the wide rule, under which ordinary care is not exempt from the second step. Under the narrow
rule, a stay in hospital is exempt too, with its flags, orders and tasks. It passes its diagnoses on to its letters,
and keeps them if it could reveal one; `reduced_stays` then has the part that may be shown.

`inherited` applies the rule to records that are at hand. `links`, `steps_from_target` and `steps_from_referrer` tell a
caller that has only some records of a chart which others it must fetch first.
"""

import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum
from functools import cache
from typing import Any, TypeVar
from urllib.parse import parse_qs

from p2pledger.health.fhir.code_systems import ICD_9_CM, ICD_9_DIAGNOSES, ICD_10, readings
from p2pledger.health.fhir.default_codes import ordinary_medicines
from p2pledger.health.fhir.resources import local_id, objects_in
from p2pledger.health.fhir.sensitivity import Label
from p2pledger.health.fhir.spans import ExtractedResource, Resource
from p2pledger.moved import names_of
from p2pledger.primitives.codec import Value

T = TypeVar("T")
_TYPE_AND_ID = re.compile(r"([A-Za-z]+)/([A-Za-z0-9.-]+)")
_PASS_NOTHING = frozenset(
    {"Patient", "RelatedPerson", "Person", "Group", "Practitioner", "PractitionerRole", "Organization", "Location"}
    | {"OrganizationAffiliation", "HealthcareService", "Endpoint"}
)
VISITS = frozenset({"Encounter", "EpisodeOfCare"})
_MEDICINES = frozenset({"MedicationRequest", "MedicationDispense", "MedicationAdministration", "MedicationStatement"})
_TELL_OF_THE_VISIT = frozenset(
    {"Composition", "DocumentReference", "DocumentManifest", "DiagnosticReport", "ClinicalImpression", "Communication"}
    | {"Binary", "Bundle", "QuestionnaireResponse", "RiskAssessment", "Flag", "List", "CommunicationRequest", "Media"}
    | {"ServiceRequest", "DeviceRequest", "NutritionOrder", "RequestGroup", "CarePlan", "CareTeam", "Goal", "Task"}
    | {"Claim", "ClaimResponse", "ExplanationOfBenefit", "ChargeItem", "Invoice", "Encounter", "Provenance"}
    | _MEDICINES
)
"""Resource types that can reveal what a visit was about, even if no table knows their codes."""
_WARD_CARE = (
    frozenset({"Flag", "Task", "ServiceRequest", "DeviceRequest", "NutritionOrder", "RequestGroup"}) | _MEDICINES
)
_WARD_PLANS = frozenset({"CarePlan", "CareTeam", "Goal", "RiskAssessment", "QuestionnaireResponse"})
"""What a ward's flags, orders and tasks follow from. A falls flag must not be hidden with its risk assessment."""
_STAY_CLASSES = frozenset({"IMP", "ACUTE", "NONAC", "SS", "OBSENC", "EMER", "I", "E", "INPATIENT", "EMERGENCY"})
"""The codes and names for `Encounter.class`, in HL7 v3 and v2, which say that the patient is in the hospital's care."""
_REFERRAL_CODES = frozenset({"3457005", "306206005", "11429006", "409063005", "57133-1"})
"""SNOMED CT's and LOINC's general codes for referrals, consultations and counselling."""
_TEST_CATEGORIES = frozenset({"108252007", "363679005", "lab", "laboratory", "imaging", "radiology", "rad"})
"""SNOMED CT's categories for laboratory and imaging orders, and the usual local codes and names for them."""
_TEST_WORDS = frozenset(
    {"blood", "serum", "plasma", "urine", "urinalysis", "culture", "cultures", "panel", "electrolytes", "crossmatch"}
    | {"cbc", "fbc", "bmp", "cmp", "inr", "troponin", "ct", "mri", "xr", "ray", "ultrasound", "ecg", "ekg"}
    | {"function", "level", "count", "gas", "swab", "echo", "echocardiogram", "doppler"}
)
"""Words by which the name of an order without a category says the same."""
_ABOUT_THE_DIAGNOSIS = frozenset({"reasonCode", "reasonReference", "diagnosis", "hospitalization", "text"})
"""The elements of a visit that say what was wrong with the patient, rather than which service saw the patient."""
_CONTENTS = frozenset({"Binary", "Media", "Medication", "Substance"})
"""Resource types that are part of whatever refers to them, and reveal little on their own."""
_MADE_FOR: Mapping[str, frozenset[str]] = {
    "ServiceRequest": frozenset(
        {"Observation", "DiagnosticReport", "Procedure", "Encounter", "ImagingStudy", "Specimen", "Appointment"}
    ),
    "Specimen": frozenset({"Observation", "DiagnosticReport", "ServiceRequest"}),
    "ImagingStudy": frozenset({"Observation", "DiagnosticReport"}),
    "Appointment": frozenset({"Encounter"}),
}
"""For orders, specimens, studies and bookings: the types of the records that they exist for, and that refer to them."""
_PEOPLE_AND_PLACES = frozenset(
    {"actor", "asserter", "assigner", "attester", "authenticator", "author", "beneficiary", "custodian", "enterer"}
    | {"facility", "individual", "informationSource", "insurer", "interpreter", "location", "managingOrganization"}
    | {"manufacturer", "member", "onBehalfOf", "organization", "owner", "party", "patient", "payor", "performer"}
    | {"policyHolder", "provider", "recorder", "referrer", "requester", "serviceProvider", "subject", "subscriber"}
    | {"other"}  # Patient.link
)
"""R4 elements that never refer to a clinical record. Their identifiers are ignored, even if one matches."""

EarlierRecord = tuple[str, str, tuple[Label, ...]]
"""The type, the id or identifier, and the labels of a record that was ingested earlier."""


class Step(IntEnum):
    """The steps in which labels spread, in their order."""

    DIRECT = 1
    DIAGNOSIS = 2
    SHARED = 3


def nothing() -> Iterable[EarlierRecord]:
    """Return no earlier records, as for a new chart."""
    return ()


class RecordLinks(Value, frozen=True):
    """A record's type, ids, identifiers and references, from which the labels that it inherits are worked out."""

    kind: str
    names: frozenset[str]
    """The ids and identifiers by which other records can refer to it."""
    references: tuple[tuple[str | None, str], ...]
    is_ordinary_care: bool = False
    """Whether it is a medicine, test, result, vaccination or allergy, which the diagnoses of its visit do not hide."""
    is_stay: bool = False
    """Whether it is an inpatient's or an emergency visit."""
    is_ward_care: bool = False
    """Whether it is a flag, order or task, other than a referral."""
    has_narrative: bool = False
    bare_numbers: tuple[tuple[str, str], ...] = ()
    """The type and value of each reference like `Encounter?identifier=V`, which matches that value in any system."""
    copy_group: int | None = None
    """The number that all copies of one record share, if a vault has it more than once. They inherit as one record."""

    @staticmethod
    def of(item: ExtractedResource) -> "RecordLinks":
        """Collect the type, names and references of an extracted resource."""
        resource = item.resource
        names = {resource.get("id"), local_id(item.full_url or ""), *identifiers_of(resource)}
        known = frozenset(name for name in names if isinstance(name, str) and name)
        kinds = _is_ordinary_care(item), _is_stay(item), _is_ward_care(item)
        references, bare = (*dict.fromkeys(_references(item)),), (*dict.fromkeys(_bare_numbers(item)),)
        return RecordLinks(item.resource_type, known, references, *kinds, "text" in resource, bare)


def _is_stay(item: ExtractedResource) -> bool:
    codings = objects_in(item.resource.get("class")) if item.resource_type == "Encounter" else ()
    return any(str(one.get(name)).upper() in _STAY_CLASSES for one, _ in codings for name in ("code", "display"))


def _is_ward_care(item: ExtractedResource) -> bool:
    if item.resource_type not in _WARD_CARE:
        return False
    concepts = [item.resource.get("code"), item.resource.get("category")]
    has_code = any(str(one.get("code")) in _REFERRAL_CODES for one, _ in objects_in(concepts))
    return not has_code and not any(word.startswith(("refer", "consult")) for word in _words(concepts))


def _is_ordinary_care(item: ExtractedResource) -> bool:
    """Return whether a record can be judged by its own codes. A note cannot, nor a medicine in words that we lack."""
    kind, resource = item.resource_type, item.resource
    if kind in _MEDICINES:
        medicine = resource.get("medicationCodeableConcept")
        if "medicationReference" in resource or _is_coded(medicine):
            return True
        return not ordinary_medicines().isdisjoint(_words(medicine))
    if kind == "DiagnosticReport":  # Clinical notes are also sent as reports, with their text in `presentedForm`.
        return bool(resource.get("result")) or (_is_coded(resource.get("code")) and "presentedForm" not in resource)
    if kind == "ServiceRequest":
        return _is_for_a_test(resource)
    return kind in ("Observation", "Immunization", "AllergyIntolerance")


def _is_for_a_test(order: Resource) -> bool:
    """Return whether an order says that it is for the laboratory or for imaging. Any other could be a referral."""
    categories = (one for one, _ in objects_in(order.get("category")))
    names = {str(one.get(name)).lower() for one in categories for name in ("code", "display", "text")}
    is_loinc = any(one.get("system") == "http://loinc.org" for one, _ in objects_in(order.get("code")))
    if is_loinc or (_is_coded(order.get("code")) and not names.isdisjoint(_TEST_CATEGORIES)):
        return True
    words = _words(order.get("code"))
    return not words.isdisjoint(_TEST_WORDS) and not any(word.startswith(("refer", "consult")) for word in words)


def _words(concept: Any) -> set[str]:
    names = " ".join(str(one.get(name, "")) for one, _ in objects_in(concept) for name in ("text", "display"))
    return {*re.findall("[a-z]+", names.lower())}


def _is_coded(concept: Any) -> bool:
    return any("code" in one for one, _ in objects_in(concept))


def without_diagnoses(item: ExtractedResource) -> ExtractedResource:
    """Return the part of a record whose labels spread in the step DIRECT. That is all of it, unless it is a visit."""
    if item.resource_type not in VISITS:
        return item
    rest = {name: value for name, value in item.resource.items() if name not in _ABOUT_THE_DIAGNOSIS}
    if isinstance(inside := rest.get("contained"), list):
        rest["contained"] = [one for one in inside if isinstance(one, dict) and one.get("resourceType") != "Condition"]
    return ExtractedResource(item.index, item.data, rest, around=item.around)


def without_coded_diagnoses(item: ExtractedResource) -> ExtractedResource:
    """Return a stay without the extensions whose value is an ICD code. Any other extension could name its service."""
    if not _is_stay(item) or not isinstance(extensions := item.resource.get("extension"), list):
        return item
    rest = {**item.resource, "extension": [one for one in extensions if not _has_icd_value(one)]}
    return ExtractedResource(item.index, item.data, rest, around=item.around)


def _has_icd_value(extension: Any) -> bool:
    value = extension.get("valueCodeableConcept") or extension.get("valueCoding") if isinstance(extension, dict) else {}
    found = (x for one, _ in objects_in(value) for x in readings(str(one.get("system")), str(one.get("code"))))
    return any(system in (ICD_10, ICD_9_CM, ICD_9_DIAGNOSES) for system, _ in found)


def steps_from_target(target: str, heir: RecordLinks, *, is_wide: bool) -> tuple[Step, ...]:
    """Return the steps in which a record inherits from a record of the type `target` that it refers to."""
    if target in _PASS_NOTHING:
        return (Step.DIRECT,) if _is_ward(target, heir.kind) else ()
    if heir.kind in VISITS and target not in VISITS:
        return (Step.DIAGNOSIS,)
    is_exempt = (heir.is_ordinary_care and not is_wide) or (target in VISITS and heir.kind not in _TELL_OF_THE_VISIT)
    return (Step.DIRECT,) if is_exempt else (Step.DIRECT, Step.DIAGNOSIS)


def tells_of_visit(record: RecordLinks) -> bool:
    """Return whether a record can say what its visit was about, as a letter can, and a result or a ward cannot."""
    is_exempt = record.kind in VISITS or record.is_ordinary_care or record.is_ward_care
    return record.kind in _TELL_OF_THE_VISIT and not is_exempt


def steps_from_referrer(referrer: str, heir: str, *, is_wide: bool) -> tuple[Step, ...]:
    """Return the steps in which a record of the type `heir` inherits from one of the type `referrer` that names it."""
    if heir == "Observation" and referrer in ("DiagnosticReport", "Observation"):
        return (Step.DIRECT, Step.DIAGNOSIS) if is_wide else (Step.DIRECT,)
    if (heir, referrer) == ("Encounter", "Condition"):
        return (Step.DIAGNOSIS,)
    return (Step.SHARED,) if heir in _CONTENTS or referrer in _MADE_FOR.get(heir, ()) else ()


def _is_ward(target: str | None, source: str) -> bool:
    return (target, source) == ("Location", "Encounter")


def sources(item: ExtractedResource) -> frozenset[tuple[str | None, str]]:
    """Return the references whose targets a record's writer must be able to see, as (type if given, id or identifier).

    These are the references from which it can inherit labels, except the visit of a result or the like. A laboratory
    copies the visit from the order, and its result must be stored even if that visit is unknown or hidden.
    """
    found = {one for one in RecordLinks.of(item).references if one[0] not in _PASS_NOTHING}
    return frozenset(one for one in found if one[0] not in VISITS or item.resource_type in _TELL_OF_THE_VISIT)


class Link(Value, frozen=True):
    """A reference that must be followed to find the security labels that a record inherits."""

    kind: str | None
    """The target's resource type, if the record gives it."""
    name: str
    """The target's id, or its identifier as `system|value`."""
    element: str = ""
    """The name of the element that holds the reference."""
    also: "Link | None" = None
    """The identifier beside a literal reference. It must be followed too, unless the target has that identifier."""


def links(item: ExtractedResource) -> list[Link]:
    """Return the references from which a record can inherit labels, for a caller that has to fetch their targets."""
    found = (link for value, element in item.derived(_objects) for link in links_in(value, element))
    passing = (one for one in found if one.kind not in _PASS_NOTHING or _is_ward(one.kind, item.resource_type))
    return [*dict.fromkeys(passing)]


def links_in(value: Mapping[str, Any], element: str) -> Iterator[Link]:
    """Yield the links in one JSON object. An identifier beside a literal reference becomes its `also`."""
    if element == "education":  # Immunization.education.reference is the URL of a leaflet.
        return
    logical = _logical(value, element)
    stated, targets = value.get("type"), _literal(value) or logical
    implied = local_id(stated) if stated and isinstance(stated, str) else None
    also = next((Link(*one, element) for one in logical if one not in targets), None) if logical else None
    for kind, name in targets:
        if kind or implied or element not in _PEOPLE_AND_PLACES:
            yield Link(kind or implied, name, element, also)


def inherited(
    records: Sequence[RecordLinks],
    own: Sequence[set[Label]],
    earlier: Callable[[], Iterable[EarlierRecord]] = nothing,
    identified: Callable[[], Iterable[EarlierRecord]] = nothing,
    *,
    direct: Sequence[set[Label]] | None = None,
    is_wide: bool = False,
    is_narrow: bool = False,
) -> list[set[Label]]:
    """Return each record's `own` labels, plus those inherited from the others and from records ingested earlier.

    `direct` has the own labels of each record `without_diagnoses`. By default, it is the same as `own`.

    `earlier` is called only if a record refers to something that is not among `records`. `identified`, which gives
    identifiers in place of ids, is called only if such a reference is by identifier.
    """
    graph = LabelGraph(records, is_wide=is_wide, is_narrow=is_narrow)
    return graph.spread(own, own if direct is None else direct, earlier, identified).labels


@dataclass(frozen=True, slots=True)
class Spread:
    """The labels of some records, by their positions."""

    labels: list[set[Label]]
    reduced: Mapping[int, set[Label]]
    """Under the narrow rule, the labels that each stay has without its diagnoses."""


class LabelGraph:
    """The ways along which labels pass between some records of one chart."""

    def __init__(self, records: Sequence[RecordLinks], *, is_wide: bool, is_narrow: bool) -> None:
        self._records, self._is_wide = records, is_wide
        self._places = defaultdict[str, list[int]](list)
        for index, record in enumerate(records):
            for name in record.names:
                self._places[name].append(index)
        self._stays = {index for index, record in enumerate(records) if is_narrow and record.is_stay}
        self._targets = [[x for one in record.references for x in self.resolve(*one)] for record in records]
        if any(record.bare_numbers for record in records):
            self._add_bare_targets()

    def _add_bare_targets(self) -> None:
        numbered = defaultdict[tuple[str, str], list[int]](list)
        for index, record in enumerate(self._records):
            for name in (one for one in record.names if "|" in one):
                numbered[record.kind, name.partition("|")[2]].append(index)
        for index, record in enumerate(self._records):
            self._targets[index] += (x for one in record.bare_numbers for x in numbered.get(one, ()) if x != index)

    def resolve(self, kind: str | None, name: str) -> list[int]:
        """Return the positions of the records that a reference names."""
        return [one for one in self._places.get(name, ()) if kind in (None, self._records[one].kind)]

    def reasons(self, references: Iterable[tuple[str | None, str]]) -> list[int]:
        """Return the positions of those targets of a visit's references that can tell what the visit was about."""
        return [at for one in references for at in self.resolve(*one) if may_be_reason(self._records[at].kind)]

    def spread(
        self,
        own: Sequence[set[Label]],
        direct: Sequence[set[Label]],
        earlier: Callable[[], Iterable[EarlierRecord]] = nothing,
        identified: Callable[[], Iterable[EarlierRecord]] = nothing,
    ) -> Spread:
        """Apply the three steps. The arguments are as for `inherited`."""
        records, heirs = self._records, self._heirs()
        first, later = [set(found) for found in direct], [set(found) for found in own]
        attached = {target for some in self._targets for target in some}
        for source, targets in enumerate(self._targets):
            wards = (one for one in targets if _is_ward(records[one].kind, records[source].kind))
            first[source].update(*(own[one] - {"R"} for one in wards))  # A bare R does not say what a place treats.
        for source, kind, found in self._earlier_targets(earlier, identified):
            steps = steps_from_target(kind, records[source], is_wide=self._is_wide)
            # Stored labels do not say in which step they came. Those of a visit count as its diagnoses.
            if kind not in VISITS and Step.DIRECT in steps:
                first[source].update(found)
            elif Step.DIAGNOSIS in steps:
                later[source].update(found)
            attached.add(source)
        spread_to_heirs(first, heirs[Step.DIRECT])
        labels = [one | other for one, other in zip(first, later, strict=True)]
        spread_to_heirs(labels, heirs[Step.DIAGNOSIS])
        spread_to_heirs(labels, heirs[Step.SHARED])
        for index, record in enumerate(records):
            if record.kind == "Binary" and index not in attached:
                labels[index].add("R")  # No record here refers to it, so its content could be sensitive.
        for stay in self._stays:
            named = later[stay].union(*(labels[one] for one in self.reasons(records[stay].references)))
            if named <= first[stay] and not records[stay].has_narrative:
                labels[stay] = first[stay]
        return Spread(labels, {stay: first[stay] for stay in self._stays})

    def _heirs(self) -> Mapping[Step, Mapping[int, Sequence[int]]]:
        heirs = {step: defaultdict[int, list[int]](list) for step in Step}
        for source, record in enumerate(self._records):
            for target in self._targets[source]:
                if _is_ward(kind := self._records[target].kind, record.kind):
                    continue
                is_exempt = record.is_ward_care and (target in self._stays or self._is_plan_of_stay(target))
                for step in (Step.DIRECT,) if is_exempt else steps_from_target(kind, record, is_wide=self._is_wide):
                    heirs[step][target].append(source)
                for step in steps_from_referrer(record.kind, kind, is_wide=self._is_wide):
                    heirs[step][source].append(target)
        first_copies = dict[int, int]()
        for place, record in enumerate(self._records):
            if record.copy_group is not None:
                first = first_copies.setdefault(record.copy_group, place)
                for step in Step:
                    heirs[step][first].append(place)
                    heirs[step][place].append(first)
        return heirs

    def _is_plan_of_stay(self, place: int) -> bool:
        return self._records[place].kind in _WARD_PLANS and not self._stays.isdisjoint(self._targets[place])

    def _earlier_targets(
        self, earlier: Callable[[], Iterable[EarlierRecord]], identified: Callable[[], Iterable[EarlierRecord]]
    ) -> Iterator[tuple[int, str, tuple[Label, ...]]]:
        """Yield each record that refers to one that was ingested earlier, with that one's type and labels."""
        by_id, by_identifier = cache(lambda: _by_name(earlier())), cache(lambda: _by_name(identified()))
        for source, record in enumerate(self._records):
            for kind, name in record.references:
                if name not in self._places and kind not in _PASS_NOTHING:
                    known = (by_identifier if "|" in name else by_id)().get(name, ())
                    yield from ((source, *x) for x in known if kind in (None, x[0]) and x[0] not in _PASS_NOTHING)


def passes_labels(kind: str) -> bool:
    """Return False for people and places, from which the records that name them inherit nothing."""
    return kind not in _PASS_NOTHING


def may_be_reason(kind: str) -> bool:
    """Return whether a visit's reference to a record of this type can tell what the visit was about."""
    return kind not in _PASS_NOTHING and kind not in VISITS


def spread_to_heirs(labels: list[set[T]], heirs: Mapping[int, Sequence[int]]) -> None:
    """Propagate labels, or exclusions, to the heirs until nothing changes."""
    waiting = [index for index in heirs if labels[index]]
    while waiting:
        index = waiting.pop()
        for heir in heirs.get(index, ()):
            if not labels[index] <= labels[heir]:
                labels[heir] |= labels[index]
                waiting.append(heir)


def _by_name(earlier: Iterable[EarlierRecord]) -> Mapping[str, list[tuple[str, tuple[Label, ...]]]]:
    known: dict[str, list[tuple[str, tuple[Label, ...]]]] = defaultdict(list)
    for kind, name, labels in earlier:
        known[name].append((kind, labels))
    return known


def _references(item: ExtractedResource) -> Iterator[tuple[str | None, str]]:
    """Yield (type if given, id or `system|value`) for every reference in a resource, at any depth."""
    for value, element in item.derived(_objects):
        yield from _literal(value)
        yield from _logical(value, element)


def _bare_numbers(item: ExtractedResource) -> Iterator[tuple[str, str]]:
    """Yield the type and value of every conditional reference that gives an identifier without its system."""
    for value, _ in item.derived(_objects):
        if isinstance(address := value.get("reference"), str) and "?" in address:
            path, _, query = address.partition("?")
            yield from ((local_id(path), one) for one in _asked_for(query, "identifier") if "|" not in one)


def _objects(item: ExtractedResource) -> list[tuple[Mapping[str, Any], str]]:
    """Return every JSON object that could refer to a record, with the name of its element."""
    found = objects_in(item.resource)
    return [
        (value, element) for value, element in found if "reference" in value or "url" in value or "identifier" in value
    ]


def _literal(value: Mapping[str, Any]) -> list[tuple[str | None, str]]:
    address = value.get("reference") or value.get("url")
    if not isinstance(address, str) or address.startswith("#"):
        return []
    if "reference" in value and (plain := _TYPE_AND_ID.fullmatch(address)):  # Nearly all are, and this is quicker.
        return [(plain[1], plain[2])]
    return [*_addressed(address, is_reference="reference" in value)]


def _logical(value: Mapping[str, Any], element: str) -> list[tuple[str | None, str]]:
    name = _identifier(value["identifier"]) if "identifier" in value else None
    if name is None or "resourceType" in value or element in _PEOPLE_AND_PLACES:
        return []
    kind = value.get("type")
    return [(local_id(kind) if isinstance(kind, str) else None, name)]


def _addressed(address: str, *, is_reference: bool) -> Iterator[tuple[str | None, str]]:
    """Yield the targets of a literal or conditional reference. Any other URL counts only if it points to a Binary."""
    path, _, query = address.partition("?")
    parts = path.split("/_history/", maxsplit=1)[0].rsplit("/", 2)
    if query and is_reference:
        yield from ((parts[-1], name) for key in ("_id", "identifier") for name in _asked_for(query, key))
    elif is_reference or parts[-2:-1] == ["Binary"]:
        yield (parts[-2] if len(parts) > 1 else None), local_id(path)


def _asked_for(query: str, parameter: str) -> Iterator[str]:
    """Yield each value of a condition's parameter as it stands, and each alternative in it without its escapes."""
    for value in parse_qs(query).get(parameter, ()):
        alternatives = (re.sub(r"\\(.)", r"\1", one) for one in re.findall(r"(?:\\.|[^,\\])+", value))
        yield from dict.fromkeys((value, *alternatives))


def identifiers_of(resource: Resource) -> Iterator[str]:
    """Yield all of a resource's identifiers as `system|value`."""
    found = resource.get("identifier")
    yield from filter(None, map(_identifier, found if isinstance(found, list) else [found]))


def _identifier(value: Any) -> str | None:
    is_one = isinstance(value, dict) and isinstance(value.get("value"), str)
    return f"{value.get('system') or ''}|{value['value']}" if is_one else None


__getattr__ = names_of(__name__)
