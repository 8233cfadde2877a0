"""Keep the files that operators edit, such as the staff list, in a shared store, so that all machines act on one copy.

The rule is that the newest edit of a file counts. A machine stores its file if that was equal to the stored copy and
has changed since, or else if it was modified later than the stored copy. So a file that was left behind on another
machine never comes back. A deletion counts only on the machine from which the stored copy came. A store that has never
been on a server has no copies, and the files are simply read.
"""

import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from socket import gethostname
from threading import RLock

from p2pledger.custodian.staff.redo_log import RedoLog
from p2pledger.home.files import make_folder, put_private
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import InvalidInput, StoreError, Unavailable
from p2pledger.service.database.keys import ROW_BYTES_MAX
from p2pledger.service.database.outages import CopiedStore
from p2pledger.service.database.rows import Rows
from p2pledger.service.database.store import Store

FILE_BYTES_MAX = 64 * 1024 * 1024
_VERSIONS, _CONTENTS = "operator files", "operator file contents"
_SEEN, _SENT = "operator files seen", "operator files sent"
"""The local tables: the stored copies that this machine's files were equal to, and those that came from it."""
_SETTLED_NS = 2_000_000_000
"""A file that was changed more recently may change again without getting another time stamp."""
_TRIES = 3


class Version(Record, frozen=True):
    """One edit of a file."""

    digest: bytes
    """Empty if the file was deleted."""
    edited_ms: int
    origin: str = ""
    """The machine and the path."""


_Versions = tuple[tuple[str, Version], ...]


@dataclass(frozen=True, slots=True)
class Edition:
    """The copies of a group's files that were in force together."""

    contents: dict[str, bytes]
    number: int
    """The sum of their `edited_ms`. It grows with every edit, whatever the machines' clocks say."""


@dataclass(frozen=True, slots=True)
class FileGroup:
    """Files that are used together."""

    name: str
    names: Callable[[], Iterable[str]]
    """Returns the names of the files that this machine may have. A file has the same name on all machines."""
    path_of: Callable[[str], Path]
    programs: frozenset[str] = frozenset()
    """The files that are run. They are never installed from the store."""


class OperatorFiles:
    """One process's view of some files. Its calls block, are thread-safe, and raise StoreError or InvalidInput."""

    def __init__(self, store: Store, local: Store, group: FileGroup, redo_log: RedoLog | None = None) -> None:
        """`local` is a store on this machine. With `redo_log`, an edit survives a rollback and this machine."""
        self._redo_log = redo_log
        self._store, self._local, self._group, self._key = store, local, group, group.name.encode()
        self._own: dict[Path, tuple[tuple[int, ...], Version]] = {}
        self._contents: dict[bytes, bytes] = {}
        self._lock = RLock()

    def in_force(self) -> dict[str, Version] | None:
        """Store this machine's edits, and return the copies that count. Return None if the files themselves do."""
        if self._redo_log is not None and self._store.is_shared:
            self._redo_log.recover()
        with self._lock:
            stored = self.stored()
            if stored is None and not self._store.is_shared:
                return None
            if isinstance(self._store, CopiedStore) and self._store.is_on_copy:
                return stored or {}
            (seen, sent), own, stored = self._memory(), self.own(), stored or {}
            if _edits(own, stored, seen, sent):
                with self._store.transaction() as rows:
                    # Look again under the write lock, because another process may have stored a later edit.
                    own, stored = self.own(), _versions(rows.get(_VERSIONS, self._key)) or {}
                    edits = {name: own.get(name, _MISSING) for name in _edits(own, stored, seen, sent)}
                    new = self._publish(rows, edits, stored, seen)
                    rows.put(_VERSIONS, {self._key: _encoded(stored := stored | new)})
                    self._log_for_redo(rows, stored)
                self._local.put(_SENT, {self._key: _encoded(sent | new)})
            equal = {name: one for name, one in stored.items() if one.digest == own.get(name, _MISSING).digest}
            if not equal.items() <= seen.items():
                self._local.put(_SEEN, {self._key: _encoded(seen | equal)})
            return stored

    def _log_for_redo(self, rows: Rows, stored: Mapping[str, Version]) -> None:
        if self._redo_log is not None and self._store.is_shared:
            contents = rows.get_many(_CONTENTS, [self._row(name, one) for name, one in stored.items()])
            changes = [(_VERSIONS, self._key, _encoded(stored)), *((_CONTENTS, *row) for row in contents.items())]
            self._redo_log.add(rows, self._group.name, changes)

    def stored(self) -> dict[str, Version] | None:
        """Return the stored copies without looking at this machine's files, or None if there have never been any."""
        return _versions(self._store.get(_VERSIONS, self._key))

    def unless_edited(self, name: str) -> bytes | None:
        """Return the stored copy of a file, or None if this machine's file is at least as new. Nothing is stored."""
        stored = self.stored() or {}
        if name not in stored or name in _edits(self.own(), stored, *self._memory()):
            return None
        if (found := self.contents(stored)) is None:
            raise Unavailable(f"{name} is being changed on another machine; try again")
        return found.get(name, b"")

    def _memory(self) -> tuple[dict[str, Version], dict[str, Version]]:
        return _versions(self._local.get(_SEEN, self._key)) or {}, _versions(self._local.get(_SENT, self._key)) or {}

    def read(self) -> dict[str, bytes] | None:
        """Like `in_force`, but return the content of each file that exists."""
        return None if (edition := self.edition()) is None else edition.contents

    def edition(self) -> Edition | None:
        """Like `read`, but also return the number that orders this state of the files among the others."""
        for _ in range(_TRIES):
            if (versions := self.in_force()) is None:
                return None
            if (found := self.contents(versions)) is not None:
                return Edition(found, sum(one.edited_ms for one in versions.values()))
        raise Unavailable(f"the {self._group.name} keeps changing; try again")

    def contents(self, versions: Mapping[str, Version]) -> dict[str, bytes] | None:
        """Return the content of these copies, or None if one has been replaced meanwhile."""
        with self._lock:
            rows = {name: self._row(name, one) for name, one in versions.items() if one.digest}
            known = self._contents | self._store.get_many(_CONTENTS, {*rows.values()} - self._contents.keys())
            self._contents = {row: known[row] for row in rows.values() if row in known}
            return {name: known[row] for name, row in rows.items()} if len(self._contents) == len(rows) else None

    def own(self) -> dict[str, Version]:
        """Return the versions of the files that this machine has."""
        with self._lock:
            found = ((name, self._examine(self._group.path_of(name))) for name in self._group.names())
            return {name: one for name, one in found if one.digest}

    def write_back(self) -> None:
        """Make this machine's files equal to the copies in force, except for programs."""
        contents, own = self.read(), self.own()
        for name in sorted({*contents, *own} - self._group.programs) if contents is not None else ():
            path, data = self._group.path_of(name), (contents or {}).get(name)
            try:
                if data is None:
                    path.unlink()
                elif sha256(data) != own.get(name, _MISSING).digest:
                    make_folder(path.parent)
                    put_private(path, data)
            except OSError as error:
                raise StoreError(f"{path} cannot be written: {error.strerror}") from error

    def _examine(self, path: Path) -> Version:
        try:
            status = path.stat()
        except FileNotFoundError, NotADirectoryError:
            return _MISSING
        except OSError as error:
            raise InvalidInput(f"{path} cannot be read: {error.strerror}") from error
        stamp = status.st_ino, status.st_size, status.st_ctime_ns
        if (known := self._own.get(path)) is not None and known[0] == stamp:
            return known[1]
        is_settled, data = time.time_ns() - status.st_ctime_ns > _SETTLED_NS, read_file(path)
        # A file that is dated in the future must not overrule every edit until then.
        edited_ms = min(status.st_mtime_ns, status.st_ctime_ns) // 1_000_000
        version = _MISSING if data is None else Version(sha256(data), edited_ms, _origin(path))
        if is_settled:
            self._own[path] = stamp, version
        return version

    def _publish(
        self, rows: Rows, edits: Mapping[str, Version], stored: Mapping[str, Version], seen: Mapping[str, Version]
    ) -> dict[str, Version]:
        """Store the content of edited files, and return their new versions."""
        published = {}
        for name, own in edits.items():
            before, path = stored.get(name, _MISSING), self._group.path_of(name)
            data = read_file(path)
            if own.digest != (b"" if data is None else sha256(data)):
                continue  # It is being written.
            # A file that was moved into place keeps its old time, and must still overrule the ones that it replaces.
            edited_ms = self._store.now_ms() if seen.get(name) == before else own.edited_ms
            edited_ms = max(edited_ms, before.edited_ms + 1)  # Another machine's clock may be ahead of ours.
            published[name] = Version(own.digest, edited_ms, _origin(path))
            rows.delete(_CONTENTS, [self._row(name, before)])
            rows.put(_CONTENTS, {} if data is None else {self._row(name, own): data})
        return published

    def _row(self, name: str, version: Version) -> bytes:
        return encode((self._key, name, version.digest))


_MISSING = Version(b"", 0)


def _edits(
    own: Mapping[str, Version], stored: Mapping[str, Version], seen: Mapping[str, Version], sent: Mapping[str, Version]
) -> list[str]:
    """Return the names of the files that this machine has edited, added or deleted since the stored copy was made."""
    deleted = [
        name for name, theirs in stored.items() if name not in own and theirs.digest and sent.get(name) == theirs
    ]
    pairs = ((name, ours, stored.get(name, _MISSING)) for name, ours in own.items())
    return deleted + [
        name
        for name, ours, theirs in pairs
        if ours.digest != theirs.digest and (seen.get(name, _MISSING) == theirs or ours.edited_ms > theirs.edited_ms)
    ]


def _origin(path: Path) -> str:
    return f"{gethostname()}:{path.absolute()}"


def _versions(data: bytes | None) -> dict[str, Version] | None:
    return None if data is None else dict(decode(_Versions, data, ROW_BYTES_MAX))


def _encoded(versions: Mapping[str, Version]) -> bytes:
    return encode(tuple((name, versions[name]) for name in sorted(versions)))


def read_file(path: Path, bytes_max: int = FILE_BYTES_MAX) -> bytes | None:
    """Return an operator's file, or None if it does not exist. Raises InvalidInput."""
    try:
        with path.open("rb") as file:
            data = file.read(bytes_max + 1)
    except FileNotFoundError:
        return None
    except OSError as error:
        raise InvalidInput(f"{path} cannot be read: {error.strerror}") from error
    if len(data) > bytes_max:
        raise InvalidInput(f"{path} is longer than the limit of {bytes_max} bytes; leave out what is not needed")
    return data
