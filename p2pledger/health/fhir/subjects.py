"""Find out which patient a record is about, following the Patient compartment of FHIR R4.

The elements are those of HL7's CompartmentDefinition `patient` and the search parameters that it names (R4 4.0.1,
CC0-1.0). `python -m tests.support.fhir_tables.compartment FOLDER` compares them with HL7's files. A record can name a
patient by reference, identifier, conditional reference or contained resource, alone or in a list. Ids are local to a
server, so the same id on another server means a different person.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any
from urllib.parse import parse_qs

from p2pledger.health.fhir.resources import local_id, server_of, without_version
from p2pledger.health.fhir.spans import Resource
from p2pledger.moved import names_of
from p2pledger.primitives.errors import Code, Rejected

ABOUT: Mapping[str, tuple[str, ...]] = {
    "Appointment": ("participant.actor",),
    "AppointmentResponse": ("actor",),
    "AuditEvent": ("agent.who", "entity.what"),
    "Coverage": ("beneficiary",),
    "EnrollmentRequest": ("candidate",),
    "Group": ("member.entity",),
    "Person": ("link.target",),
    "Provenance": ("target",),
    "ResearchSubject": ("individual",),
    "Schedule": ("actor",),
    "SupplyRequest": ("deliverTo",),
    "Task": ("for",),
}
USUALLY = ("subject", "patient")
"""The elements that name a resource's patient, for resource types that have no list of their own."""
INVOLVED: Mapping[str, tuple[str, ...]] = {
    "AllergyIntolerance": ("asserter", "recorder"),
    "Basic": ("author",),
    "CarePlan": ("activity.detail.performer",),
    "CareTeam": ("participant.member",),
    "Claim": ("payee.party",),
    "Communication": ("recipient", "sender"),
    "CommunicationRequest": ("recipient", "requester", "sender"),
    "Composition": ("attester.party", "author"),
    "Condition": ("asserter",),
    "Coverage": ("payor", "policyHolder", "subscriber"),
    "DeviceRequest": ("performer",),
    "DocumentManifest": ("author", "recipient"),
    "DocumentReference": ("author",),
    "ExplanationOfBenefit": ("payee.party",),
    "Invoice": ("recipient",),
    "List": ("source",),
    "MedicationAdministration": ("performer.actor",),
    "MedicationDispense": ("receiver",),
    "Observation": ("performer",),
    "Procedure": ("performer.actor",),
    "QuestionnaireResponse": ("author",),
    "RequestGroup": ("action.participant",),
    "ServiceRequest": ("performer",),
    "Task": ("focus",),
}
"""The elements that name a patient who is only involved, used if no element names the record's subject.

For example, a mother who reports a condition for her child appears in such an element, but the record is not about her.
"""
_ATTACHED: Mapping[str, tuple[str, ...]] = {
    "AuditEvent": ("entity.what",),
    "Binary": ("securityContext",),
    "Provenance": ("target",),
    "Task": ("focus",),
}
"""The elements in which these resource types name the record or patient that they belong to."""
_MIXED = frozenset(
    {"Appointment", "AppointmentResponse", "AuditEvent", "Group", "Provenance", "Schedule", "SupplyRequest"}
)
"""Resource types whose subject is often something other than a patient."""


@dataclass(frozen=True, slots=True)
class Subjects:
    """The references and identifiers by which a record names its subjects. `PatientResolver` maps them to patients."""

    names: frozenset[str] = frozenset()
    """Each is an id, `https://server/Patient/id` if the server is known, `system|value`, or `?` if unidentified.

    Alternative names for the same patient are joined with newlines.
    """
    perhaps: frozenset[str] = frozenset()
    """References to subjects that may be patients, but could also be things or other people."""
    element: str = ""
    """The element in which the names were found."""

    def __bool__(self) -> bool:
        return bool(self.names or self.perhaps)


UNKNOWN = "?"
SEVERAL = "several people"
"""The placeholder subject of a Group with more than one member. A list of people belongs in nobody's chart."""


def subjects_of(resource: Resource, full_url: str | None = None) -> Subjects:
    """Return the subjects of a record. There are none for a resource such as an Organization."""
    if resource.get("resourceType") == "Patient" and not resource.get("id") and full_url:
        return Subjects(frozenset({local_id(full_url)}), element="Patient")
    return _about(resource, resource, server_of(full_url or ""))


def subject_numbers(resource: Resource) -> frozenset[tuple[str, str]]:
    """Return the identifiers, as (system, value), in a record's references to its patient."""
    kind, place = str(resource.get("resourceType")), _Place(resource, "")
    values = (one for path in ABOUT.get(kind, USUALLY) for one in _at(resource, path.split(".")))
    patients = (x for x in values if any(is_patient or kind not in _MIXED for _, is_patient in _names(x, place)))
    numbers = (name.partition("|") for one in patients if isinstance(one, dict) for name in _identifiers(one))
    return frozenset((system, value) for system, _, value in numbers if system and value)


def subjects_inside(resource: Resource, full_url: str | None = None) -> Iterator[Subjects]:
    """Yield the subjects of each resource contained in a record."""
    for container, inner in _inner(resource):
        found = _about(inner, container, server_of(full_url or ""))
        if found:
            yield found


class PatientResolver:
    """An index of the patients in a set of files, which resolves the names that records use for them."""

    def __init__(self) -> None:
        self._own: dict[str, str] = {}
        """Maps the ids, URLs and identifiers of Patient resources to their ids."""
        self._described: dict[str, tuple[str, frozenset[str]]] = {}
        """The server and the identifiers of each Patient resource, by id."""
        self._servers: set[str] = set()
        """The servers that the Patient resources come from."""
        self._named: set[str] = set()
        """Servers that are named in references."""
        self._things: set[str] = set()
        """The untyped URLs (`urn:uuid:`) of resources that are not patients."""

    def add(self, resource: Resource, full_url: str | None = None) -> Subjects:
        """Index the resource if it is a Patient, and return its subjects.

        Raises Rejected(E_FHIR_INVALID) if two different patients have the same id.
        """
        found = subjects_of(resource, full_url)
        self._named |= {server_of(name) for name in found.names} - {""}
        if resource.get("resourceType") == "Patient":
            address = without_version(full_url or "")
            own = str(resource.get("id") or local_id(address))
            self._describe(own, server_of(address), frozenset(_identifiers(resource)))
            self._own |= dict.fromkeys([own, local_id(address), *_identifiers(resource)], own)
            self._servers |= {server_of(address)} - {""}
        elif full_url is not None and "/" not in full_url:
            self._things.add(local_id(full_url))
        return found

    def _describe(self, own: str, server: str, identifiers: frozenset[str]) -> None:
        known_server, known = self._described.get(own, (server, identifiers))
        by_server_or_name = server == known_server if server and known_server else not (known and identifiers)
        if not (known & identifiers or by_server_or_name):
            raise Rejected(
                Code.E_FHIR_INVALID,
                "this Patient has the same id as an earlier one, but shares no server or identifier with it: "
                "ingest each server's files separately",
            )
        self._described[own] = server or known_server, known | identifiers

    def who(self, subjects: Subjects) -> frozenset[str]:
        """Resolve subjects to patient ids, or to SEVERAL. A subject that is not in the index keeps its name."""
        certain = {self._person(name) for name in subjects.names if name not in self._things}
        found = certain | {person for name in subjects.perhaps if (person := self._known(name)) is not None}
        return frozenset({SEVERAL} if len(found) > 1 and subjects.element.startswith("Group.") else found)

    def server(self, person: str) -> str:
        """Return the server that assigned this patient's id, or an empty string if it is unknown."""
        own, _ = self._described.get(person, ("", None))
        servers = self._servers or self._named
        return own or (min(servers) if len(servers) == 1 else "")

    def _person(self, name: str) -> str:
        server = server_of(name)
        if server and (server in self._servers or (not self._servers and self._named == {server})):
            name = local_id(name)
        return self._known(name) or name.split("\n")[0]

    def _known(self, name: str) -> str | None:
        return next((self._own[one] for one in name.split("\n") if one in self._own), None)


@dataclass(frozen=True, slots=True)
class _Place:
    """The context needed to resolve a reference."""

    container: Resource
    """The resource whose `contained` list a `#id` reference points into."""
    server: str
    """The base of relative references; empty if it is unknown."""


def _about(resource: Resource, container: Resource, server: str) -> Subjects:
    kind = str(resource.get("resourceType"))
    if kind == "Patient":
        own = resource.get("id")
        return Subjects(
            frozenset({_joined([*([own] if isinstance(own, str) else []), *_identifiers(resource)])}), element=kind
        )
    place = _Place(container, server)
    for elements, is_mixed in ((ABOUT.get(kind, USUALLY), kind in _MIXED), (INVOLVED.get(kind, ()), True)):
        for element in elements:
            named = [one for value in _at(resource, element.split(".")) for one in _names(value, place)]
            certain = frozenset(name for name, is_patient in named if is_patient or not is_mixed)
            perhaps = frozenset(name for name, is_patient in named if is_mixed and not is_patient) - {UNKNOWN}
            if certain or perhaps:
                return Subjects(certain, perhaps, f"{kind}.{element}")
    return Subjects()


def _names(value: Any, place: _Place) -> Iterator[tuple[str, bool]]:
    """Yield the name in a reference, and whether it is certainly a patient's. Yield nothing if it is certainly not."""
    reference, kind = (value.get("reference"), value.get("type")) if isinstance(value, dict) else (None, None)
    if kind is not None and local_id(str(kind)) != "Patient":
        return
    if not isinstance(reference, str) or not reference:
        yield _joined(_identifiers(value) if isinstance(value, dict) else []), kind is not None
    elif reference.startswith("#"):
        yield from _contained(reference[1:], place)
    elif "?" in reference:
        path, _, query = reference.partition("?")
        if local_id(path) == "Patient":
            yield _joined(parse_qs(query).get("identifier", [])), True
    elif "/" not in reference:  # A urn:uuid: reference does not give the resource type.
        yield local_id(reference), kind is not None
    else:
        address = without_version(reference)
        if address.rsplit("/", 2)[-2] == "Patient":
            server = server_of(address) or place.server
            yield f"{server}/Patient/{local_id(address)}" if server else local_id(address), True


def _contained(name: str, place: _Place) -> Iterator[tuple[str, bool]]:
    for one in _listed(place.container.get("contained")):
        if isinstance(one, dict) and one.get("id") == name:
            if one.get("resourceType") == "Patient":
                yield _joined(_identifiers(one)), True
            return
    yield UNKNOWN, False


def attached_to(resource: Resource) -> Iterator[str]:
    """Yield the references to what a record belongs to, such as the targets of a Provenance."""
    for element in _ATTACHED.get(resource["resourceType"], ()):
        for value in _at(resource, element.split(".")):
            if isinstance(value, dict) and isinstance(value.get("reference"), str):
                yield value["reference"]


def _inner(resource: Resource) -> Iterator[tuple[Resource, Resource]]:
    """Yield (container, resource) for each contained resource, and for each entry if the record is a Bundle."""
    for one in _listed(resource.get("contained")):
        if isinstance(one, dict) and one.get("resourceType") != "Patient":
            yield resource, one
    if resource.get("resourceType") == "Bundle":
        for entry in _listed(resource.get("entry")):
            inner = entry.get("resource") if isinstance(entry, dict) else None
            if isinstance(inner, dict):
                yield inner, inner
                yield from _inner(inner)


def _at(value: Any, path: Sequence[str]) -> Iterator[Any]:
    """Yield every value at a path, descending into lists."""
    for item in _listed(value):
        if not path:
            yield item
        elif isinstance(item, dict):
            yield from _at(item.get(path[0]), path[1:])


def _listed(value: Any) -> list[Any]:
    return [] if value is None else value if isinstance(value, list) else [value]


def _identifiers(resource: Resource) -> list[str]:
    return [
        f"{one.get('system') or ''}|{one['value']}"
        for one in _listed(resource.get("identifier"))
        if isinstance(one, dict) and isinstance(one.get("value"), str)
    ]


def _joined(names: Sequence[str]) -> str:
    return "\n".join(names) or UNKNOWN


__getattr__ = names_of(__name__)
