"""Find a record's authors and its encounter, which consents can use to select records.

A patient who excludes an author means everything that this person wrote, in any role and however the source refers to
them. References are therefore resolved to the actual resource: by id, URL, identifier or conditional reference, and
from a PractitionerRole to the practitioner. An author who cannot be resolved becomes UNKNOWN, and every exclusion of an
author also applies to such records.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any
from urllib.parse import parse_qs

from p2pledger.health.fhir.bundle_links import BundleLinks
from p2pledger.health.fhir.correction_tags import AUTHOR, VISIT, corrections_of
from p2pledger.health.fhir.inheritance import links_in
from p2pledger.health.fhir.resources import local_id
from p2pledger.health.fhir.spans import ExtractedResource, Resource
from p2pledger.moved import names_of

UNKNOWN = "?"
"""An author or encounter that exists but cannot be identified. Also used for a record with several encounters."""
NO_ENCOUNTER = ""
"""The value for a record that belongs to no encounter. Excluding an encounter does not affect it."""
IN_THE_NAME_OF = "@"
"""The prefix for the organisation that an author acted for, as in `@Organization/1`."""

_UNCLEAR = {"display": UNKNOWN}
_AUTHOR_ELEMENTS = frozenset(
    {"assessor", "asserter", "attester", "authenticator", "author", "authorReference", "careManager", "collector"}
    | {"contributor", "enterer", "expressedBy", "informant", "informationSource", "interpreter", "observer", "operator"}
    | {"orderer", "participant", "performer", "prescriber", "principalInvestigator", "provider", "recorder", "referrer"}
    | {"reportedReference", "reporter", "requester", "requestor", "responsible", "responsibleParty"}
    | {"resultsInterpreter", "sender", "signer", "source", "submitter", "supplier", "who"}
)
"""The R4 elements that name a contributor to a record, in any resource type and at any depth."""
_INSIDE = ("actor", "individual", "party")
"""The members that hold the reference when such an element also has a role."""
_ACTOR_TYPES = frozenset({"Device", "Organization", "Patient", "Practitioner", "RelatedPerson"})
_INDEXED_TYPES = _ACTOR_TYPES | {"CareTeam", "Encounter", "EpisodeOfCare", "Group", "HealthcareService"}
"""The resource types that can be authors or encounters. Indexing all types would take too much memory in a
large chart.
"""
_INDEXED_TYPES |= {"Location", "OrganizationAffiliation", "Person", "PractitionerRole"}
"""Who makes records, and in what they come about; of all others a large chart would have too many names."""


class OriginResolver:
    """An index that resolves the author and encounter references in a set of files."""

    def __init__(self) -> None:
        self._own: dict[str, str] = {}
        """Maps ids and identifiers to `Type/id`."""
        self._roles: dict[str, Resource] = {}
        self._stays: dict[str, Mapping[str, Any]] = {}
        """Maps each encounter to its `partOf` reference."""
        self.links = BundleLinks()

    @staticmethod
    def of(items: Iterable[ExtractedResource]) -> "OriginResolver":
        """Index all of these resources."""
        origins = OriginResolver()
        for item in items:
            origins.add(item.resource, item.full_url)
            origins.links.add(item)
        return origins

    def add(self, resource: Resource, full_url: str | None = None) -> None:
        """Index a resource under its id, URL and identifiers."""
        kind, address = resource["resourceType"], local_id(full_url or "")
        if kind not in _INDEXED_TYPES:
            return
        own = f"{kind}/{resource.get('id') or address}"
        for name in (resource.get("id"), address):
            if isinstance(name, str) and name:
                self._own[name] = self._own[f"{kind}/{name}"] = own
        self._own |= {f"{kind}?{identifier}": own for identifier in _identifiers(resource.get("identifier"))}
        if kind == "PractitionerRole":
            self._roles[own] = resource
        if kind == "Encounter" and VISIT in corrections_of(resource):
            self._stays[own] = _UNCLEAR
        elif kind == "Encounter" and isinstance(resource.get("partOf"), dict):
            self._stays[own] = resource["partOf"]

    def authors(self, resource: Resource, at_most: int) -> tuple[str, ...]:
        """Return the resource's distinct authors, such as `Practitioner/7`, sorted.

        If there are more than `at_most`, UNKNOWN stands for the rest.
        """
        found = sorted({name for actor in author_references(resource) for name in self._persons(actor, resource)})
        return tuple(found) if len(found) <= at_most else tuple(sorted({UNKNOWN, *found[: at_most - 1]}))

    def encounter(self, resource: Resource, earlier: Callable[[], Mapping[str, str]] = dict) -> str:
        """Return the id of the resource's encounter (for an Encounter, its own id), NO_ENCOUNTER or UNKNOWN.

        An encounter that is part of another counts as the enclosing one, because a patient who excludes a stay means
        all of its wards. For encounters that are not in these files, `earlier` maps their ids to the enclosing
        encounter, and their numbers (`system|value`) to their ids.
        """
        if resource["resourceType"] == "Encounter":
            names = {f"Encounter/{resource.get('id') or UNKNOWN}"}
        else:
            found = {self._visit(one, resource, earlier) for one in visit_references(resource)}
            names = {name for name in found if name.startswith("Encounter/") or "/" not in name}  # or an EpisodeOfCare
        visits = {self._whole(name, earlier) for name in names}
        if not visits:
            return NO_ENCOUNTER
        (first, *others) = visits
        return first.removeprefix("Encounter/") if not others and "/" in first else UNKNOWN

    def _visit(
        self, reference: Mapping[str, Any], container: Resource, earlier: Callable[[], Mapping[str, str]]
    ) -> str:
        """Resolve a reference to a visit, also by the number of one that was ingested earlier."""
        if (name := self._name(reference, container, "Encounter")) != UNKNOWN:
            return name
        numbers = (one.name for one in links_in(reference, "") if "|" in one.name and one.kind in (None, "Encounter"))
        found = next((earlier().get(one, UNKNOWN) for one in numbers), UNKNOWN)
        return found if found == UNKNOWN else f"Encounter/{found}"

    def _whole(self, visit: str, earlier: Callable[[], Mapping[str, str]]) -> str:
        """Return the outermost encounter that this one is part of, which may be itself."""
        seen = set[str]()
        while visit not in seen:
            seen.add(visit)
            if visit in self._stays:
                visit = self._visit(self._stays[visit], {}, earlier)
            elif visit in self._own or "/" not in visit:
                return visit
            else:
                whole = earlier().get(visit.removeprefix("Encounter/"))
                if whole is None:
                    return visit
                visit = whole if whole == UNKNOWN else f"Encounter/{whole}"
        return UNKNOWN

    def _persons(self, actor: Mapping[str, Any], container: Resource) -> tuple[str, ...]:
        name = self._name(actor, container)
        if name.startswith("#"):
            contained = _contained(name[1:], container)
            return self._of_role(contained) if contained is not None else (UNKNOWN,)
        if name in self._roles:
            return self._of_role(self._roles[name])
        if is_individual_author(name) or name == UNKNOWN:
            return (name,)
        return (name, UNKNOWN)

    def _of_role(self, role: Resource) -> tuple[str, ...]:
        """Return a PractitionerRole's practitioner and organisation, or only the organisation if it names no person."""
        person, employer = (
            self._name(role[name], {}) if isinstance(role.get(name), dict) else None
            for name in ("practitioner", "organization")
        )
        if person is None:
            return (employer or UNKNOWN,)
        return (
            (person,) if employer is None else (person, UNKNOWN if employer == UNKNOWN else IN_THE_NAME_OF + employer)
        )

    def _name(self, reference: Mapping[str, Any], container: Resource, kind: str = "") -> str:
        """Resolve a reference to `Type/id`, to `#id` for a contained role, or to UNKNOWN. `kind` is the
        default type.
        """
        target = reference.get("reference")
        if not isinstance(target, str) or not target:
            kind = str(reference.get("type") or kind)
            return self._by_identifier(kind, [*_identifiers(reference.get("identifier"))])
        if target.startswith("#"):
            contained = _contained(target[1:], container)
            if contained is None or contained.get("resourceType") == "PractitionerRole":
                return target
            return self._by_identifier(str(contained.get("resourceType")), [*_identifiers(contained.get("identifier"))])
        if "?" in target:
            path, _, query = target.partition("?")
            return self._by_identifier(local_id(path), parse_qs(query).get("identifier", []))
        own, parts = local_id(target), target.split("/_history/", maxsplit=1)[0].rsplit("/", 2)
        if len(parts) > 1:
            return self._own.get(f"{parts[-2]}/{own}", f"{parts[-2]}/{own}")
        return self._own.get(own, f"{kind}/{own}" if kind else own)

    def _by_identifier(self, kind: str, identifiers: list[str]) -> str:
        kinds = [kind] if kind else ["Practitioner", "PractitionerRole", "Organization"]
        names = (f"{one}?{identifier}" for one in kinds for identifier in identifiers)
        return next((self._own[name] for name in names if name in self._own), UNKNOWN)


def is_individual_author(author: str) -> bool:
    """Return whether an author is a person, organisation or device, rather than a role or a team."""
    return author.split("/", maxsplit=1)[0] in _ACTOR_TYPES


def author_references(resource: Resource) -> Iterator[Mapping[str, Any]]:
    """Yield the references to a record's contributors."""
    yield from _actors(resource)
    if AUTHOR in corrections_of(resource):
        yield _UNCLEAR


def _actors(value: Any) -> Iterator[Mapping[str, Any]]:
    """Yield every reference to a contributor, at any depth."""
    if isinstance(value, list):
        for item in value:
            yield from _actors(item)
    elif isinstance(value, dict):
        if "authorString" in value:
            yield {"display": value["authorString"]}
        for name, member in value.items():
            if name in _AUTHOR_ELEMENTS:
                for item in member if isinstance(member, list) else (member,):
                    yield from _references(item)
            if not isinstance(member, str):
                yield from _actors(member)


def _references(item: Any) -> Iterator[Mapping[str, Any]]:
    inner = item
    if isinstance(item, dict):
        inner = next((item[name] for name in _INSIDE if isinstance(item.get(name), dict)), item)
    if _is_reference(inner):
        yield inner


def _is_reference(value: Any) -> bool:
    return isinstance(value, dict) and not value.keys().isdisjoint(("reference", "identifier", "display"))


def visit_references(resource: Resource) -> Iterator[Mapping[str, Any]]:
    """Yield the references to a record's visits, or from a visit to the stay that it is part of."""
    yield from _visits({"encounter": resource.get("partOf")} if resource["resourceType"] == "Encounter" else resource)
    if VISIT in corrections_of(resource):
        yield _UNCLEAR


def _visits(value: Any) -> Iterator[Mapping[str, Any]]:
    """Yield every reference to the record's encounter, at any depth."""
    if isinstance(value, list):
        for item in value:
            yield from _visits(item)
    elif isinstance(value, dict):
        for name, member in value.items():
            if name in ("encounter", "context"):
                yield from filter(_is_reference, member if isinstance(member, list) else (member,))
            if not isinstance(member, str):
                yield from _visits(member)


def _contained(name: str, container: Resource) -> Resource | None:
    inside = container.get("contained")
    found = (one for one in (inside if isinstance(inside, list) else ()) if isinstance(one, dict))
    return next((one for one in found if one.get("id") == name), None)


def _identifiers(value: Any) -> Iterator[str]:
    for one in value if isinstance(value, list) else (value,):
        if isinstance(one, dict) and isinstance(one.get("value"), str):
            yield f"{one.get('system') or ''}|{one['value']}"


__getattr__ = names_of(__name__)
