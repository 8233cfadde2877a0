"""Work out whose restrictions a FHIR server's merge links bring to a patient, without storing anything.

An emergency note opens while the database accepts no writes, and a duplicate's ban must hold then too. Both functions
block, and raise StoreError or Unavailable.
"""

from collections.abc import Sequence

from p2pledger.custodian.patients.enrolment_rows import EnrolmentRows
from p2pledger.custodian.patients.index import Identifier, IndexRows
from p2pledger.custodian.patients.merges import MergeRows
from p2pledger.custodian.service.database import Tables
from p2pledger.records.wire.judge_wire import ServerPatients
from p2pledger.wallet.keyring import Custodian


def identifiers_of_group(tables: Tables, pid: bytes) -> list[list[Identifier]]:
    """Return the identifiers of a patient, and those of each identity that is merged with her."""
    with tables.reading() as rows:
        return [IndexRows(rows).identifiers(one) for one in (pid, *MergeRows(rows).group(pid))]


def preview_links(tables: Tables, custodian: Custodian, pid: bytes, found: Sequence[ServerPatients]) -> list[bytes]:
    """Return what `ReviewRows.binding` would after enrolling these Patients, without the identities that this creates.

    Enrolment itself decides, so a clerk's separation overrides a link here too.
    """
    with tables.dry_run() as rows:
        patients = EnrolmentRows(rows, custodian)
        new = {one.pid for server in found for one in patients.enrol(server.system, server.entries) if one.is_new}
        return [one for one in patients.reviews.binding(pid) if one not in new]
