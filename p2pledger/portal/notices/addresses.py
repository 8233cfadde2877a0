"""Store the confirmed addresses of patients who want notices, and the last log line that each was notified of.

They have a store of their own, because a backup of the custodian's must not bring back a deleted address.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

import trio
from msgspec.structs import replace

from p2pledger.home.store_settings import Location, Server
from p2pledger.moved import names_of
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.service.database.keys import ROW_BYTES_MAX
from p2pledger.service.database.rows import Rows
from p2pledger.service.database.store import Store

NOTICES_FILE = "notices.db"
ADDRESSES = "addresses"
_NEW = "new addresses"


def notices_location(home: Path, server: Server | None) -> Location:
    """Return where a home's notice service has its store. The file's journal mode leaves no deleted value behind."""
    return Location(home / NOTICES_FILE, server, journal="rollback")


@dataclass(frozen=True, slots=True)
class Addressee:
    """A patient who wants notices."""

    address: str = field(repr=False)
    language: str
    notified_line: int
    """The last line of the access log that no longer needs a notice."""
    mailed_s: float
    """When the last notice was sent, in seconds since the Unix epoch."""


class AddressRow(Record, frozen=True):
    """An `Addressee` in the store, with the recoveries of which they have been warned."""

    address: str
    language: str
    notified_line: int
    mailed_ms: int = 0
    warned_of: tuple[bytes, ...] = ()


@dataclass(frozen=True, slots=True)
class AddressBook:
    """The addresses, by pid. Methods raise StoreError, and the plain ones block."""

    store: Store

    def get(self, pid: bytes) -> Addressee | None:
        """Return a patient's entry, or None if they do not want notices."""
        row = _decoded(self.store.get(ADDRESSES, pid))
        return None if row is None else Addressee(row.address, row.language, row.notified_line, row.mailed_ms / 1000)

    def progress(self) -> dict[bytes, int]:
        """Return the last line that needs no notice, for every patient."""
        return {pid: decode(AddressRow, data, ROW_BYTES_MAX).notified_line for pid, data in self.store.all(ADDRESSES)}

    def add(self, pid: bytes, address: str, language: str, line: int) -> None:
        """Do `add_address` in a transaction of its own."""
        with self.store.transaction() as rows:
            add_address(rows, pid, AddressRow(address, language, line))

    async def announce_new(self, on_new: Callable[[bytes], None]) -> None:
        """Pass on the patients who were added since the last call. Only the sender may call this."""
        queue = self.store.queue(_NEW)
        while items := await trio.to_thread.run_sync(queue.peek):
            for item in items:
                on_new(item.value)
            await trio.to_thread.run_sync(queue.delete, items)

    def advance(self, pid: bytes, line: int, mailed_s: float) -> None:
        """Record that a patient has been notified up to a line. Do nothing if they were removed meanwhile."""
        mailed_ms = int(mailed_s * 1000)
        self._change(pid, lambda row: replace(row, notified_line=max(row.notified_line, line), mailed_ms=mailed_ms))

    def warned_of(self, pid: bytes) -> set[bytes]:
        """Return the recoveries of which a patient has been warned."""
        row = _decoded(self.store.get(ADDRESSES, pid))
        return set() if row is None else set(row.warned_of)

    def add_warning(self, pid: bytes, recovery: bytes) -> None:
        """Record that a patient has been warned of a recovery. Do nothing if they were removed meanwhile."""
        self._change(pid, lambda row: replace(row, warned_of=tuple(sorted({*row.warned_of, recovery}))))

    def _change(self, pid: bytes, change: Callable[[AddressRow], AddressRow]) -> None:
        with self.store.transaction() as rows:
            if (row := _decoded(rows.get(ADDRESSES, pid))) is not None:
                rows.put(ADDRESSES, {pid: encode(change(row))})


def add_address(rows: Rows, pid: bytes, new: AddressRow) -> None:
    """Add a patient, or change their address, and tell the sender. A change keeps any notice that is still due."""
    old = _decoded(rows.get(ADDRESSES, pid))
    rows.put(ADDRESSES, {pid: encode(new if old is None else replace(old, address=new.address, language=new.language))})
    rows.queue(_NEW).append([pid])


def _decoded(data: bytes | None) -> AddressRow | None:
    return None if data is None else decode(AddressRow, data, ROW_BYTES_MAX)


__getattr__ = names_of(__name__)
