"""Describe the parts of a search that look at other records: chained parameters, `_has` and chained sort keys."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.search.definitions import SearchParameter
from p2pledger.gateway.search.references import names_of_record, targets_in


@dataclass(frozen=True, slots=True)
class Criteria:
    """What records of one type must match."""

    resource_type: str
    filters: tuple[tuple[str, str], ...] = ()
    joins: tuple["Join", ...] = ()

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
        names = {name for one in others for name in names_of_record(one)}
        return [not names.isdisjoint(targets_in(item, self.parameter, base)) for item in items]


@dataclass(frozen=True, slots=True)
class SortKey:
    """One key of a `_sort` that has a chained key, such as `patient.family`."""

    name: str
    is_descending: bool
    through: Join | None = None
    """The reference to the record that has the parameter `name`, unless the result has it itself."""
