"""Generate the gateway's table of the structure of R4's types:
`python -m tests.support.fhir_tables.structure_definitions FOLDER`.

FOLDER holds `profiles-types.xml`, `profiles-resources.xml` and `valuesets.xml` from HL7's FHIR 4.0.1 (CC0-1.0).
"""

import sys
from collections.abc import Iterator
from pathlib import Path
from xml.etree import ElementTree

from tests.support.fhir_tables.search_definitions import NAMESPACE, values

TABLE = Path(__file__).parents[3] / "p2pledger" / "health" / "fhir" / "patching" / "structures.tsv"
_INLINE = ("Element", "BackboneElement")
_CODES_MAX = 100
"""Only the lists of FHIR's own types are longer."""


def value_sets(file: Path) -> dict[str, list[str]]:
    """Return the codes of each value set that is made of listed codes, or of whole code systems in the same file."""
    tree, found = ElementTree.parse(file), {}
    systems = {
        values(one, "url")[0]: values(one, ".//concept/code")
        for one in tree.iterfind("entry/resource/CodeSystem", NAMESPACE)
        if values(one, "content") == ["complete"]
    }
    for one in tree.iterfind("entry/resource/ValueSet", NAMESPACE):
        included = one.iterfind("compose/include", NAMESPACE)
        parts = [values(x, "concept/code") or systems.get("".join(values(x, "system")), []) for x in included]
        codes = [code for part in parts for code in part]
        if all(parts) and len(codes) <= _CODES_MAX and not any(" " in code for code in codes):
            found[values(one, "url")[0]] = codes
    return found


def rows(definition: ElementTree.Element, codes: dict[str, list[str]]) -> Iterator[tuple[str, str, str]]:
    """Yield a type and each of its nested elements, with its base and the children that it adds to that."""
    root, *elements = definition.iterfind("differential/element", NAMESPACE)
    base = "".join(values(definition, "baseDefinition")).rpartition("/")[2] or "-"
    found: dict[str, tuple[str, list[str]]] = {values(root, "path")[0]: (base, [])}
    for element in elements:
        (path,) = values(element, "path")
        parent, _, name = path.rpartition(".")
        types = [one.lstrip("#") for one in values(element, "contentReference")] or values(element, "type/code")
        if types[0] in _INLINE:
            found[path], types = (types[0], []), [path]
        types = ["string" if one.endswith("System.String") else one for one in types]
        is_attribute, repeats = values(element, "representation") == ["xmlAttr"], values(element, "max") != ["1"]
        marked = f"{'@' * is_attribute}{'!' * (values(element, 'min') == ['1'])}{name}{'*' * repeats}"
        is_bound = types == ["code"] and values(element, "binding/strength") == ["required"]
        allowed = codes.get("".join(values(element, "binding/valueSet")).partition("|")[0], []) if is_bound else []
        found[parent][1].append(":".join(filter(None, (marked, "|".join(types), "|".join(allowed)))))
    return ((name, base, " ".join(children) or "-") for name, (base, children) in found.items())


def main(folder: Path) -> None:
    found, codes = [], value_sets(folder / "valuesets.xml")
    for name in ("profiles-types.xml", "profiles-resources.xml"):
        for one in ElementTree.parse(folder / name).iterfind("entry/resource/StructureDefinition", NAMESPACE):
            if values(one, "kind")[0] in ("complex-type", "resource") and values(one, "derivation") != ["constraint"]:
                found += rows(one, codes)
    TABLE.write_text("".join("\t".join(row) + "\n" for row in (("type", "base", "children"), *sorted(found))))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
