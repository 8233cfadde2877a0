"""Which record a resource is when it comes again."""

from typing import Any

import pytest

from p2pledger.health.fhir.identity import name_of
from p2pledger.health.fhir.spans import ExtractedResource

LASTING = {"system": "urn:lab", "value": "7"}


@pytest.mark.parametrize(
    ("resource", "name"),
    [
        ({"id": "a", "identifier": [LASTING]}, "a"),
        ({"identifier": [LASTING | {"use": "temp", "value": "1"}, LASTING]}, "urn:lab|7"),
        ({"identifier": LASTING}, "urn:lab|7"),
        ({"identifier": [None, {"value": "7"}, LASTING | {"use": ["old"]}]}, "urn:lab|7"),
        ({"identifier": []}, None),
    ],
)
def test_a_record_is_known_by_its_id_or_its_first_lasting_identifier(
    resource: dict[str, Any], name: str | None
) -> None:
    """Whatever else a source writes there."""
    assert name_of(ExtractedResource(0, b"{}", resource | {"resourceType": "Observation"}, None, {}, "entry 0")) == name
