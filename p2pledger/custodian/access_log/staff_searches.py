"""Store who has looked patients up without opening a record, in a console or with a command.

Each search is appended to one numbered list for every filter that matches it, so a page costs the same however long the
log is.
"""

from dataclasses import dataclass
from itertools import product

from msgspec.structs import replace

from p2pledger.custodian.access_log import spool
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Rows, Tables
from p2pledger.custodian.staff.account_rows import AccountRows
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import StoreError

_REPEAT_MS = 10 * 60_000
"""For this long, a repeat of somebody's last search is not recorded. The desk's screen repeats it while it waits."""
_SEARCHES, _LISTS, _LENGTHS = "staff searches", "staff search lists", "staff search list lengths"
_RECORDED, _RECORDED_MS = "recorded emergency searches", 30 * 86_400_000
"""The hashes of recent searches, because the spool may deliver one twice, and each person's last hour."""
_HOUR_MS = 3_600_000


class StaffSearch(Record, frozen=True):
    """One search, and the patients whom it found."""

    time_ms: int
    subject: str
    name: str
    text: str
    is_emergency: bool
    pids: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class StaffSearches:
    """One organisation's searches. All methods block, and raise StoreError."""

    tables: Tables

    def append_or_spool(self, search: StaffSearch) -> None:
        """Record a search, on this machine if the database is down or locked."""
        spool.write_or_spool(self.tables, "emergency searches", encode(search), self._append_encoded)

    def count(self, subject: str, text: str, now_ms: int, per_hour: int) -> bool:
        """Count an emergency search, or return False if this person has made enough different ones within an hour."""
        with self.tables.transaction() as rows:
            name = _list_name(_holder(rows, subject), b"")
            earlier = decode(list[tuple[bytes, int]], rows.get(_RECORDED, name) or encode(()), ROW_BYTES_MAX)
            recent = {one: at_ms for one, at_ms in earlier if now_ms - at_ms < _HOUR_MS}
            recent.setdefault(sha256(text.encode()), now_ms)
            if len(recent) > per_hour:
                return False
            rows.put(_RECORDED, {name: encode([*recent.items()])}, self.tables.now_ms() + _HOUR_MS)
            return True

    def store_spooled(self) -> None:
        """Record the searches that were spooled while the database was down."""
        spool.drain(self.tables, "emergency searches", self._append_encoded)

    def page(self, subject: str, pid: bytes, part: slice) -> tuple[int, list[StaffSearch]]:
        """Return the number of matching searches and some of them, newest first. An empty filter matches all."""
        with self.tables.reading() as rows:
            total = _length(rows, wanted := _list_name(_holder(rows, subject), pid))
            return total, [_search_at(rows, wanted, at) for at in range(total)[::-1][part]]

    def _append_encoded(self, item: bytes) -> None:
        with self.tables.transaction() as rows:
            if rows.increment(_RECORDED, sha256(item), expires_ms=self.tables.now_ms() + _RECORDED_MS) == 1:
                _append(rows, decode(StaffSearch, item, ROW_BYTES_MAX))

    def append(self, search: StaffSearch) -> None:
        """Record a search, unless it repeats the same person's last one."""
        with self.tables.transaction() as rows:
            _append(rows, search)


def _append(rows: Rows, search: StaffSearch) -> None:
    if _is_repeat(rows, search):
        return
    key = encode(_length(rows, _list_name("", b"")))
    rows.put(_SEARCHES, {key: encode(search)})
    for name in {_list_name(*one) for one in product(("", _holder(rows, search.subject)), (b"", *search.pids))}:
        length = _length(rows, name)
        rows.put(_LISTS, {name + encode(length): key})
        rows.put(_LENGTHS, {name: encode(length + 1)})


def _holder(rows: Rows, subject: str) -> str:
    """Return the name under which the searches of an account's present holder are listed."""
    return AccountRows(rows).get(subject).names(subject)[0]


def _list_name(subject: str, pid: bytes) -> bytes:
    return encode((subject.casefold(), pid))


def _length(rows: Rows, name: bytes) -> int:
    return decode(int, rows.get(_LENGTHS, name) or encode(0), ROW_BYTES_MAX)


def _search_at(rows: Rows, name: bytes, place: int) -> StaffSearch:
    key = rows.get(_LISTS, name + encode(place))
    if key is None or (row := rows.get(_SEARCHES, key)) is None:
        raise StoreError(f"entry {place + 1} is missing from the log of staff searches")
    return decode(StaffSearch, row, ROW_BYTES_MAX)


def _is_repeat(rows: Rows, search: StaffSearch) -> bool:
    own = _list_name(_holder(rows, search.subject), b"")
    if not (length := _length(rows, own)):
        return False
    last = _search_at(rows, own, length - 1)
    return 0 <= search.time_ms - last.time_ms < _REPEAT_MS and replace(last, time_ms=search.time_ms) == search
