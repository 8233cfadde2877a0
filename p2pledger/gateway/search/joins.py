"""Describe the parts of a search that look at other records: chained parameters, `_has` and chained sort keys."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from p2pledger.gateway.search.definitions import SearchParameter, values_at
from p2pledger.gateway.search.matching import LocalSearch
from p2pledger.gateway.search.references import Name, name_of, names_of_record, target_of, targets_in
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.service.http.errors import Fault, RequestError

_CANNOT_EVALUATE = Fault(
    400,
    "not-supported",
    "This chain leads to a contained resource, or to a type that cannot be searched in this way. There, it must end "
    "in a token, string, date, reference or URI that the gateway can compare itself, and cannot go on with _has.",
)


@dataclass(frozen=True, slots=True)
class Criteria:
    """What records of one type must match."""

    resource_type: str
    filters: tuple[tuple[str, str], ...] = ()
    joins: tuple["Join", ...] = ()
    is_searchable: bool = True
    """False if the source lacks the type or the parameter, so that the gateway has to apply the filters itself."""

    def local_search(self) -> LocalSearch:
        """Return the filters for records that no source has searched. Raise RequestError if that is not possible."""
        if any(join.is_reverse for join in self.joins):
            raise RequestError(_CANNOT_EVALUATE)
        try:
            return LocalSearch.of(self.resource_type, self.filters)
        except RequestError as failure:
            raise RequestError(_CANNOT_EVALUATE) from failure

    def types(self) -> Iterator[str]:
        """Yield this type, and every type that the joins look at."""
        yield self.resource_type
        yield from (kind for join in self.joins for branch in join.branches for kind in branch.types())


@dataclass(frozen=True, slots=True)
class Join:
    """The condition that a record refers to a matching record (a chain), or that one refers to it (`_has`)."""

    name: str
    parameter: SearchParameter
    """The reference. It is a parameter of the other record if the join is reversed."""
    is_reverse: bool
    branches: tuple[Criteria, ...]
    """The criteria for each type that the other record may have."""

    def linked(
        self, items: Sequence[ExtractedResource], others: Sequence[ExtractedResource], base: str | None
    ) -> list[bool]:
        """Return whether each of these records is joined to one of the others."""
        if self.is_reverse:
            referred = {name for one in others for name in targets_in(one, self.parameter, base)}
            return [not referred.isdisjoint(names_of_record(item)) for item in items]
        names = {name for one in others for name in names_in_chain(one)}
        return [not names.isdisjoint(self.targets(item, base)) for item in items]

    def targets(self, item: ExtractedResource, base: str | None) -> Iterator[Name]:
        """Yield the names of the resources that a record refers to, whether they are stored or contained."""
        yield from self.stored_targets(item, base)
        yield from (name for one in self.contained(item) for name in names_in_chain(one))

    def stored_targets(self, item: ExtractedResource, base: str | None) -> Iterator[Name]:
        """Yield the names of the stored records that a record refers to. `#` stands for a resource's container."""
        yield from targets_in(item, self.parameter, base)
        if "#" in self._addresses(item) and (container := target_of(_container_of(item), None)):
            yield container

    def contained(self, item: ExtractedResource) -> Iterator[ExtractedResource]:
        """Yield the contained resources that a record refers to, with ids that no other resource has.

        Each also has its siblings, so that a chain can go on from it. They are only compared, and never sent.
        """
        siblings = [one for one in values_at(item.resource, ["contained"]) if isinstance(one, dict)]
        addresses = self._addresses(item) if siblings else []
        for one in siblings:
            if f"#{one.get('id')}" in addresses and any(
                x.resource_type == one.get("resourceType") for x in self.branches
            ):
                resource = {**one, "id": f"{_container_of(item)}#{one.get('id')}", "contained": siblings}
                yield ExtractedResource(0, b"", resource)

    def may_match_unsearched(self, item: ExtractedResource, base: str | None) -> bool:
        """Return whether a record may match through a resource that no search finds, such as a contained one."""
        for branch in self.branches if not self.is_reverse else ():
            kind = branch.resource_type
            if not branch.is_searchable and any(name[0] == kind for name in self.stored_targets(item, base)):
                return True
            contained = [one.resource for one in self.contained(item) if one.resource_type == kind]
            try:
                if contained and branch.local_search().results(contained, lambda one: one):
                    return True
            except RequestError:  # The record may be hidden, and then must not cause a refusal.
                return True
        return False

    def has_unresolved_target(self, item: ExtractedResource, kind: str) -> bool:
        """Return whether a record names a target of this type by a condition, which no chain follows."""
        return any(isinstance(one, str) and one.startswith(f"{kind}?") for one in self._addresses(item))

    @property
    def has_only_searchable_targets(self) -> bool:
        """Whether searching the other end finds every match. A record whose patient is contained is never shown."""
        is_about_patient = self.name in ("patient", "subject") or self.parameter.target == "Patient"
        return self.is_reverse or (is_about_patient and all(one.is_searchable for one in self.branches))

    def _addresses(self, item: ExtractedResource) -> list[object]:
        return [one.get("reference") if isinstance(one, dict) else one for one in self.parameter.values(item.resource)]


def names_in_chain(item: ExtractedResource) -> set[Name]:
    """Return the names under which `Join.targets` can yield a resource. Only its container can name a contained one."""
    identifier = str(item.resource.get("id"))
    return {(item.resource_type, identifier)} if "#" in identifier else names_of_record(item)


def _container_of(item: ExtractedResource) -> str:
    """Return the `Type/id` of the stored record that is this resource, or that contains it."""
    container, is_contained, _ = str(item.resource.get("id")).partition("#")
    return container if is_contained else name_of(item)


@dataclass(frozen=True, slots=True)
class SortKey:
    """One key of a `_sort` that has a chained key, such as `patient.family`."""

    name: str
    is_descending: bool
    through: Join | None = None
    """The reference to the record that has the parameter `name`, unless the result has it itself."""
