"""Work out what enrolment would mean for a known patient's chart, while the database accepts no writes."""

from collections.abc import Sequence

from msgspec.structs import replace

from p2pledger.custodian.patients.enrolment_rows import EnrolmentRows
from p2pledger.custodian.service.database import Tables
from p2pledger.primitives.errors import Unavailable
from p2pledger.primitives.ids import Bytes16
from p2pledger.records.wire.enrolment_wire import EnrolledPatient, PatientEntry, UnrecordedChange
from p2pledger.wallet.keyring import Custodian


def preview_enrolment(
    tables: Tables, custodian: Custodian, system: str, entries: Sequence[PatientEntry]
) -> tuple[EnrolledPatient, UnrecordedChange]:
    """Describe the first entry's patient as if all entries were enrolled. Blocks, and raises StoreError or Unavailable.

    Her other records are only those whose FHIR ids already have an identity, since no other access could be logged.
    """
    with tables.dry_run() as rows:
        patients = EnrolmentRows(rows, custodian)
        unknown = {one.id for one in entries if patients.own((system, one.id)) is None}
        found = patients.enrol(system, entries)
        if found[0].is_new:  # Another Patient has just taken the identity from her admission.
            raise Unavailable("the database accepts no writes, so this patient cannot be enrolled")
        new = {one.pid for one in found if one.is_new}
        heirs = (one.pid for one in found if one.pid is not None and one.pid not in new)
        inherited = [(pid, Bytes16(one)) for pid in heirs for one in patients.reviews.binding(pid) if one not in new]
    merged = tuple(name for name in found[0].merged if name not in unknown)
    return replace(found[0], merged=merged), UnrecordedChange(tuple(inherited), merged != found[0].merged)
