"""Hold back new enrolments after a restore, until every patient on the chain is accounted for.

The chain has no names. So while the database lacks one of the chain's patients, any unknown patient may be that one,
and a new identity would put her chart outside her restrictions and her log. `custodian/backup/restore_comparison.py`
finds the missing patients. One is accounted for when an identifier is entered for her, or when a clerk dismisses her.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from p2pledger.custodian.patients.index import MISSING, NAMES
from p2pledger.custodian.patients.merges import MergeRows
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Rows, Tables
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Bytes16, Height

DISMISSED = "missing patients dismissed"
"""The name of the clerk who said that no chart here belongs to a missing patient, by pid."""
CONFIRMED = "patients confirmed as new"
"""The name of the clerk who had a patient enrolled during a hold, by pid."""
HELD = (
    "not enrolled: after a restore, this may be a patient whom the identifier table has lost. See 'p2pledger patient "
    "missing'; a clerk can enrol her with 'p2pledger patient enrol'"
)


class EnrolmentHeld(InvalidInput):
    """An unknown patient was not enrolled, because patients are missing after a restore."""

    def __init__(self) -> None:
        super().__init__(HELD)


class MissingPatient(Record, frozen=True):
    """A patient whom the chain has for this custodian, and the identifier table does not."""

    pid: Bytes16
    registered: Height
    has_wallet: bool
    """Whether she registered with her own key. The pid of any other patient is derived from an identifier."""
    has_restrictions: bool


@dataclass(frozen=True, slots=True)
class HoldRows:
    """The missing patients, inside one database transaction."""

    rows: Rows

    def is_held(self) -> bool:
        """Return whether a patient is missing, or a restored database has yet to be compared with the chain."""
        return self.rows.backup_mark() is not None or self.rows.has_any(MISSING)

    def lacks_names(self) -> bool:
        """Return whether a lookup may miss a patient. A hospital that does not use the table has lost no names."""
        return self.is_held() and self.rows.has_any(NAMES)

    def has_lost_any(self) -> bool:
        """Return whether `is_lost` can be true of any pid."""
        return self.rows.has_any(MISSING) or self.rows.has_any(DISMISSED)

    def is_lost(self, pid: bytes) -> bool:
        """Return whether a patient is missing, or was dismissed."""
        return self.rows.get(MISSING, pid) is not None or self.rows.get(DISMISSED, pid) is not None

    def dismiss(self, pids: Sequence[bytes], clerk: str) -> None:
        """Stop waiting for these patients. Raises InvalidInput if one is not missing."""
        for pid in pids:
            if self.rows.get(MISSING, pid) is None:
                raise InvalidInput(f"{pid.hex()} is not missing; 'p2pledger patient missing' lists those who are")
        self.rows.delete(MISSING, pids)
        self.rows.put(DISMISSED, dict.fromkeys(pids, clerk.encode()))

    def decision_about(self, pid: bytes) -> str | None:
        """Describe what a clerk has decided about a patient after a restore, if anything."""
        for table, verb in ((CONFIRMED, "enrolled"), (DISMISSED, "dismissed")):
            if (clerk := self.rows.get(table, pid)) is not None:
                return f"{verb} by {clerk.decode()}"
        return None


def missing_patients(tables: Tables) -> list[MissingPatient]:
    """Return the missing patients in the order of their registration. Blocks, and raises StoreError."""
    found = (decode(MissingPatient, data, ROW_BYTES_MAX) for _, data in tables.all(MISSING))
    return sorted(found, key=lambda one: (one.registered, one.pid))


def merged_among(tables: Tables, patients: Sequence[MissingPatient]) -> dict[bytes, list[bytes]]:
    """Return the other identities of those of these patients who are merged. Blocks, and raises StoreError."""
    with tables.reading() as rows:
        merges = MergeRows(rows)
        return {pid: group for pid in merges.with_duplicates([x.pid for x in patients]) if (group := merges.group(pid))}


def missing_rows(patients: Sequence[MissingPatient]) -> dict[bytes, bytes]:
    """Encode missing patients as the rows of their table."""
    return {one.pid: encode(one) for one in patients}
