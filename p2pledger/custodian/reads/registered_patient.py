"""Make a Patient resource from an admission, for a chart without a Patient record. The gateway decides who sees it."""

import json

from p2pledger.custodian.patients.directory import PatientDirectory
from p2pledger.custodian.patients.index import IndexRows
from p2pledger.custodian.patients.merges import MergeRows
from p2pledger.custodian.reads.lost_records import LostRecords


def registered_patient(directory: PatientDirectory, lost: LostRecords, pid: bytes) -> bytes:
    """Return a patient's registration as JSON, or nothing. Blocks, and raises StoreError or Unavailable.

    It never stands in for a Patient record that may be hidden, erased or lost, as that of a protected identity.
    """
    if not (patient := directory.registered(pid)):
        return b""
    with directory.tables.reading() as rows:
        pids, identifiers = {pid, *MergeRows(rows).group(pid)}, IndexRows(rows).identifiers(pid)
    if lost.of(pids) or any(map(lost.may_lack_all, pids)):
        return b""
    for manifest in (one for each in pids for one in lost.vault.chart(each)):
        if manifest.erased or any(entry.resource_type == "Patient" for entry in manifest.entries):
            return b""
    numbers = [{**({"system": system} if system else {}), "value": value} for system, value in identifiers]
    names = [{key: value for key, value in name.items() if value} for name in patient.get("name", ())]
    whole = patient | {"identifier": numbers, "name": names}
    return json.dumps({key: value for key, value in whole.items() if value}).encode()  # FHIR forbids empty arrays.
