"""Whom a record is about, as the Patient compartment of R4 has it.

The elements are those of HL7's CompartmentDefinition `patient` with the search parameters that it names (R4 4.0.1,
CC0-1.0); `python -m tests.compartment FOLDER` compares them with HL7's files. A patient may be named by reference, by
identifier, by a search for one, by a contained resource, alone or in a list. Ids belong to a server: the same id on
another one is somebody else.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any
from urllib.parse import parse_qs

from p2pledger.fhir.resources import local_id, server_of, without_version
from p2pledger.fhir.spans import Resource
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
"""All other types say there whom they are about, where they say it at all."""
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
"""Where else the compartment looks. A mother who reports for her child is here: it counts only if nobody is above."""
_ATTACHED: Mapping[str, tuple[str, ...]] = {
    "AuditEvent": ("entity.what",),
    "Binary": ("securityContext",),
    "Provenance": ("target",),
    "Task": ("focus",),
}
"""What these belong to, be it a record or a patient."""
_MIXED = frozenset(
    {"Appointment", "AppointmentResponse", "AuditEvent", "Group", "Provenance", "Schedule", "SupplyRequest"}
)
"""Types that are often about other things than patients."""


@dataclass(frozen=True, slots=True)
class Subjects:
    """Whom one record is about, as it names them; `People` knows who that is."""

    names: frozenset[str] = frozenset()
    """An id, `https://server/Patient/id` where the server is known, `system|value`, or `?` for somebody unknown.

    Several names of one patient stand in lines.
    """
    perhaps: frozenset[str] = frozenset()
    """Names that may as well be those of things or of other people."""
    element: str = ""
    """Where that stands."""

    def __bool__(self) -> bool:
        return bool(self.names or self.perhaps)


UNKNOWN = "?"
SEVERAL = "several people"
"""Whom a Group is about that has more than one member: a list of people is in nobody's chart."""


def subjects_of(resource: Resource, full_url: str | None = None) -> Subjects:
    """Whom a record is about; nobody for what belongs to no patient by itself, such as an organisation."""
    if resource.get("resourceType") == "Patient" and not resource.get("id") and full_url:
        return Subjects(frozenset({local_id(full_url)}), element="Patient")
    return _about(resource, resource, server_of(full_url or ""))


def subjects_inside(resource: Resource, full_url: str | None = None) -> Iterator[Subjects]:
    """Whom the resources are about that a record contains, each."""
    for container, inner in _inner(resource):
        found = _about(inner, container, server_of(full_url or ""))
        if found:
            yield found


class People:
    """The patients of some files: who is meant by whatever a record calls them."""

    def __init__(self) -> None:
        self._own: dict[str, str] = {}
        """Ids, addresses and identifiers of Patient resources to their ids."""
        self._described: dict[str, tuple[str, frozenset[str]]] = {}
        """Of each Patient resource, by id: the server and the identifiers."""
        self._servers: set[str] = set()
        """Whose plain ids these are."""
        self._named: set[str] = set()
        """Servers that are named in references."""
        self._things: set[str] = set()
        """Addresses, without a type, of what is no patient."""

    def add(self, resource: Resource, full_url: str | None = None) -> Subjects:
        """Note a resource if it is a patient; whom it is about.

        Raises Rejected(E_FHIR_INVALID) for a patient who has the id of another one.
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
                "this Patient has the same id as one before, and neither server nor identifier in common: "
                "take in the files of each server by themselves",
            )
        self._described[own] = server or known_server, known | identifiers

    def who(self, subjects: Subjects) -> frozenset[str]:
        """The ids of the patients whom a record is about, or SEVERAL; of others the names that it gives them."""
        certain = {self._person(name) for name in subjects.names if name not in self._things}
        found = certain | {person for name in subjects.perhaps if (person := self._known(name)) is not None}
        return frozenset({SEVERAL} if len(found) > 1 and subjects.element.startswith("Group.") else found)

    def server(self, person: str) -> str:
        """Whose id this is; empty where nobody says it."""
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
    """What a reference needs to be understood."""

    container: Resource
    """Whose `contained` a `#` means."""
    server: str
    """Of relative references; empty where it is not known."""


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
    """What a reference calls a patient, and whether it says that it is one; nothing where it means something else."""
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
    elif "/" not in reference:  # urn:uuid:…, which does not say what it is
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
    """References to what a record belongs to by its type, as a Provenance does to its target."""
    for element in _ATTACHED.get(resource["resourceType"], ()):
        for value in _at(resource, element.split(".")):
            if isinstance(value, dict) and isinstance(value.get("reference"), str):
                yield value["reference"]


def _inner(resource: Resource) -> Iterator[tuple[Resource, Resource]]:
    """What a record contains, and the entries of one that is a Bundle itself; each with what contains it."""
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
    """Everything at a path, through lists."""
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
