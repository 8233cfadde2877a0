"""Notice FHIR records that may be about somebody other than the patient of the chart."""

from p2pledger.health.fhir.identity import is_another
from p2pledger.records.vault import Vault


def patient_mismatch(vault: Vault, pid: bytes, name: str, server: str) -> str | None:
    """Describe why the records may belong to another person (a different FHIR id or server), or return None."""
    known = {
        (own, manifest.sources.get(entry.index, ""))
        for manifest in vault.chart(pid)
        for entry in manifest.entries
        if entry.resource_type == "Patient" and (own := entry.fhir_id)
    }
    sources = [source for own, source in known if own == name]
    if not known or not is_another(server, sources):
        return None
    was, now = (f"{name} of {min(sources)}", f"{name} of {server}") if sources else (min(known)[0], name)
    return f"the chart of {pid.hex()} is about Patient/{was} so far, but these records are about {now}"
