"""Open and use an LMDB environment safely: check its flags and identity, and refuse all writes after one fails.

LMDB has no page checksums, opens a zero-length file as an empty database, and kills the process with SIGBUS if its file
was truncated. `sync=False` and `metasync=False` lose commits, and `writemap` crashes on a full disk. This module
therefore asserts the flags, checks the file's length before reading it, and offers `seal` to store important values
with a checksum. In this package, "sealed" means checksummed, not encrypted.

Other processes may read a store while its owner writes. LMDB tracks them with POSIX locks on `lock.mdb`, and a process
loses all such locks as soon as it closes *any* descriptor of that file. So never open and close `lock.mdb`: this module
keeps its own descriptor open for as long as the environment.
"""

import os
import shutil
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

import lmdb

from p2pledger.home.address_space import address_space
from p2pledger.home.files import make_folder, sync_folder
from p2pledger.home.paths import exists, is_file
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import ConfigError, InvalidInput, StoreError, Unavailable, UnusableStore
from p2pledger.primitives.limits import FRAME_BYTES_MAX

if TYPE_CHECKING:
    from lmdb import _Database

T = TypeVar("T")

MAP_SIZE = 64 * 1024**3
"""The default size of a store's memory map, which is address space rather than disk space. A map cannot grow while
snapshots are open, and some always are. So it is large from the start (`address_space`), and always opened at no less
than twice the size of the file.
"""
READERS_MAX = 1024
"""How many snapshots may be open at once."""
SAFE_FLAGS = {"sync": True, "metasync": True, "writemap": False, "map_async": False, "lock": True, "readonly": False}
META = "meta"
COPIED_BYTES = 1024 * 1024
"""The chunk size for copying a store."""
LOST_JOURNAL = (
    "Restore this node's newest vote journal (its ledger store). If it is lost, wait until the other validators have "
    "moved on without this node, then start once with --accept-resign-risk. The node will not sign until it holds a "
    "commit certificate above everything that it may have signed; if it had signed more than its peers know of, it "
    "counts as one of the faulty validators. With only one or two validators the others cannot move on: start with "
    "--accept-resign-risk at once, and then run 'p2pledger node rebuild-journal'"
)
_DAMAGE = (lmdb.CorruptedError, lmdb.InvalidError, lmdb.PageNotFoundError, lmdb.VersionMismatchError)


def seal(data: bytes) -> bytes:
    """Return `data` prefixed with its SHA-256, because LMDB does not detect corrupted bytes."""
    return sha256(data) + data


def unseal(sealed: bytes, what: str) -> bytes:
    """Check and strip the checksum that `seal` added. Raise UnusableStore, mentioning `what`, if it does not match."""
    data = sealed[32:]
    if sha256(data) != sealed[:32]:
        raise UnusableStore(f"{what} is damaged: its bytes do not match the checksum stored with them")
    return data


def decoded(kind: type[T], data: bytes, what: str) -> T:
    """Decode a stored value. Raise UnusableStore, mentioning `what`, if the bytes are invalid."""
    try:
        return decode(kind, data, FRAME_BYTES_MAX)
    except InvalidInput as error:
        raise UnusableStore(f"{what} is damaged: {error}") from error


def sealed_record(value: object) -> bytes:
    """Return a Record's canonical encoding, prefixed with its checksum."""
    return seal(encode(value))


def failed(what: str, error: lmdb.Error | OSError) -> StoreError:
    """Convert an LMDB error: to UnusableStore for damage, which needs an operator, else to StoreError."""
    if isinstance(error, _DAMAGE):
        return UnusableStore(f"{what} failed: {error}. Stop the node; 'p2pledger doctor' says how to repair the store")
    return StoreError(f"{what} failed: {error}")


def _open_error(what: str, error: lmdb.Error | OSError) -> UnusableStore | ConfigError:
    """Convert an error from opening a store. Only real damage is UnusableStore, so nobody discards an intact store."""
    kind = UnusableStore if isinstance(error, _DAMAGE) else ConfigError
    return kind(f"{what}: {error}")


class Environment:
    """An open LMDB environment with its tables (named databases)."""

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
        """Open or create an environment.

        `labels` identify the store: they are written at creation and checked at every opening. A label with several
        values is created with the first, and any of them is accepted. `birthmarks` are written at creation and not
        checked. The tables in `later` are added if the store was created by a version that lacked them.

        Raises ConfigError if the store has other labels, is missing although `may_create` is false, or cannot be opened
        by this process. Raises UnusableStore if it is damaged.
        """
        self.path = path
        self._failure: str | None = None
        self._lock_file: int | None = None
        data = path / "data.mdb"
        if not may_create and not (is_file(data) and data.stat().st_size):
            raise ConfigError(
                f"{data} is {'empty' if exists(data) else 'missing'}, but this node has signed before (its sign floor "
                f"exists). {LOST_JOURNAL}"
            )
        make_folder(path)
        map_size = max(map_size, 2 * data.stat().st_size if exists(data) else 0)
        try:
            self._env = lmdb.open(
                str(path), map_size=map_size, max_dbs=len(tables) + len(later) + 1, max_readers=READERS_MAX, mode=0o600
            )
        except lmdb.Error as error:
            raise _open_error(f"{data} cannot be opened", error) from error
        try:
            self._page_bytes = self._env.stat()["psize"]
            self._check_flags()
            self._allocate_reader_table()
            self._check_length(data)
            self.tables = self._open_tables(labels, tables, birthmarks)
            self.tables |= {name: self._env.open_db(name.encode()) for name in later}
        except (lmdb.Error, OSError) as error:
            self.close()
            raise _open_error(f"{data} cannot be read", error) from error
        except BaseException:
            self.close()
            raise

    def _check_flags(self) -> None:
        flags: dict[str, object] = {**self._env.flags()}
        for name, wanted in SAFE_FLAGS.items():
            assert flags[name] == wanted, f"LMDB flag {name} of {self.path} is {flags[name]}, must be {wanted}"

    def _allocate_reader_table(self) -> None:
        """Allocate disk space for the whole reader table now: touching a new page on a full disk would cause SIGBUS.

        `close` closes this descriptor after LMDB's own, because closing it earlier would release LMDB's locks.
        """
        self._lock_file = os.open(self.path / "lock.mdb", os.O_RDWR | os.O_CLOEXEC)
        os.posix_fallocate(self._lock_file, 0, os.fstat(self._lock_file).st_size)

    def _check_length(self, data: Path) -> None:
        """Raise UnusableStore if the file is truncated, because reading a missing page would cause SIGBUS."""
        self._length = wanted = self._used_bytes()
        found = data.stat().st_size
        if found < wanted:
            raise UnusableStore(f"{data} was shortened: it has {found} bytes and should have {wanted}")

    def _fill_length(self) -> None:
        """Extend the file if LMDB has counted a last page without writing it, so that it does not look truncated.

        That happens when one transaction allocates and frees the page. After a crash between the commit and this call,
        the file still looks truncated.
        """
        wanted = self._used_bytes()
        if wanted > self._length:
            data = self.path / "data.mdb"
            with suppress(OSError):  # the transaction is durable anyway, and the next one tries again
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
        """Open the tables, or create them all in one transaction. Never writes to a store with other labels."""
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
            raise ConfigError(
                f"{self.path} holds an LMDB database that is not a p2pledger store; check node.data"
            ) from error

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
        """Open a short read transaction. Raises StoreError if LMDB fails."""
        txn = self.snapshot()
        try:
            yield txn
        except lmdb.Error as error:
            raise failed(f"reading {self.path}", error) from error
        finally:
            txn.abort()

    def snapshot(self) -> "lmdb.Transaction[bytes]":
        """Return a read transaction that the caller must abort. Raises Unavailable if too many are open."""
        try:
            return self._env.begin()
        except lmdb.ReadersFullError as error:
            raise Unavailable(
                f"the limit of {READERS_MAX} open snapshots of {self.path} is reached; try again later"
            ) from error
        except lmdb.Error as error:
            raise failed(f"reading {self.path}", error) from error

    @contextmanager
    def writing(self) -> Iterator["lmdb.Transaction[bytes]"]:
        """Open a write transaction, which is committed durably on exit and rolled back on an exception."""
        with self.guarded():
            self._env.reader_check()  # The snapshot of a killed backup would keep LMDB from ever reusing a page.
            with self._env.begin(write=True) as txn:
                yield txn
        self._fill_length()

    @contextmanager
    def guarded(self) -> Iterator[None]:
        """Turn a failed write into StoreError, and refuse all later ones: a retried fsync can falsely succeed."""
        if self._failure is not None:
            raise StoreError(
                f"{self.path} accepts no more writes until the node restarts, because one failed: {self._failure}"
            )
        try:
            yield
        except (lmdb.Error, OSError) as error:
            self._failure = str(error)
            raise failed(f"writing {self.path}", error) from error

    @contextmanager
    def handle(self) -> Iterator[lmdb.Environment]:
        """Lend LMDB's own object for reading, and convert its errors."""
        try:
            yield self._env
        except lmdb.Error as error:
            raise failed(f"reading {self.path}", error) from error

    def meta(self, name: str) -> bytes | None:
        """Return a value from the store's metadata table."""
        with self.reading() as txn:
            return txn.get(name.encode(), db=self.tables[META])

    def bytes_of(self, *tables: str) -> int:
        """Return the disk space that these tables use, not counting free pages."""
        with self.reading() as txn:
            sizes = [txn.stat(self.tables[name]) for name in tables]
        return sum(one["psize"] * (one["branch_pages"] + one["leaf_pages"] + one["overflow_pages"]) for one in sizes)

    def room(self) -> int:
        """Return how many bytes can still be written: the lesser of the free space in the memory map and on
        the disk.
        """
        disk = os.statvfs(self.path)
        return min(self._env.info()["map_size"] - self._used_bytes(), disk.f_bavail * disk.f_frsize)

    def close(self) -> None:
        """Close the environment and all its snapshots. Closing twice is harmless."""
        self._env.close()
        if self._lock_file is not None:
            os.close(self._lock_file)
            self._lock_file = None


def compacted(path: Path) -> tuple[int, int]:
    """Replace an LMDB environment with a copy that has no free pages. Return (bytes before, bytes after).

    The caller must hold the home directory's lock and have the store closed. A crash leaves either the old file or the
    new file, intact. Raises ConfigError if the store is missing, or StoreError.
    """
    data, copy = path / "data.mdb", path.with_name(path.name + ".compact")
    if not is_file(data):
        raise ConfigError(f"{data} is missing")
    before = data.stat().st_size
    shutil.rmtree(copy, ignore_errors=True)
    try:
        copy.mkdir(mode=0o700)
        with lmdb.open(str(path), readonly=True, lock=False, map_size=max(before, 2**20)) as environment:
            environment.copy(str(copy), compact=True)
        fresh = copy / "data.mdb"
        fresh.chmod(0o600)
        sync(fresh)
        fresh.replace(data)
        # Readers of the old file keep the old reader table, whose transaction ids do not apply to the copy.
        (path / "lock.mdb").unlink(missing_ok=True)
        sync(path)
    except (lmdb.Error, OSError) as error:
        raise StoreError(f"{data} cannot be compacted: {error}") from error
    finally:
        shutil.rmtree(copy, ignore_errors=True)
    return before, data.stat().st_size


def copied(path: Path, target: Path, pace: Callable[[int], None], identity: str = "") -> None:
    """Make a consistent copy of an environment while its owner keeps writing. Raises StoreError.

    `pace` is called with the size of each chunk and may sleep. `identity` names a meta value that gets a new random
    value in the copy. Never call this in the owner's process, which would lose its locks.
    """
    target.mkdir(mode=0o700, parents=True)
    fresh = target / "data.mdb"
    reading, writing = os.pipe()
    size = address_space(path, MAP_SIZE)  # By default LMDB maps only what is in use now, and fails if the store grows.
    try:
        with (
            lmdb.open(str(path), size, readonly=True, max_readers=READERS_MAX, readahead=False) as environment,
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
    """Fsync a file or a folder."""
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def _shown(value: bytes | None) -> str:
    if value is None:
        return "unknown"
    return value.decode() if value.isascii() and value.decode().isprintable() else value.hex()
