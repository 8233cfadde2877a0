"""Copy the codes of the clinical rules to the portal's sources:
`python -m tests.unit.health.fhir.clinical.export_codes`.
"""

import json
from pathlib import Path

from p2pledger.health.fhir.clinical.codes import CODES, PATTERNS

FILE = Path(__file__).parents[5] / "web" / "src" / "clinical" / "codes.json"


def exported() -> str:
    codes = {name: " ".join(sorted(some)) for name, some in CODES.items()}
    return json.dumps({"codes": codes, "patterns": PATTERNS}, indent=2, ensure_ascii=False) + "\n"


if __name__ == "__main__":
    FILE.write_text(exported(), "utf-8")
