"""`python -m tests.support.fhir_tables.compartment FOLDER`: whom records are about (`fhir/subjects.py`), compared with
HL7's definitions.

FOLDER is that of the package hl7.fhir.r4.core 4.0.1, with `CompartmentDefinition-patient.json` and the files of search
parameters. It prints each element that one side has and the other has not; status 1 if there is any.
"""

import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path

from p2pledger.health.fhir.subjects import ABOUT, INVOLVED, USUALLY


def of_hl7(folder: Path) -> dict[str, set[str]]:
    """Resource type to the elements through which its resources belong to a patient."""
    expressions = {}
    for path in folder.glob("SearchParameter-*.json"):
        parameter = json.loads(path.read_text("utf-8"))
        for base in parameter["base"]:
            expressions[base, parameter["code"]] = parameter.get("expression", "")
    compartment = json.loads((folder / "CompartmentDefinition-patient.json").read_text("utf-8"))
    found: dict[str, set[str]] = {}
    for resource in compartment["resource"]:
        kind = resource["code"]
        for name in resource.get("param", ()):
            whole = re.sub(r"\.where\([^|]*\)", "", expressions[kind, name])
            found.setdefault(kind, set()).update(re.findall(rf"(?:^|[| ]){kind}\.([\w.]+)", whole))
    return found


def differences(folder: Path) -> Iterator[str]:
    """Patients are about themselves, whatever else they are linked to."""
    theirs = of_hl7(folder)
    del theirs["Patient"]
    for kind in sorted({*theirs, *ABOUT, *INVOLVED}):
        ours = {*ABOUT.get(kind, ()), *INVOLVED.get(kind, ())}
        known = ours if kind in ABOUT else ours | set(USUALLY)
        yield from (f"{kind}.{element}: only HL7 has it" for element in sorted(theirs.get(kind, set()) - known))
        yield from (f"{kind}.{element}: HL7 has it not" for element in sorted(ours - theirs.get(kind, set())))


if __name__ == "__main__":
    found = list(differences(Path(sys.argv[1])))
    print("\n".join(found) or "all alike")
    sys.exit(bool(found))
