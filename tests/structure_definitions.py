"""Generate the gateway's table of the structure of R4's types: `python -m tests.structure_definitions FOLDER`.

FOLDER holds `profiles-types.xml` and `profiles-resources.xml` from HL7's FHIR 4.0.1 definitions (CC0-1.0).
"""

import sys
from collections.abc import Iterator
from pathlib import Path
from xml.etree import ElementTree

from tests.search_definitions import NAMESPACE, values

TABLE = Path(__file__).parents[1] / "p2pledger" / "gateway" / "formats" / "structures.tsv"
_INLINE = ("Element", "BackboneElement")


def rows(definition: ElementTree.Element) -> Iterator[tuple[str, str, str]]:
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
        found[parent][1].append(f"{'@' * is_attribute}{name}{'*' * repeats}:{'|'.join(types)}")
    return ((name, base, " ".join(children) or "-") for name, (base, children) in found.items())


def main(folder: Path) -> None:
    found = []
    for name in ("profiles-types.xml", "profiles-resources.xml"):
        for one in ElementTree.parse(folder / name).iterfind("entry/resource/StructureDefinition", NAMESPACE):
            if values(one, "kind")[0] in ("complex-type", "resource") and values(one, "derivation") != ["constraint"]:
                found += rows(one)
    TABLE.write_text("".join("\t".join(row) + "\n" for row in (("type", "base", "children"), *sorted(found))))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
