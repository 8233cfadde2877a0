"""Generate charts for many patients by copying the sample charts with new ids."""

import json
import re
from collections.abc import Iterator
from hashlib import sha256
from importlib.resources import files
from uuid import UUID

from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.health.fhir.spans import extract_bundle

_UUID = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}")


def samples() -> list[str]:
    """Return the sample Bundles that are patients' charts. The others list hospitals and practitioners."""
    folder = files("p2pledger") / "samples" / "bundles"
    texts = [path.read_text("utf-8") for path in sorted(folder.iterdir(), key=str) if path.name.endswith(".json")]
    return [text for text in texts if _patient_id(text) is not None]


def copies(count: int, start: int = 0) -> Iterator[tuple[str, bytes]]:
    """Yield a patient id and a Bundle for each of `count` patients."""
    known = samples()
    for number in range(start, start + count):
        text = _UUID.sub(lambda found, number=number: _other(found[0], number), known[number % len(known)])  # type: ignore[misc]
        yield str(_patient_id(text)), text.encode()


def dated(bundle: bytes) -> bytes:
    """Say in each record that it was stored long ago. Real servers date their records, but the demo's does not."""
    parsed = json.loads(bundle)
    for entry in parsed["entry"]:
        entry["resource"].setdefault("meta", {})["lastUpdated"] = "2020-01-01T00:00:00Z"
    return json.dumps(parsed).encode()


def sensitive_in(bundle: bytes) -> set[str]:
    """Return `Type/id` for each record of a chart that this tree labels as sensitive."""
    items = extract_bundle(bundle)
    labelled = zip(items, LabellingPolicy().label(items).labels, strict=True)
    return {f"{item.resource_type}/{item.resource['id']}" for item, labels in labelled if labels != ("N",)}


def _patient_id(bundle: str) -> str | None:
    resources = (entry["resource"] for entry in json.loads(bundle)["entry"])
    return next((one["id"] for one in resources if one["resourceType"] == "Patient"), None)


def _other(name: str, number: int) -> str:
    return str(UUID(bytes=sha256(f"{number} {name}".encode()).digest()[:16], version=4))
