"""Store each patient's access details as a numbered list that only grows."""

from collections.abc import Sequence
from dataclasses import dataclass

import trio

from p2pledger.custodian.backup.restore_comparison import restores_of
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Rows, Tables
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import StoreError
from p2pledger.records.audit.access_details import for_patient
from p2pledger.records.wire.details_wire import (
    DETAILS_BYTES,
    AccessDetail,
    DetailGap,
    DetailsReply,
    GapsReply,
    KeepDetails,
    ListDetails,
    ListGaps,
)
from p2pledger.records.wire.wire import Done

_DETAILS, _COUNTS, _RECEIVED = "access details", "access detail counts", "access details received"


@dataclass(frozen=True, slots=True)
class AccessDetails:
    """The access details of one organisation's patients. All calls but `answer` block, and all may raise StoreError."""

    tables: Tables

    async def answer(
        self, request: KeepDetails | ListDetails | ListGaps, *, is_for_patient: bool
    ) -> Done | DetailsReply | GapsReply:
        """Handle a request that the dispatcher has authorised."""
        if isinstance(request, KeepDetails):
            await trio.to_thread.run_sync(self.keep, request.details)
            return Done()
        if isinstance(request, ListGaps):
            return GapsReply(await trio.to_thread.run_sync(self.gaps))
        page = await trio.to_thread.run_sync(self.page, request.pid, request.start)
        return DetailsReply(tuple(map(for_patient, page.details)), page.total) if is_for_patient else page

    def keep(self, details: Sequence[AccessDetail]) -> None:
        """Durably append the details that are new. A gateway sends some again if it missed the reply."""
        with self.tables.transaction() as rows:
            for one in details:
                name = one.id + one.result.encode()
                if rows.get(_RECEIVED, name) is None and not _is_outdated(rows, one):
                    count = _count(rows, one.pid)
                    rows.put(_DETAILS, {_place(one.pid, count): encode(one)})
                    rows.put(_COUNTS, {one.pid: encode(count + 1)})
                    rows.put(_RECEIVED, {name: b""})

    def page(self, pid: bytes, start: int) -> DetailsReply:
        """Return as many of a patient's details as fit in a reply, skipping the first `start`."""
        found, size = list[AccessDetail](), 0
        with self.tables.reading() as rows:
            total = _count(rows, pid)
            while start + len(found) < total and size < DETAILS_BYTES:
                data = rows.get(_DETAILS, _place(pid, start + len(found)))
                if data is None:
                    raise StoreError(f"access detail {start + len(found) + 1} of {total} is missing from {self.tables}")
                found.append(decode(AccessDetail, data, ROW_BYTES_MAX))
                size += len(data)
        return DetailsReply(tuple(found), total)

    def gaps(self) -> tuple[DetailGap, ...]:
        """Return the periods for which any patient's details may be lost."""
        with self.tables.reading() as rows:  # This comes first, because a comparison turns the mark into a restore.
            mark = rows.backup_mark()
        newest = () if mark is None else (DetailGap(mark.time_ms, self.tables.now_ms()),)
        return (*(DetailGap(one.since_ms, one.until_ms) for one in restores_of(self.tables)), *newest)

    def of(self, pid: bytes) -> list[AccessDetail]:
        """Return all access details recorded for a patient, in the order in which they arrived."""
        found = list[AccessDetail]()
        while more := self.page(pid, len(found)).details:
            found += more
        return found


def _is_outdated(rows: Rows, detail: AccessDetail) -> bool:
    """Return whether a write's result has overtaken its announcement, as it can if only one was in a spool."""
    return detail.result == "unknown" and bool(rows.get_many(_RECEIVED, [detail.id + b"done", detail.id + b"refused"]))


def _count(rows: Rows, pid: bytes) -> int:
    data = rows.get(_COUNTS, pid)
    return 0 if data is None else decode(int, data, 9)


def _place(pid: bytes, number: int) -> bytes:
    return pid + number.to_bytes(8, "big")
