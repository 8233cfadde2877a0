"""Store what patients raise with the privacy officers, and the answers: complaints about accesses, of which each log
entry has at most one, and requests to correct a record.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import TypeVar

from msgspec.structs import replace

from p2pledger.custodian.service.database import ROW_BYTES_MAX, Rows, Tables
from p2pledger.health.records.commitments import RecordRef
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.records.wire.privacy_wire import Complaint, ComplaintAnswer, LineRef
from p2pledger.records.wire.rights_wire import Correction, CorrectionAnswer

C = TypeVar("C", Complaint, Correction)
_TABLE, _OPEN = "complaints", "open complaint counts"
_CORRECTIONS, _CORRECTION_IDS = "corrections", "correction ids"
_TABLES = {Complaint: _TABLE, Correction: _CORRECTIONS}
"""Corrections have their own table, because release 0.3.0 decodes every row of the other as a complaint."""
OPEN_MAX = 200
"""One patient's unanswered complaints and requests for corrections. She could otherwise fill the queue.

Each of her proxies has a count of their own, so that none can keep her from complaining.
"""


@dataclass(frozen=True, slots=True)
class Complaints:
    """The complaints of one organisation's patients. All calls block, and may raise StoreError."""

    tables: Tables

    def add(self, complaint: Complaint) -> None:
        """Store a complaint durably. Repeating it changes nothing. Raises Rejected(E_DUP or E_QUOTA)."""
        with self.tables.transaction() as rows:
            earlier = _add(rows, complaint.line.pid, encode(complaint.line), complaint)
            if earlier is not None and earlier.text != complaint.text:
                raise Rejected(Code.E_DUP, "this access has already been reported")

    def add_correction(self, correction: Correction) -> None:
        """Store a request for a correction, like `add`."""
        request = correction.request
        with self.tables.transaction() as rows:
            earlier = _add(rows, request.pid, request.pid + request.id, correction)
            if earlier is None:
                lists = {request.pid, _author(request.pid, correction)}
                rows.put(_CORRECTION_IDS, {one: encode((*_correction_ids(rows, one), request.id)) for one in lists})
            elif earlier.request != request:
                raise Rejected(Code.E_DUP, "another request has this id")

    def answer(self, line: LineRef, answer: ComplaintAnswer) -> None:
        """Close a complaint. Raises Rejected(E_NOT_FOUND or E_STATE)."""
        with self.tables.transaction() as rows:
            _close(rows, Complaint, line.pid, encode(line), answer)

    def answer_correction(self, pid: bytes, request_id: bytes, answer: CorrectionAnswer) -> None:
        """Close a request for a correction, like `answer`. A deleted record's title is deleted with it."""
        with self.tables.transaction() as rows:
            _close(rows, Correction, pid, pid + request_id, answer)
            closed = _get(rows, Correction, pid + request_id)
            if closed and closed.request.is_deletion and answer.verdict == "corrected":
                request = replace(closed.request, record=replace(closed.request.record, title=""))
                rows.put(_CORRECTIONS, {pid + request_id: encode(replace(closed, request=request))})

    def erase_corrections(self, pid: bytes, is_erased: Callable[[RecordRef], bool]) -> None:
        """Delete the requests about erased records, which have their titles and may quote them."""
        if self.tables.get(_CORRECTION_IDS, pid) is None:
            return
        with self.tables.transaction() as rows:
            for request_id in _correction_ids(rows, pid):
                found = _get(rows, Correction, pid + request_id)
                if found is None or (ref := found.request.record.stored) is None or not is_erased(ref):
                    continue
                rows.delete(_CORRECTIONS, [pid + request_id])
                for author in {pid, _author(pid, found)}:
                    left = tuple(one for one in _correction_ids(rows, author) if one != request_id)
                    rows.put(_CORRECTION_IDS, {author: encode(left)})
                if found.answer is None:
                    _count_open(rows, _author(pid, found), -1)

    def about(self, lines: Iterable[LineRef]) -> list[Complaint | None]:
        """Return the complaint about each log entry, or None."""
        with self.tables.reading() as rows:
            return [_get(rows, Complaint, encode(line)) for line in lines]

    def corrections_of(self, pid: bytes, proxy: bytes | None, wanted: slice) -> tuple[list[Correction], int]:
        """Return a slice of the requests about a patient, or of one proxy's, oldest first, and how many there are."""
        with self.tables.reading() as rows:
            ids = _correction_ids(rows, pid + (proxy or b""))
            return [found for one in ids[wanted] if (found := _get(rows, Correction, pid + one))], len(ids)

    def all(self) -> list[Complaint | Correction]:
        """Return every complaint and every request for a correction, oldest first."""
        found: list[Complaint | Correction] = [*self._all(Complaint), *self._all(Correction)]
        return sorted(found, key=lambda one: one.time_ms)

    def _all(self, kind: type[C]) -> list[C]:
        return [decode(kind, row, ROW_BYTES_MAX) for _, row in self.tables.all(_TABLES[kind])]


def _get(rows: Rows, kind: type[C], key: bytes) -> C | None:
    row = rows.get(_TABLES[kind], key)
    return None if row is None else decode(kind, row, ROW_BYTES_MAX)


def _add(rows: Rows, pid: bytes, key: bytes, raised: C) -> C | None:
    """Store what a patient has raised, unless the key is taken. Return what was there before."""
    earlier = _get(rows, type(raised), key)
    if earlier is None:
        _count_open(rows, _author(pid, raised), 1)
        rows.put(_TABLES[type(raised)], {key: encode(raised)})
    return earlier


def _close(rows: Rows, kind: type[C], pid: bytes, key: bytes, answer: ComplaintAnswer | CorrectionAnswer) -> None:
    raised = _get(rows, kind, key)
    if raised is None:
        raise Rejected(Code.E_NOT_FOUND, "there is no such complaint or request")
    if raised.answer is not None:
        raise Rejected(Code.E_STATE, "this has already been answered")
    _count_open(rows, _author(pid, raised), -1)
    rows.put(_TABLES[kind], {key: encode(replace(raised, answer=answer))})


def _author(pid: bytes, raised: Complaint | Correction) -> bytes:
    """Return the key under which the requests of a patient, or of one of her proxies, are counted and listed."""
    return pid + (raised.request.proxy or b"") if isinstance(raised, Correction) else pid


def _correction_ids(rows: Rows, author: bytes) -> tuple[bytes, ...]:
    return decode(tuple[bytes, ...], rows.get(_CORRECTION_IDS, author) or encode(()), ROW_BYTES_MAX)


def _count_open(rows: Rows, author: bytes, change: int) -> None:
    count = decode(int, rows.get(_OPEN, author) or encode(0), ROW_BYTES_MAX) + change
    if count > OPEN_MAX:
        raise Rejected(Code.E_QUOTA, f"{OPEN_MAX} requests of this patient are already waiting for an answer")
    rows.put(_OPEN, {author: encode(count)})
