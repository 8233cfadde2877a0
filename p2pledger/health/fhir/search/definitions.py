"""Load the search parameters and top-level elements that FHIR R4 defines for the types that the gateway serves.

The two tables beside this module are generated from HL7's definitions (4.0.1, CC0-1.0) by
`tests.support.fhir_tables.search_definitions`.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from importlib.resources import files
from typing import Any


@dataclass(frozen=True, slots=True)
class SearchParameter:
    """One search parameter of one resource type."""

    kind: str
    """The parameter's FHIR type, such as `token` or `date`."""
    paths: tuple[str, ...]
    """The JSON elements that it looks at. Empty if its definition needs more of FHIRPath than navigation."""
    target: str | None
    """The only type of resource that counts, if the parameter covers just some of an element's references."""
    targets: tuple[str, ...] = ()
    """The types that a reference may have. Empty if it may have any."""
    extension: str | None = field(default=None, kw_only=True)
    """The URL of the only extension that counts, if the paths lead into one."""

    @property
    def is_canonical(self) -> bool:
        """Whether its references are the URLs of forms, plans or the like."""
        return any(path.endswith(("Canonical", "questionnaire")) for path in self.paths)

    def may_refer_to(self, resource_type: str) -> bool:
        """Return whether this is a reference that the gateway can follow, and that may have this type."""
        return self.kind == "reference" and bool(self.paths) and (not self.targets or resource_type in self.targets)

    def values(self, resource: Mapping[str, Any]) -> list[Any]:
        """Return every value that the resource has in this parameter's elements."""
        if self.extension is not None:
            found = (one for one in values_at(resource, ["extension"]) if self.extension in values_at(one, ["url"]))
            resource = {"extension": [*found]}
        return [value for path in self.paths for value in values_at(resource, path.split("."))]


@dataclass(frozen=True, slots=True)
class TypeElements:
    """The top-level elements of one resource type, without the `[x]` of choice elements."""

    summary: frozenset[str]
    mandatory: frozenset[str]
    choices: frozenset[str]


def values_at(value: Any, path: Sequence[str]) -> Iterator[Any]:
    """Yield every value at a path, descending into lists."""
    for item in value if isinstance(value, list) else [value]:
        if not path and item is not None:
            yield item
        elif isinstance(item, (dict, Mapping)):  # The first test is much cheaper.
            yield from values_at(item.get(path[0]), path[1:])


def _rows(name: str) -> list[list[str]]:
    lines = (files("p2pledger.health.fhir.search") / name).read_text("utf-8").splitlines()[1:]
    return [["" if cell == "-" else cell for cell in line.split("\t")] for line in lines]


_MHD = "https://profiles.ihe.net/ITI/MHD/StructureDefinition"
MHD_PARAMETERS: Mapping[str, Mapping[str, SearchParameter]] = {
    "DocumentReference": {"creation": SearchParameter("date", ("content.attachment.creation",), None)},
    "List": {
        name: SearchParameter("token", (f"extension.{value}",), None, extension=f"{_MHD}/ihe-{name}")
        for name, value in (("designationType", "valueCodeableConcept"), ("sourceId", "valueIdentifier"))
    },
}
"""The parameters that IHE MHD adds to R4. Few servers have them, so the gateway evaluates them within one chart."""


def _parameters() -> dict[str, dict[str, SearchParameter]]:
    found: dict[str, dict[str, SearchParameter]] = {}
    for resource_type, name, kind, paths, target, targets in _rows("parameters.tsv"):
        parameter = SearchParameter(kind, tuple(paths.split()), target or None, tuple(targets.strip("*").split()))
        found.setdefault(resource_type, {})[name] = parameter
    common = found.pop("Resource")
    return {
        resource_type: {**common, **own, **MHD_PARAMETERS.get(resource_type, {})}
        for resource_type, own in found.items()
    }


PARAMETERS: Mapping[str, Mapping[str, SearchParameter]] = _parameters()
"""The search parameters, by resource type and parameter name."""
ELEMENTS: Mapping[str, TypeElements] = {
    resource_type: TypeElements(*(frozenset(cell.split()) for cell in cells))
    for resource_type, *cells in _rows("elements.tsv")
}
