"""Write the Provenance that says which custodian a record in a merged chart comes from."""

import json
from collections.abc import Mapping

from p2pledger.client.times import instant
from p2pledger.health.fhir.spans import ExtractedResource

ORGANISATION = "urn:p2pledger:organisation"
_PARTICIPANT = "http://terminology.hl7.org/CodeSystem/provenance-participant-type"


def custodian_reference(organisation: bytes, name: str) -> dict[str, object]:
    """Return a FHIR Reference to a member of the consortium."""
    return {"identifier": {"system": ORGANISATION, "value": organisation.hex()}, "display": name}


def provenance(
    identifier: str, target: str, custodian: Mapping[str, object], original: Mapping[str, str], now_ms: int
) -> ExtractedResource:
    """Return a Provenance for the record at `target`. `original` is an Identifier for the record at its custodian."""
    resource = {
        "resourceType": "Provenance",
        "id": identifier,
        "target": [{"reference": target}],
        "recorded": instant(now_ms),
        "agent": [{"type": {"coding": [{"system": _PARTICIPANT, "code": "custodian"}]}, "who": custodian}],
        "entity": [{"role": "source", "what": {"identifier": original}}],
    }
    return ExtractedResource(0, json.dumps(resource, ensure_ascii=False).encode(), resource)
