"""Look up the elements of FHIR R4's types: their order, their types, and whether they repeat.

JSON says none of this, and XML says only the order. The table beside this module is generated from HL7's definitions
(4.0.1, CC0-1.0) by `tests.support.fhir_tables.structure_definitions`.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from importlib.resources import files

RESOURCE = "Resource"
"""The type of an element that can hold any resource."""
_ABSTRACT_RESOURCES = (RESOURCE, "DomainResource")


@dataclass(frozen=True, slots=True)
class Element:
    """One child of a type. Each alternative of a choice element is an element of its own."""

    name: str
    """The name in JSON and XML, such as `valueQuantity`."""
    stem: str
    """The name in FHIRPath, such as `value`."""
    type: str
    """A data type, or the path of a nested element, such as `Observation.component`."""
    repeats: bool
    is_attribute: bool
    """Whether XML has it as an attribute."""
    is_required: bool = False
    codes: frozenset[str] = frozenset()
    """The only codes that it can have, if R4 lists them."""

    @property
    def is_primitive(self) -> bool:
        return self.type[0].islower()


def is_resource_type(name: object) -> bool:
    """Return whether a resource can have this `resourceType`."""
    is_known = isinstance(name, str) and name in _table() and name not in _ABSTRACT_RESOURCES
    return is_known and _table()[str(name)][0] in _ABSTRACT_RESOURCES


@cache
def elements_of(type_name: str) -> Mapping[str, Element]:
    """Return the children of a type by name, in their order. A primitive has only an id and extensions."""
    base, children = _table()["Element" if type_name[0].islower() else type_name]
    found = {} if base == "-" else dict(elements_of(base))
    for child in children.split() if children != "-" else ():
        marked, types, *listed = child.split(":", 2)
        codes = frozenset(code for one in listed for code in one.split("|"))
        stem, is_choice = marked.strip("@!*").removesuffix("[x]"), "[x]" in marked
        for one in types.split("|"):
            name = choice_name(stem, one) if is_choice else stem
            found[name] = Element(name, stem, one, marked.endswith("*"), marked.startswith("@"), "!" in marked, codes)
    return found


@cache
def alternatives_of(type_name: str) -> Mapping[str, list[Element]]:
    """Return the children of a type by their names in JSON and in FHIRPath, where a choice has only one name."""
    found = dict[str, list[Element]]()
    for element in elements_of(type_name).values():
        for name in {element.name, element.stem}:
            found.setdefault(name, []).append(element)
    return found


def choice_name(stem: str, type_name: str) -> str:
    """Return the name of one alternative of a choice element, such as `onsetPeriod`."""
    return stem + type_name[:1].upper() + type_name[1:]


@cache
def _table() -> Mapping[str, tuple[str, str]]:
    lines = (files("p2pledger.health.fhir.patching") / "structures.tsv").read_text("utf-8").splitlines()[1:]
    return {name: (base, children) for name, base, children in (line.split("\t") for line in lines)}
