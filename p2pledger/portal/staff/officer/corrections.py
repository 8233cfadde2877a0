"""Describe a patient's request for a correction to the privacy officer."""

from p2pledger.portal.staff.officer.charts import record_titles
from p2pledger.portal.staff.organisation import Employer
from p2pledger.records.vault import Vault
from p2pledger.records.wire.rights_wire import CorrectionRequest


def describe_correction(employer: Employer, vault: Vault, request: CorrectionRequest) -> dict[str, object]:
    """Return the fields of `QueuedCorrection` in web/src/staff/officer/calls.ts. This call blocks.

    A record in the vault is looked up in her own chart alone. Its title, and any other record's name, are her words.
    """
    manifests, record = list(vault.chart(request.pid)), request.record
    label = employer.directory.label(request.pid, vault)
    proxy = request.proxy and employer.directory.references([request.proxy])[request.proxy]
    return {
        "pid": request.pid.hex(),
        "id": request.id.hex(),
        "text": request.text,
        "patient": label.number,
        "patientName": label.name,
        "birthDate": label.born,
        "proxy": proxy,
        "title": record.title,
        "record": record.name if record.stored is None else record_titles(manifests, [record.stored])[0],
    }
