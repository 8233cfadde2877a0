"""Store patients' complaints about accesses, and the privacy officers' answers. Each log entry has at most one."""

from collections.abc import Iterable
from dataclasses import dataclass

from msgspec.structs import replace

from p2pledger.custodian.service.database import ROW_BYTES_MAX, Rows, Tables
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.vault.privacy_wire import Complaint, ComplaintAnswer, LineRef

_TABLE, _OPEN = "complaints", "open complaint counts"
OPEN_MAX = 200
"""Unanswered complaints about one log. Patients can add entries to their own log, and so could fill the queue."""


@dataclass(frozen=True, slots=True)
class Complaints:
    """The complaints of one organisation's patients. All calls block, and may raise StoreError."""

    tables: Tables

    def add(self, complaint: Complaint) -> None:
        """Store a complaint durably. Repeating it changes nothing. Raises Rejected(E_DUP or E_QUOTA)."""
        with self.tables.transaction() as rows:
            earlier = _about(rows, complaint.line)
            if earlier is None:
                _count_open(rows, complaint.line.pid, 1)
                rows.put(_TABLE, {encode(complaint.line): encode(complaint)})
            elif earlier.text != complaint.text:
                raise Rejected(Code.E_DUP, "this access has already been reported")

    def answer(self, line: LineRef, answer: ComplaintAnswer) -> None:
        """Close a complaint. Raises Rejected(E_NOT_FOUND or E_STATE)."""
        with self.tables.transaction() as rows:
            complaint = _about(rows, line)
            if complaint is None:
                raise Rejected(Code.E_NOT_FOUND, "there is no complaint about this access")
            if complaint.answer is not None:
                raise Rejected(Code.E_STATE, "this complaint has already been answered")
            _count_open(rows, line.pid, -1)
            rows.put(_TABLE, {encode(line): encode(replace(complaint, answer=answer))})

    def about(self, lines: Iterable[LineRef]) -> list[Complaint | None]:
        """Return the complaint about each log entry, or None."""
        with self.tables.reading() as rows:
            return [_about(rows, line) for line in lines]

    def all(self) -> list[Complaint]:
        """Return every complaint, oldest first."""
        found = (decode(Complaint, row, ROW_BYTES_MAX) for _, row in self.tables.all(_TABLE))
        return sorted(found, key=lambda one: one.time_ms)


def _about(rows: Rows, line: LineRef) -> Complaint | None:
    row = rows.get(_TABLE, encode(line))
    return None if row is None else decode(Complaint, row, ROW_BYTES_MAX)


def _count_open(rows: Rows, pid: bytes, change: int) -> None:
    count = decode(int, rows.get(_OPEN, pid) or encode(0), ROW_BYTES_MAX) + change
    if count > OPEN_MAX:
        raise Rejected(Code.E_QUOTA, f"{OPEN_MAX} complaints of this patient are already waiting for an answer")
    rows.put(_OPEN, {pid: encode(count)})
