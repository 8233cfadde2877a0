"""Convert between a patient's value in the identifier table and her id at a gateway.

In vault mode, that value is her record number, which need not be a valid FHIR id. Most numbers serve as they are, and
stored records name their patients by them. Only those that no reference or search can carry are escaped.
"""

import re
from urllib.parse import unquote

_PREFIX = "number--"
_RESERVED = re.compile(r"[/?,|]")
"""The characters that have a meaning in a reference or a search value."""


def patient_id(value: str) -> str:
    """Return the id for a value in the table, such as `number--12.2F7` for `12/7`. No two values have the same id."""
    if not _RESERVED.search(value) and not value.startswith(_PREFIX):
        return value
    return _PREFIX + re.sub(r"[^A-Za-z0-9-]+", lambda found: "." + found[0].encode().hex(".").upper(), value)


def table_value(patient: str) -> str:
    """Return the value that `patient_id` has turned into this id. Any other text stands for itself."""
    value = unquote(patient.removeprefix(_PREFIX).replace(".", "%"))
    return value if patient_id(value) == patient else patient
