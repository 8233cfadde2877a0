"""Generate the gateway's tables of R4 search parameters and elements:
`python -m tests.support.fhir_tables.search_definitions FOLDER`.

FOLDER holds `search-parameters.json` and `profiles-resources.xml` from HL7's FHIR 4.0.1 definitions (CC0-1.0).
"""

import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from xml.etree import ElementTree

from p2pledger.health.fhir.directory_types import DIRECTORY

TABLES = Path(__file__).parents[3] / "p2pledger" / "health" / "fhir" / "search"
ALSO_SERVED = {"Device", "Task", *DIRECTORY}
"""The types that the gateway serves although they are not in the Patient compartment."""
SEARCHABLE = {
    "date": {"date", "dateTime", "instant", "Period", "Timing"},
    "token": {"boolean", "code", "Coding", "CodeableConcept", "Identifier", "string"},
    "reference": {"Reference", "canonical", "uri"},
}
"""The alternatives of a choice element that each kind of parameter looks at."""
MANY_TARGETS = 100
"""A reference that may have more types than this may have any."""
NAMESPACE = {"": "http://hl7.org/fhir"}


def values(element: ElementTree.Element, path: str) -> list[str]:
    return [one.attrib["value"] for one in element.iterfind(path, NAMESPACE)]


def typed(name: str, data_type: str) -> str:
    """Return the JSON name of one alternative of a choice element, such as `onsetPeriod`."""
    return name + data_type[0].upper() + data_type[1:]


def paths(expression: str, resource: str, kind: str, choices: dict[str, list[str]]) -> list[str]:
    """Translate a FHIRPath expression into plain JSON paths. Return none if it needs more than navigation."""
    found = []
    for part in expression.split("|"):
        path = part.strip()
        if not path.lstrip("(").startswith(f"{resource}."):
            continue
        path = re.sub(r"\.where\(resolve\(\) is \w+\)$", "", path)
        path = re.sub(r"^\(([\w.]+) as (\w+)\)", lambda cast: typed(cast[1], cast[2]), path)
        path = re.sub(r"^([\w.]+)\.as\((\w+)\)", lambda cast: typed(cast[1], cast[2]), path)
        if not re.fullmatch(r"[\w.]+", path):
            return []
        alternatives = [typed(path, one) for one in choices.get(path, ()) if one in SEARCHABLE.get(kind, {one})]
        found += [one.removeprefix(f"{resource}.") for one in alternatives or [path]]
    return found


def parameter_rows(folder: Path, served: set[str], choices: dict[str, list[str]]) -> Iterator[tuple[str, ...]]:
    for entry in json.loads((folder / "search-parameters.json").read_text("utf-8"))["entry"]:
        parameter = entry["resource"]
        name, kind, expression = parameter["code"], parameter["type"], parameter.get("expression")
        for resource in {*parameter["base"]} & {*served, "Resource"} if expression else ():
            only = re.search(rf"\b{resource}\.[\w.]+\.where\(resolve\(\) is (\w+)\)", expression)
            found = [] if name == "phonetic" else paths(expression, resource, kind, choices)
            targets = [only[1]] if only else sorted(parameter.get("target", ()))
            named = "*" if len(targets) > MANY_TARGETS else " ".join(targets)
            yield resource, name, kind, " ".join(found) or "-", only[1] if only else "-", named or "-"


def main(folder: Path) -> None:
    root = ElementTree.parse(folder / "profiles-resources.xml").getroot()
    compartments = root.iterfind("entry/resource/CompartmentDefinition", NAMESPACE)
    patient = next(one for one in compartments if values(one, "code") == ["Patient"])
    members = (one for one in patient.iterfind("resource", NAMESPACE) if values(one, "param"))
    served = {values(one, "code")[0] for one in members} | ALSO_SERVED
    choices, summary, mandatory = dict[str, list[str]](), dict[str, list[str]](), dict[str, list[str]]()
    for element in root.iterfind("entry/resource/StructureDefinition/snapshot/element", NAMESPACE):
        (path,) = values(element, "path")
        if path.endswith("[x]"):
            choices[path.removesuffix("[x]")] = values(element, "type/code")
        resource, _, name = path.partition(".")
        if name and "." not in name:
            summary.setdefault(resource, []).extend([name] if values(element, "isSummary") == ["true"] else [])
            mandatory.setdefault(resource, []).extend([name] if values(element, "min") != ["0"] else [])
    top = {one: [p.partition(".")[2] for p in choices if re.fullmatch(rf"{one}\.\w+", p)] for one in served}
    elements = [
        (one, *(" ".join(names[one]).replace("[x]", "") or "-" for names in (summary, mandatory, top)))
        for one in served
    ]
    header = ("type", "name", "kind", "paths", "target", "targets")
    write("parameters.tsv", header, [*parameter_rows(folder, served, choices)])
    write("elements.tsv", ("type", "summary", "mandatory", "choices"), elements)


def write(name: str, header: tuple[str, ...], rows: list[tuple[str, ...]]) -> None:
    (TABLES / name).write_text("".join("\t".join(row) + "\n" for row in (header, *sorted(rows))))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
