"""One LMDB environment the way this program uses it: default flags, identity checked, closed for good on failure.

LMDB has no page checksums, opens a zero-length file as an empty database and kills the process by SIGBUS when a
file was shortened; `sync=False` and `metasync=False` lose commits, `writemap` dies on a full disk. So flags are
asserted, the file is measured before it is read, and values that matter carry their own hash (`seal`).

Other processes may read a store while its owner writes. LMDB knows of them by POSIX locks on `lock.mdb`, and a process
loses all of those as soon as it closes *any* descriptor of that file. So nobody here opens and closes it: what this
module opens stays open for as long as the environment does.
"""

import mmap
import os
import shutil
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

import lmdb

from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import ConfigError, InvalidInput, StoreError, Unavailable, UnusableStore
from p2pledger.primitives.limits import FRAME_BYTES_MAX
from p2pledger.storage.files import make_folder, sync_folder

if TYPE_CHECKING:
    from lmdb import _Database

T = TypeVar("T")

MAP_SIZE = 64 * 1024**3
"""Address space, not disk. A map cannot grow while snapshots are open, and some always are: so it is large from the
start (`address_space`), and at every opening at least twice as large as the file."""
_STORES = 4
"""Maps that a node has at the same time."""
READERS_MAX = 1024
"""Snapshots open at once; more are turned away."""
SAFE_FLAGS = {"sync": True, "metasync": True, "writemap": False, "map_async": False, "lock": True, "readonly": False}
META = "meta"
COPIED_BYTES = 1024 * 1024
"""At once, of a copy."""
LOST_JOURNAL = (
    "Restore the newest journal of this node. If it is lost, wait until the other validators have gone on without "
    "it, then start once with --accept-resign-risk: the node then stays silent until it holds a commit certificate "
    "above everything that it may have signed, and counts among the faulty ones if that was more than its peers know"
)
_DAMAGE = (lmdb.CorruptedError, lmdb.InvalidError, lmdb.PageNotFoundError, lmdb.VersionMismatchError)


def seal(data: bytes) -> bytes:
    """`data` behind its own SHA-256, because LMDB does not notice a flipped byte."""
    return sha256(data) + data


def unseal(sealed: bytes, what: str) -> bytes:
    """The data that was sealed; raises UnusableStore naming `what` when a byte of it has changed."""
    data = sealed[32:]
    if sha256(data) != sealed[:32]:
        raise UnusableStore(f"{what} is damaged: its bytes do not have the hash stored with them")
    return data


def decoded(kind: type[T], data: bytes, what: str) -> T:
    """The stored value; raises UnusableStore naming `what` when the bytes are none."""
    try:
        return decode(kind, data, FRAME_BYTES_MAX)
    except InvalidInput as error:
        raise UnusableStore(f"{what} is damaged: {error}") from error


def sealed_record(value: object) -> bytes:
    """The canonical bytes of a Record, sealed."""
    return seal(encode(value))


def failed(what: str, error: lmdb.Error) -> StoreError:
    """What LMDB could not do: damage needs a person, anything else may be gone when the process starts again."""
    kind = UnusableStore if isinstance(error, _DAMAGE) else StoreError
    return kind(f"{what} failed: {error}")


def _unopened(what: str, error: lmdb.Error | OSError) -> UnusableStore | ConfigError:
    """Only damage may make a person give a store up; one without permission or memory is whole."""
    kind = UnusableStore if isinstance(error, _DAMAGE) else ConfigError
    return kind(f"{what}: {error}")


def address_space(folder: Path, least: int) -> int:
    """For a map of each store: twice what the disk below a folder has, so that the disk is full before any map is.

    Where the kernel gives a process less, as much as it gets, but not less than `least`.
    """
    while not folder.exists():
        folder = folder.parent
    disk = os.statvfs(folder)
    size = 2 * disk.f_blocks * disk.f_frsize
    while size > least:
        try:
            mmap.mmap(-1, _STORES * size, mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS, 0).close()
            return size
        except (OSError, OverflowError):
            size //= 2
    return least


class Environment:
    """An open environment with its named databases."""

    def __init__(
        self,
        path: Path,
        labels: Mapping[str, bytes | tuple[bytes, ...]],
        tables: Sequence[str],
        birthmarks: Mapping[str, bytes],
        map_size: int = MAP_SIZE,
        may_create: bool = True,
        later: Sequence[str] = (),
    ) -> None:
        """Open or create. `labels` must be found again; `birthmarks` are written at creation only.

        A label with several values begins as the first one, and may have become another. Tables of `later` are made
        where an earlier version has not done it.

        Raises ConfigError for a store of something else, none where one must be, or one that this process may not or
        cannot open, and UnusableStore for damage.
        """
        self.path = path
        self._failure: str | None = None
        self._lock_file: int | None = None
        data = path / "data.mdb"
        if not may_create and not (data.is_file() and data.stat().st_size):
            raise ConfigError(
                f"{data} is {'empty' if data.exists() else 'missing'}, but this node has signed before (its sign floor "
                f"exists). {LOST_JOURNAL}"
            )
        make_folder(path)
        map_size = max(map_size, 2 * data.stat().st_size if data.exists() else 0)
        try:
            self._env = lmdb.open(
                str(path), map_size=map_size, max_dbs=len(tables) + len(later) + 1, max_readers=READERS_MAX, mode=0o600
            )
        except lmdb.Error as error:
            raise _unopened(f"{data} cannot be opened", error) from error
        try:
            self._page_bytes = self._env.stat()["psize"]
            self._check_flags()
            self._back_readers_by_disk()
            self._check_length(data)
            self.tables = self._open_tables(labels, tables, birthmarks)
            self.tables |= {name: self._env.open_db(name.encode()) for name in later}
        except (lmdb.Error, OSError) as error:
            self.close()
            raise _unopened(f"{data} cannot be read", error) from error
        except BaseException:
            self.close()
            raise

    def _check_flags(self) -> None:
        flags: dict[str, object] = {**self._env.flags()}
        for name, wanted in SAFE_FLAGS.items():
            assert flags[name] == wanted, f"LMDB flag {name} of {self.path} is {flags[name]}, must be {wanted}"

    def _back_readers_by_disk(self) -> None:
        """Give every page of the reader table disk space now: a new one on a full disk would be SIGBUS (T30).

        The descriptor is closed after LMDB's own, in `close`: earlier it would take LMDB's locks along.
        """
        self._lock_file = os.open(self.path / "lock.mdb", os.O_RDWR | os.O_CLOEXEC)
        os.posix_fallocate(self._lock_file, 0, os.fstat(self._lock_file).st_size)

    def _check_length(self, data: Path) -> None:
        """Reading a page that the file has lost would end the process by SIGBUS."""
        self._length = wanted = self._used_bytes()
        found = data.stat().st_size
        if found < wanted:
            raise UnusableStore(f"{data} was shortened: {found} bytes of {wanted}")

    def _fill_length(self) -> None:
        """LMDB counts a last page that a transaction has made and freed, but does not write it. That is no damage.

        After a crash between the commit and this, the file still looks shortened.
        """
        wanted = self._used_bytes()
        if wanted > self._length:
            data = self.path / "data.mdb"
            with suppress(OSError):  # the transaction is durable all the same, and the next one tries again
                found = data.stat().st_size
                if found < wanted:
                    with data.open("r+b") as file:
                        os.posix_fallocate(file.fileno(), found, wanted - found)
                        os.fsync(file.fileno())
                self._length = wanted

    def _used_bytes(self) -> int:
        return (self._env.info()["last_pgno"] + 1) * self._page_bytes

    def _open_tables(
        self, labels: Mapping[str, bytes | tuple[bytes, ...]], tables: Sequence[str], birthmarks: Mapping[str, bytes]
    ) -> dict[str, "_Database"]:
        """All or none exist: they are created in one transaction. Nothing is written into a foreign store."""
        if self._env.stat()["entries"] == 0:
            with self._env.begin(write=True) as txn:
                handles = {name: self._env.open_db(name.encode(), txn=txn) for name in (META, *tables)}
                for name, value in {**labels, **birthmarks}.items():
                    txn.put(name.encode(), value if isinstance(value, bytes) else value[0], db=handles[META])
            sync_folder(self.path)
            return handles
        try:
            meta = self._env.open_db(META.encode(), create=False)
            self._check_labels(meta, labels)
            return {META: meta} | {name: self._env.open_db(name.encode(), create=False) for name in tables}
        except lmdb.NotFoundError as error:
            raise ConfigError(f"{self.path} holds an LMDB database, but not one of this program's stores") from error

    def _check_labels(self, meta: "_Database", labels: Mapping[str, bytes | tuple[bytes, ...]]) -> None:
        with self._env.begin() as txn:
            for name, wanted in labels.items():
                found = txn.get(name.encode(), db=meta)
                allowed = (wanted,) if isinstance(wanted, bytes) else wanted
                if found not in allowed:
                    raise ConfigError(
                        f"{self.path} has {name} {_shown(found)}, not {' or '.join(map(_shown, allowed))}"
                    )

    @contextmanager
    def reading(self) -> Iterator["lmdb.Transaction[bytes]"]:
        """A read transaction for one look; StoreError when LMDB fails."""
        txn = self.snapshot()
        try:
            yield txn
        except lmdb.Error as error:
            raise failed(f"reading {self.path}", error) from error
        finally:
            txn.abort()

    def snapshot(self) -> "lmdb.Transaction[bytes]":
        """A read transaction for the caller to abort; Unavailable when too many are open."""
        try:
            return self._env.begin()
        except lmdb.ReadersFullError as error:
            raise Unavailable(f"{READERS_MAX} snapshots of {self.path} are open") from error
        except lmdb.Error as error:
            raise failed(f"reading {self.path}", error) from error

    @contextmanager
    def writing(self) -> Iterator["lmdb.Transaction[bytes]"]:
        """A write transaction: committed and durable when the block ends, undone when it raises.

        After the first failure of LMDB every later one is refused: a failed fsync must never be retried as success.
        """
        if self._failure is not None:
            raise StoreError(f"{self.path} takes no more writes, since one failed: {self._failure}")
        try:
            with self._env.begin(write=True) as txn:
                yield txn
        except lmdb.Error as error:
            self._failure = str(error)
            raise failed(f"writing {self.path}", error) from error
        self._fill_length()

    def meta(self, name: str) -> bytes | None:
        """A value of the meta table."""
        with self.reading() as txn:
            return txn.get(name.encode(), db=self.tables[META])

    def bytes_of(self, *tables: str) -> int:
        """What tables take of the disk, without the pages that they can fill again."""
        with self.reading() as txn:
            sizes = [txn.stat(self.tables[name]) for name in tables]
        return sum(one["psize"] * (one["branch_pages"] + one["leaf_pages"] + one["overflow_pages"]) for one in sizes)

    def room(self) -> int:
        """Bytes that can still be written: the smaller of what the map and the disk have left."""
        disk = os.statvfs(self.path)
        return min(self._env.info()["map_size"] - self._used_bytes(), disk.f_bavail * disk.f_frsize)

    def close(self) -> None:
        """Close it; snapshots end with it. Twice does no harm."""
        self._env.close()
        if self._lock_file is not None:
            os.close(self._lock_file)
            self._lock_file = None


def compacted(path: Path) -> tuple[int, int]:
    """Replace the environment in a folder by a copy without free pages: (bytes before, bytes after).

    Its owner holds the home's lock and has it closed. A crash leaves the old file or the new one, whole. Raises
    ConfigError where there is none, StoreError.
    """
    data, copy = path / "data.mdb", path.with_name(path.name + ".compact")
    if not data.is_file():
        raise ConfigError(f"{data} is missing")
    before = data.stat().st_size
    shutil.rmtree(copy, ignore_errors=True)
    copy.mkdir(mode=0o700)
    try:
        with lmdb.open(str(path), readonly=True, lock=False, map_size=max(before, 2**20)) as environment:
            environment.copy(str(copy), compact=True)
        fresh = copy / "data.mdb"
        fresh.chmod(0o600)
        sync(fresh)
        fresh.replace(data)
        # A reader of the old file keeps the old table of readers, which counts other transactions than the copy.
        (path / "lock.mdb").unlink(missing_ok=True)
        sync(path)
    except (lmdb.Error, OSError) as error:
        raise StoreError(f"{data} cannot be compacted: {error}") from error
    finally:
        shutil.rmtree(copy, ignore_errors=True)
    return before, data.stat().st_size


def copied(path: Path, target: Path, pace: Callable[[int], None], identity: str = "") -> None:
    """A copy of the environment in a folder, as it was at one moment, while its owner goes on writing.

    `pace` hears of every piece, and waits for as long as it likes. `identity`: a birthmark that the copy gets anew.
    Never call it in the owner's process, which would lose its locks. Raises StoreError.
    """
    target.mkdir(mode=0o700, parents=True)
    fresh = target / "data.mdb"
    reading, writing = os.pipe()
    try:
        with (
            lmdb.open(str(path), readonly=True, max_readers=READERS_MAX, readahead=False) as environment,
            ThreadPoolExecutor(1) as aside,
            os.fdopen(reading, "rb") as source,
            fresh.open("xb") as file,
        ):
            done = aside.submit(_copy_out, environment, writing)
            while data := source.read(COPIED_BYTES):
                file.write(data)
                pace(len(data))
            done.result()
        fresh.chmod(0o600)
        if identity:
            with lmdb.open(str(target), max_dbs=1, map_size=2 * fresh.stat().st_size) as environment:
                meta = environment.open_db(META.encode(), create=False)
                with environment.begin(write=True) as txn:
                    txn.put(identity.encode(), os.urandom(16), db=meta)
        sync(fresh)
        sync(target)
    except (lmdb.Error, OSError) as error:
        raise StoreError(f"{path} cannot be copied to {target}: {error}") from error


def _copy_out(environment: lmdb.Environment, writing: int) -> None:
    try:
        environment.copyfd(writing, compact=True)
    finally:
        os.close(writing)


def sync(path: Path) -> None:
    """Make a file, or the names in a folder, durable."""
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def _shown(value: bytes | None) -> str:
    if value is None:
        return "unknown"
    return value.decode() if value.isascii() and value.decode().isprintable() else value.hex()
