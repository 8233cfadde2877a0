"""Find the Patient resource in a vault's chart, with which a clerk checks who a patient is."""

import json
from collections.abc import Iterable
from typing import Any

from p2pledger.records.manifest import Manifest
from p2pledger.records.vault import Vault
from p2pledger.records.version_history import Lineage


def patient_resource(vault: Vault, chart: Iterable[Manifest]) -> dict[str, Any]:
    """Return a chart's current Patient resource, or an empty one. This call blocks.

    A sensitive or withheld one, as of a protected identity, is reduced to what an identity check needs.
    """
    manifests = list(chart)
    lineage = Lineage(manifests)
    for manifest in manifests:
        for entry in manifest.entries:
            if entry.resource_type == "Patient" and lineage.later(manifest.ref(entry.index)) is None:
                resource = dict(json.loads(vault.open_entry(manifest, entry)))
                if set(entry.labels) <= {"N"} and str(manifest.ref(entry.index)) not in vault.withheld():
                    return resource
                return {key: resource[key] for key in ("name", "birthDate") if key in resource}
    return {}
