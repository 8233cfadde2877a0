"""Build the OperationOutcomes that warn a reader about what a result lacks."""

import json
from collections.abc import Iterable, Mapping, Sequence

from p2pledger.health.fhir.spans import ExtractedResource


def issues_of(warnings: Iterable[str], code: str = "incomplete") -> list[dict[str, object]]:
    """Return an issue for each warning."""
    return [{"severity": "warning", "code": code, "details": {"text": text}} for text in warnings]


def outcome(issues: Sequence[Mapping[str, object]]) -> ExtractedResource:
    """Return an OperationOutcome that can be an entry of a search result, or a line of an export."""
    resource = {"resourceType": "OperationOutcome", "id": "incomplete", "issue": issues}
    return ExtractedResource(0, json.dumps(resource, ensure_ascii=False).encode(), resource)
