"""The sign floor: a high-water mark that protects against double signing after the journal is lost or restored.

The file lies next to the keys, and records which vote journal the key signs with and how far that journal has got
(P19). With an emptied, foreign or outdated journal, the key could vote a second time in the same slot. The sign floor
detects this, and the node then refuses to start until the operator explicitly accepts the risk. The journal is normally
ahead of the floor, which is raised only periodically. Only rebuilding the journal lowers it
(`maintenance/vote_journal.py`).

A starting node asks its peers what it has signed. Until enough have answered, a second file records what the journal
knew at the first such start (P20).
"""

import os
from contextlib import suppress
from pathlib import Path
from typing import TypeVar

from p2pledger.consensus.journal import ViewRecord
from p2pledger.consensus.recovery import FirstStart, HighWaterMark
from p2pledger.home.files import sync_folder
from p2pledger.node.storage.environment import LOST_JOURNAL, sealed_record, unseal
from p2pledger.primitives.codec import Record, decode
from p2pledger.primitives.errors import ConfigError, InvalidInput, StoreError
from p2pledger.primitives.ids import Bytes16, ChainId, Epoch, Height, View
from p2pledger.primitives.limits import FRAME_BYTES_MAX

T = TypeVar("T")


class Floor(Record, frozen=True):
    """The contents of the sign floor file."""

    identity: Bytes16
    """The random id of the vote journal that the consensus key signs with."""
    journal: HighWaterMark
    """The highest height and view that the current vote journal has reached."""
    ever: HighWaterMark
    """The highest height and view that the consensus key has reached with any vote journal."""

    @property
    def lost(self) -> HighWaterMark | None:
        """The height and view that the key reached beyond its current vote journal, if any.

        The key must not sign below them.
        """
        return None if self.journal == self.ever else self.ever

    def adopting(self, identity: bytes, mark: HighWaterMark) -> "Floor":
        """Return the sign floor after switching to a vote journal that is at the height and view in `mark`.

        If the journal is a different one from before, `ever` is set above `mark`.
        """
        is_other = identity != self.identity
        return Floor(Bytes16(identity), mark, self.ever.raised(_above(mark, mark.height + is_other)))

    def raised(self, mark: HighWaterMark) -> "Floor":
        """Return the sign floor after the vote journal has reached the height and view in `mark`."""
        return Floor(self.identity, self.journal.raised(mark), self.ever.raised(mark))

    def forgetting(self, mark: HighWaterMark) -> "Floor":
        """Return the sign floor after learning that the key has signed up to `mark`, beyond its vote journal."""
        return Floor(self.identity, self.journal, self.ever.raised(_above(mark, self.journal.height + 1)))


def _above(mark: HighWaterMark, height: int) -> HighWaterMark:
    return HighWaterMark(Height(max(mark.height, height)), mark.epoch, mark.view)


class ClosedFloor(Floor, frozen=True):
    """The sign floor of a validator that has signed a closing statement.

    Older releases read it as damaged and refuse to start.
    """

    chain: ChainId


class SignFloor:
    """The sign floor file, read once and rewritten on each change.

    To write, the caller must hold the home directory's lock.
    """

    def __init__(self, path: Path) -> None:
        """Read the file if it exists. Raises ConfigError if it is unreadable or damaged."""
        self.path = path
        self._floor = _read(path, ClosedFloor, Floor)
        self._first_path = path.with_name(path.name + ".first_start")
        self._first = _read(self._first_path, FirstStart)

    @property
    def exists(self) -> bool:
        """Whether the sign floor file exists, which means that this key has been used with a vote journal before."""
        return self._floor is not None

    @property
    def ever(self) -> HighWaterMark | None:
        """An upper bound on everything that this key may have signed (P20)."""
        return None if self._floor is None else self._floor.ever

    @property
    def lost(self) -> HighWaterMark | None:
        """The height and view that the key reached beyond its current vote journal, if any.

        The key must not sign below them.
        """
        return None if self._floor is None else self._floor.lost

    @property
    def first_start(self) -> FirstStart | None:
        """A summary of the vote journal at the earliest restart after which peers have not yet said what we signed."""
        return self._first

    def check(self, identity: bytes, tip: Height, standing: ViewRecord | None = None) -> None:
        """Raise ConfigError, with instructions for the operator, unless the key may sign with this journal.

        `identity` and `tip` come from the ledger store, and `standing` is its ViewRecord if it has one.
        """
        floor = self._floor
        if floor is None:
            if tip > 0:
                raise ConfigError(
                    f"sign floor {self.path} is missing, but the journal is at height {tip}. {LOST_JOURNAL}"
                )
            return
        if identity != floor.identity:
            raise ConfigError(
                f"the journal {identity.hex()} is not the one that this key signs with, {floor.identity.hex()}: it was "
                f"emptied, replaced, or belongs to another home. {LOST_JOURNAL}"
            )
        if tip < floor.journal.height:
            raise ConfigError(
                f"the journal is at height {tip}, but had reached {floor.journal.height}, so it is an old copy. "
                f"{LOST_JOURNAL}"
            )
        reached, now = (floor.journal.epoch, floor.journal.view), _rank(standing)
        if now is not None and now < reached:
            raise ConfigError(
                f"the journal is at epoch {now[0]} view {now[1]}, but had reached epoch {reached[0]} view "
                f"{reached[1]}, so it is an old copy. {LOST_JOURNAL}"
            )

    def adopt(self, identity: bytes, tip: Height, standing: ViewRecord | None = None) -> None:
        """Make this the journal that the key signs with: at the first start, or when the operator accepts the risk.

        `ever` never decreases, so the floor still remembers how far the key got with an earlier journal.
        """
        mark = HighWaterMark(tip, *(_rank(standing) or (Epoch(0), View(0))))
        floor = self._floor or Floor(Bytes16(identity), mark, mark)
        self._write(floor.adopting(identity, mark))

    def raise_to(self, height: Height, view: View, epoch: Epoch = Epoch(0)) -> None:  # noqa: B008 - a NewType of int
        """Durably raise the floor to a position that is already durable in the journal. It never goes down."""
        assert self._floor is not None, "adopt a journal before raising its floor"
        raised = self._floor.raised(HighWaterMark(height, epoch, view))
        if raised != self._floor:
            self._write(raised)

    def covers(self, height: Height, view: View, epoch: Epoch) -> bool:
        """Tell whether the sign floor records that the key signed up to this height and view, beyond its journal."""
        return self._floor is not None and self._floor.forgetting(HighWaterMark(height, epoch, view)) == self._floor

    def note_forgotten(self, height: Height, view: View, epoch: Epoch = Epoch(0)) -> None:  # noqa: B008 - as above
        """Record that the key has signed up to this height and view, further than its vote journal shows.

        The next start finds this in `lost`.
        """
        assert self._floor is not None, "adopt a journal before it is found to be old"
        self._write(self._floor.forgetting(HighWaterMark(height, epoch, view)))

    def note_rebuilt(self, tip: Height, view: View, epoch: Epoch) -> None:
        """End the key's silence, because its rebuilt journal asks for a view in which it has not signed."""
        assert self._floor is not None, "adopt a journal before it is rebuilt"
        mark = HighWaterMark(tip, epoch, view)
        self.note_first_start(None)
        self._write(Floor(self._floor.identity, mark, mark))

    def close(self, chain: ChainId) -> None:
        """Record that this key must never sign on this chain again, even with a new journal. This is idempotent."""
        assert self._floor is not None, "a key that has never signed has nothing to close"
        if self.closed is None:
            self._write(ClosedFloor(self._floor.identity, self._floor.journal, self._floor.ever, chain))

    @property
    def closed(self) -> ChainId | None:
        """The id of the chain on which this key must never sign again, or None."""
        return self._floor.chain if isinstance(self._floor, ClosedFloor) else None

    def note_first_start(self, first: FirstStart | None) -> None:
        """Store the vote journal's summary from this start, in case we restart before peers report what we signed.

        Pass None once enough peers have answered.
        """
        _store(self._first_path, first)
        self._first = first

    def _write(self, floor: Floor) -> None:
        assert self.closed is None, "the floor of a validator that has closed stays as it is"
        _store(self.path, floor)
        self._floor = floor


def _read(path: Path, *kinds: type[T]) -> T | None:
    """Read a sealed file as the first of `kinds` that it decodes to. Return None if it does not exist."""
    try:
        data = path.read_bytes()
    except FileNotFoundError:
        return None
    except OSError as error:
        raise ConfigError(f"sign floor {path} cannot be read: {error.strerror}. {LOST_JOURNAL}") from error
    try:
        kept, *others, last = unseal(data, "sign floor"), *kinds
        for kind in others:
            with suppress(InvalidInput):
                return decode(kind, kept, FRAME_BYTES_MAX)
        return decode(last, kept, FRAME_BYTES_MAX)
    except (InvalidInput, StoreError) as error:
        raise ConfigError(f"sign floor {path} is damaged: {error}. {LOST_JOURNAL}") from error


def _store(path: Path, record: Record | None) -> None:
    """Write a record to a file durably, or delete the file if the record is None."""
    try:
        if record is None:
            path.unlink(missing_ok=True)
            sync_folder(path.parent)
        else:
            _replace(path, sealed_record(record))
    except OSError as error:
        raise StoreError(f"sign floor {path} cannot be written: {error.strerror}") from error


def _rank(standing: ViewRecord | None) -> tuple[Epoch, View] | None:
    return None if standing is None else (standing.epoch, standing.view)


def _replace(path: Path, data: bytes) -> None:
    """Replace a file atomically, so that a crash leaves either the old or the new contents."""
    temporary = path.with_name(path.name + ".new")
    with suppress(FileNotFoundError):
        temporary.unlink()
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600)
    with os.fdopen(descriptor, "wb") as file:
        file.write(data)
        file.flush()
        os.fsync(file.fileno())
    os.replace(temporary, path)
    sync_folder(path.parent)
