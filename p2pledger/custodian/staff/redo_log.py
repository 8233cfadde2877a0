"""Keep changes to the staff outside the database too, and make them again if it has gone back in time.

A failover has no operator, so a withdrawn role or a replaced token must stay withdrawn without one. Each *subject*,
such as a user, has one entry with its newest rows: an encrypted file on the machine that made the change, and a note in
the bucket if there is one. The entry's name has a stamp, which the database also keeps. Comparing the two therefore
needs only a listing, and no entry is ever overwritten.

A change is queued in its own transaction, so it takes effect even while the bucket is down. It may be confirmed only
after `flush`. All calls block, and raise StoreError.
"""

import os
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from threading import Lock, Thread
from typing import NamedTuple

import structlog

from p2pledger.home.files import make_folder, put_private, sync_folder, write_failure
from p2pledger.home.paths import exists
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import ConfigError, StoreError
from p2pledger.records.objects.bucket import BucketStore
from p2pledger.service.database.errors import DatabaseError
from p2pledger.service.database.outages import CopiedStore
from p2pledger.service.database.rows import Rows

LAST_USABLE = "last usable staff list"
"""The table of `last_usable.py`, which must never need a write to let staff sign in."""
_STAMPS, _QUEUE = "redo stamps", "redo entries"
_FOLDER = "redo-1"
_NAME = re.compile(r"([0-9a-f]{32})-([0-9]{1,19})")
_BUCKET_WAIT_S = 3.0
"""How long readers wait for the bucket. An emergency must open without it, and `recover_fully` makes up for it."""

RowChange = tuple[str, bytes, bytes | None]
"""A table, a name, and the new value. None deletes the row."""

log = structlog.get_logger()


class _Name(NamedTuple):
    subject: bytes
    """A keyed hash."""
    stamp: int

    def __str__(self) -> str:
        return f"{_FOLDER}/{self.subject.hex()}-{self.stamp}"


class _Entry(Record, frozen=True):
    subject: bytes
    stamp: int
    earlier_stamp: int
    rows: tuple[RowChange, ...]


@dataclass(frozen=True, slots=True)
class _LocalNotes:
    """Files with the interface of a bucket's notes."""

    root: Path

    def note_names(self, folder: str) -> list[str]:
        with self._on_disk():
            return os.listdir(self.root / folder) if exists(self.root / folder) else []

    def read_note(self, name: str) -> bytes | None:
        with self._on_disk(), suppress(FileNotFoundError):
            return (self.root / name).read_bytes()
        return None

    def write_note(self, name: str, data: bytes) -> None:
        with self._on_disk():
            make_folder(folder := (self.root / name).parent)
            put_private(self.root / name, data)
            sync_folder(folder)

    def delete_note(self, name: str) -> None:
        with self._on_disk():
            (self.root / name).unlink(missing_ok=True)

    @contextmanager
    def _on_disk(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise StoreError(f"{self.root / _FOLDER} cannot be used: {write_failure(error)}") from error


_Place = _LocalNotes | BucketStore


class RedoLog:
    """One process's access to the entries of one store. It is thread-safe."""

    def __init__(self, store: CopiedStore) -> None:
        self._store, self._local, self._recovering = store, _LocalNotes(store.location.file.parent), Lock()
        self._compared: bytes | None = None
        """The store's incarnation when `recover` last compared it."""
        self._fully_compared: bytes | None = None

    @cached_property
    def _places(self) -> list[_Place]:
        bucket = self._store.location.bucket
        return [self._local] if bucket is None else [self._local, BucketStore.at(*bucket)]

    def add(self, rows: Rows, subject: str, changes: Sequence[RowChange]) -> None:
        """Queue all rows of a subject, in the transaction that changes them. Call `recover` before that begins."""
        earlier = rows.counter(_STAMPS, key := self._key(subject))
        stamp = max(self._store.now_ms(), earlier + 1)  # By the clock, so that it is also above a stamp that was lost.
        rows.put(_STAMPS, {key: encode(stamp)})
        rows.queue(_QUEUE).append([encode(_Entry(key, stamp, earlier, tuple(changes)))])

    def flush(self) -> None:
        """Write the queued entries outside the database. This machine gets them all even if the bucket fails."""
        queue, after, failure = self._store.queue(_QUEUE), 0, None
        while items := queue.peek(after=after):
            self._write(self._local, [one.value for one in items])
            try:
                for place in self._places[1:] if failure is None else ():
                    self._write(place, [one.value for one in items])
            except StoreError as error:
                failure = error
            if failure is None:
                queue.delete(items)
            after = items[-1].id
        if failure is not None:
            raise failure

    def _write(self, place: _Place, entries: Iterable[bytes]) -> None:
        for data in entries:
            entry = decode(_Entry, data, len(data))
            name = str(_Name(entry.subject, entry.stamp))
            place.write_note(name, self._store.keys.seal(b"", data, name.encode()))
            if entry.earlier_stamp:
                place.delete_note(str(_Name(entry.subject, entry.earlier_stamp)))

    def has_entry(self, subject: str) -> bool:
        """Return whether anything outside the database knows of a subject."""
        key = self._key(subject)
        return any(one.subject == key for place in self._places for one in _names_in(place))

    # After a rollback

    def recover(self) -> None:
        """Make lost changes again, before their rows are read. It costs one query unless the store may have gone back.

        A place that cannot be read must not lock all staff out, so only `recover_fully` fails for it. The same goes for
        a database that takes no writes, if it has lost nothing but the last usable list.
        """
        if self._store.is_on_copy or (incarnation := self._incarnation()) == self._compared:
            return
        with self._recovering:
            if incarnation == self._compared:
                return
            stamps, found = self._stamps(), list[_Entry]()

            def collect(position: int) -> None:
                with suppress(StoreError, ConfigError):
                    self._collect(self._places[position] if position else self._local, stamps, found)

            collect(0)
            if self._store.location.bucket is not None:
                (thread := Thread(target=collect, args=(1,), daemon=True)).start()
                thread.join(_BUCKET_WAIT_S)
            lost = [*found]
            try:
                self._redo(lost)
            except DatabaseError:
                if any(table != LAST_USABLE for one in lost for table, _, _ in one.rows):
                    raise
            self._compared = incarnation

    def recover_fully(self) -> None:
        """Like `recover`, but wait for every place, and fail if one does."""
        if (incarnation := self._incarnation()) != self._fully_compared:
            stamps, found = self._stamps(), list[_Entry]()
            try:
                for place in self._places:
                    self._collect(place, stamps, found)
            finally:
                self._redo(found)
            self._delete_replaced()
            self._fully_compared = incarnation

    def _collect(self, place: _Place, stamps: dict[bytes, int], found: list[_Entry]) -> None:
        """Add the entries that the database lacks to `found`. A damaged one fails only after the others were read."""
        damaged = None
        for name in (str(one) for one in _names_in(place) if one.stamp > stamps.get(one.subject, 0)):
            if (sealed := place.read_note(name)) is not None:
                try:
                    data = self._store.keys.open(sealed, name.encode(), name)[1]
                    found.append(decode(_Entry, data, len(data)))
                except StoreError as error:
                    damaged = error
        if damaged is not None:
            raise damaged

    def _redo(self, entries: Sequence[_Entry]) -> None:
        if not entries:
            return
        redone = 0
        with self._store.transaction() as rows:
            rows.get_many(_STAMPS, {one.subject for one in entries})  # This saves a query for each.
            for entry in sorted(entries, key=lambda one: one.stamp):
                if entry.stamp > rows.counter(_STAMPS, entry.subject):
                    change_rows(rows, [*entry.rows, (_STAMPS, entry.subject, encode(entry.stamp))])
                    redone += 1
        if redone:
            log.warning("staff_changes_repeated", changes=redone)

    def _delete_replaced(self) -> None:
        """Delete the entries that a change on another machine has replaced."""
        listed = [(place, name) for place in self._places for name in _names_in(place)]
        newest = dict(sorted(name for _, name in listed))
        for place, name in listed:
            if name.stamp < newest[name.subject]:
                place.delete_note(str(name))

    def _incarnation(self) -> bytes:
        with self._store.reading() as rows:
            return rows.incarnation()

    def _stamps(self) -> dict[bytes, int]:
        return {key: decode(int, stamp, len(stamp)) for key, stamp in self._store.all(_STAMPS)}

    def _key(self, subject: str) -> bytes:
        return self._store.keys.hashed("redo subjects", subject.encode())[:16]


def change_rows(rows: Rows, changes: Iterable[RowChange]) -> None:
    """Store or delete rows, as part of the caller's transaction."""
    for table, name, value in changes:
        if value is None:
            rows.delete(table, [name])
        else:
            rows.put(table, {name: value})


def _names_in(place: _Place) -> list[_Name]:
    matches = map(_NAME.fullmatch, place.note_names(_FOLDER))
    return [_Name(bytes.fromhex(one[1]), int(one[2])) for one in matches if one]
