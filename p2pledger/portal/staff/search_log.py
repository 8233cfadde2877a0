"""Record who looked up patients in the staff consoles, for the privacy officers.

A search shows names and dates of birth without opening a record, so it never reaches the chain. Each search is
appended to one numbered list for every filter that matches it, so a page costs the same however long the log is.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import product

import structlog
import trio
from msgspec.structs import replace

from p2pledger.custodian.people.account_rows import AccountRows
from p2pledger.custodian.service import spool
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Rows
from p2pledger.portal.staff.organisation import Employer
from p2pledger.portal.staff.sign_in import SignedIn
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import StoreError
from p2pledger.store.errors import StoreUnavailable

_log = structlog.get_logger()
PAGE = 50
_REPEAT_MS = 10 * 60_000
"""For this long, a repeat of somebody's last search is not recorded. The desk's screen repeats it while it waits."""
_SEARCHES, _LISTS, _LENGTHS = "staff searches", "staff search lists", "staff search list lengths"
_RECORDED, _RECORDED_MS = "recorded emergency searches", 30 * 86_400_000
"""The hashes of recent emergency searches, because the spool may deliver one twice."""
_SPOOL_EVERY_S = 5.0


class StaffSearch(Record, frozen=True):
    """One search, and the patients whom it found."""

    time_ms: int
    subject: str
    name: str
    text: str
    is_emergency: bool
    pids: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class SearchLog:
    """Records and lists the searches of one organisation's staff. Its methods may raise StoreError."""

    employer: Employer

    async def add(self, person: SignedIn, text: str, pids: Sequence[bytes], *, is_emergency: bool = False) -> None:
        """Record a search durably, before its result is shown. If that fails, only an emergency search may continue.

        While a shared database is down, an emergency search goes into this machine's spool.
        """
        now_ms = self.employer.ledger().time.now_ms()
        search = StaffSearch(now_ms, person.subject, person.name, text, is_emergency, tuple(pids))
        if not is_emergency:
            await trio.to_thread.run_sync(self._append, search)
            return
        keep = partial(spool.write_or_spool, self.employer.tables, "emergency searches", encode(search))
        try:
            await trio.to_thread.run_sync(keep, self._append_encoded)
        except StoreError as error:
            _log.error("store_failed", error=str(error))

    async def store_spooled_always(self) -> None:
        """Run `store_spooled` periodically, until cancelled. An embedded store may have had a server before."""
        while True:
            try:
                with suppress(StoreUnavailable):  # The keeper of the local copy logs outages.
                    await trio.to_thread.run_sync(self.store_spooled)
            except StoreError as error:
                _log.error("store_failed", error=str(error))
            if not self.employer.tables.is_shared:
                return
            await trio.sleep(_SPOOL_EVERY_S)

    def store_spooled(self) -> None:
        """Record the searches that were spooled while the database was down. This call blocks."""
        spool.drain(self.employer.tables, "emergency searches", self._append_encoded)

    async def page(self, subject: str, patient: str, start: int) -> dict[str, object]:
        """Return matching searches, newest first. An empty filter matches all. Raises Rejected(E_NOT_FOUND)."""
        pid = (await self.employer.patient(patient)).did if patient.strip() else b""

        def read() -> dict[str, object]:
            with self.employer.tables.reading() as rows:
                total = _length(rows, wanted := _list_name(_holder(rows, subject.strip()), pid))
                searches = [_search_at(rows, wanted, at) for at in range(total)[::-1][start : start + PAGE]]
            numbers = self.employer.directory.references(pid for one in searches for pid in one.pids)
            return {"total": total, "rows": [self._search_json(numbers, one) for one in searches]}

        return await trio.to_thread.run_sync(read)

    def _append_encoded(self, item: bytes) -> None:
        self._append(decode(StaffSearch, item, ROW_BYTES_MAX))

    def _append(self, search: StaffSearch) -> None:
        with self.employer.tables.transaction() as rows:
            until_ms = self.employer.tables.now_ms() + _RECORDED_MS
            if search.is_emergency and rows.increment(_RECORDED, sha256(encode(search)), expires_ms=until_ms) > 1:
                return
            if _is_repeat(rows, search):
                return
            key = encode(_length(rows, _list_name("", b"")))
            rows.put(_SEARCHES, {key: encode(search)})
            for name in {_list_name(*one) for one in product(("", _holder(rows, search.subject)), (b"", *search.pids))}:
                length = _length(rows, name)
                rows.put(_LISTS, {name + encode(length): key})
                rows.put(_LENGTHS, {name: encode(length + 1)})

    def _search_json(self, numbers: dict[bytes, str], search: StaffSearch) -> dict[str, object]:
        return {
            "timeMs": search.time_ms,
            "subject": search.subject,
            "name": search.name,
            "text": search.text,
            "isEmergency": search.is_emergency,
            "patients": [numbers[pid] for pid in search.pids],
        }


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
