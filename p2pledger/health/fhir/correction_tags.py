"""The tags that keep a corrected record under the restriction that covered it. `kept_protection` adds them.

A tag names no visit and no person. It makes the record's visit or author unclear, so that the record is withheld in
doubt and the answer says so: the correction may be right, and the record may be needed for today's care.
"""

import re

from p2pledger.health.fhir.spans import Resource

SYSTEM = "urn:p2pledger:corrected"
VISIT, AUTHOR = "visit", "author"
LINKS = "links"
"""The record has replaced a damaged version, whose links it could not keep. Those of its earlier versions count."""
_MONTH = r"([1-9][0-9]{3}(?:0[1-9]|1[0-2]))"
_MONTHS = re.compile(f"{_MONTH}-{_MONTH}")


def corrections_of(resource: Resource) -> list[str]:
    """Return the codes of a record's tags: VISIT, AUTHOR, LINKS, or its former months as `YYYYMM-YYYYMM`."""
    meta = resource.get("meta")
    if not isinstance(meta, dict) or not isinstance(tags := meta.get("tag"), list):
        return []
    return [str(one.get("code")) for one in tags if isinstance(one, dict) and one.get("system") == SYSTEM]


def former_months(resource: Resource) -> tuple[int, int] | None:
    """Return the first and last month that a record had before its date was corrected out of a hidden period."""
    matches = filter(None, map(_MONTHS.fullmatch, corrections_of(resource)))
    months = [int(month) for one in matches for month in one.groups()]
    return (min(months), max(months)) if months else None
