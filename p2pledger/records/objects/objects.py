"""The `ObjectStore` interface for a vault's data, with the default implementation on disk and one in memory.

    objects/<first two digits>/<name>   32-byte name: an encrypted record or a capsule, named by its SHA-256
    manifests/<name>                    16-byte name: an encrypted manifest, named by its batch id
    arrivals...                         the arrival log (`arrivals.py`)

Everything stored is encrypted, so a store can lose or corrupt it but cannot read it. All calls block, so make them in a
thread.
"""

import os
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from pathlib import Path
from typing import Protocol

from p2pledger.home.batch_sync import together
from p2pledger.home.files import (
    create_private,
    make_private_folder,
    put_private,
    read_private,
    sync_folder,
    write_failure,
)
from p2pledger.home.paths import exists, glob
from p2pledger.moved import names_of
from p2pledger.primitives import limits
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code, ConfigError, InvalidInput, Rejected, StoreError
from p2pledger.records.objects.arrivals import FileLog

CONTENT_NAME_BYTES = 32
BATCH_NAME_BYTES = 16
OBJECT_BYTES_MAX = limits.FHIR_FILE_BYTES_MAX
_DISK_ADVICE = "check the folder and its disk, and that the volume is mounted"


class ObjectStore(Protocol):
    """A store of named byte strings. Every method raises StoreError on failure, and InvalidInput for a bad name."""

    def put(self, name: bytes, data: bytes) -> None:
        """Store an object durably. Storing the same content again is allowed, and repairs a corrupted copy.

        Raises Rejected with E_COMMIT_MISMATCH if `data` does not hash to the name, and with E_DUP if the manifest
        already exists.
        """

    def put_all(self, contents: Mapping[bytes, bytes], done: Callable[[int], None]) -> None:
        """Store content objects like `put`, but make them durable together. `done` receives the running count."""

    def replace(self, name: bytes, data: bytes) -> None:
        """Store a manifest, replacing any existing one atomically."""

    def get(self, name: bytes) -> bytes:
        """Return an object. Raises Rejected with E_NOT_FOUND, or E_COMMIT_MISMATCH if it does not hash to its name."""

    def has(self, name: bytes) -> bool:
        """Return whether the object exists, without checking its integrity."""

    def delete(self, name: bytes) -> None:
        """Delete an object durably. It is not an error if it does not exist."""

    def names(self) -> Iterator[bytes]:
        """Yield all names: content objects first, then manifests, each in ascending order."""

    def batches(self) -> Iterator[bytes]:
        """Yield the names of the manifests in ascending order, without listing the content objects."""


def put_each(store: ObjectStore, contents: Mapping[bytes, bytes], done: Callable[[int], None]) -> None:
    """Implement `put_all` with one `put` per object, for stores that gain nothing from batching."""
    for number, (name, data) in enumerate(contents.items(), start=1):
        store.put(name, data)
        done(number)


def is_content(name: bytes) -> bool:
    """Return True for the name of a content object and False for a manifest's. Raises InvalidInput for neither."""
    if len(name) not in (CONTENT_NAME_BYTES, BATCH_NAME_BYTES):
        raise InvalidInput(
            f"{name.hex()} is not a valid name in a vault: an object's name has {CONTENT_NAME_BYTES} bytes, "
            f"and a manifest's {BATCH_NAME_BYTES}"
        )
    return len(name) == CONTENT_NAME_BYTES


class CorruptObject(Rejected):
    """An object does not hash to its name (E_COMMIT_MISMATCH). Carries both hashes, for an integrity alert."""

    def __init__(self, name: bytes, found: bytes, detail: str) -> None:
        super().__init__(Code.E_COMMIT_MISMATCH, detail)
        self.name = name
        self.found = found


def checked(name: bytes, data: bytes) -> bytes:
    """Return the data, after checking that a content object hashes to its name. Raises CorruptObject."""
    if is_content(name) and sha256(data) != name:
        found = sha256(data)
        raise CorruptObject(name, found, f"object {name.hex()} in the vault was changed: its hash is {found.hex()}")
    return data


def missing(name: bytes) -> Rejected:
    """Build the error for an object that is not in the vault."""
    what = "object" if is_content(name) else "batch"
    return Rejected(Code.E_NOT_FOUND, f"{what} {name.hex()} is not in the vault")


def already_stored(name: bytes) -> Rejected:
    """Build the error for a manifest that is already in the vault."""
    return Rejected(Code.E_DUP, f"batch {name.hex()} is in the vault already")


class DirectoryStore:
    """An `ObjectStore` in a folder, with files and subfolders that only their owner can access.

    Each file is written under a temporary name, synced and renamed, and then its folder is synced. After a crash it is
    therefore either complete or absent. A leftover temporary file is removed when its object is next written or
    deleted. The objects of a batch are synced together, which is safe because the manifest that refers to them is
    written afterwards.

    Only opening the store creates `objects` and `manifests`. If they disappear later, as when a volume is unmounted,
    calls raise StoreError: the objects may come back, so they are neither absent nor deleted.
    """

    def __init__(self, root: Path, why_unusable: Callable[[], str] = lambda: "") -> None:
        """Create the folders if necessary. Raises ConfigError if they are not private to this user, or StoreError.

        While `why_unusable` returns a reason, every call raises StoreError with it, and the opening is put off.
        """
        self._root, self._why_unusable = root, why_unusable
        self._objects, self._manifests = root / "objects", root / "manifests"
        self._left: dict[Path, frozenset[str]] = {}
        """For each folder that we have written to, the names that had temporary files left over from a crash."""
        self.arrivals = FileLog(root / "arrivals.1", self._manifests)
        self._is_put_off = bool(why_unusable())
        if not self._is_put_off:
            with self._on_disk():
                self._make_folders()

    def __repr__(self) -> str:
        return str(self._root)

    def put(self, name: bytes, data: bytes) -> None:
        path = self._path(name)
        if is_content(name):
            self._write(path, checked(name, data))
            return
        try:
            with self._on_disk(), self._noting(name):
                create_private(path, data)
        except InvalidInput as error:
            raise already_stored(name) from error

    def put_all(self, contents: Mapping[bytes, bytes], done: Callable[[int], None]) -> None:
        with ExitStack() as syncing:
            with self._on_disk():
                write = syncing.enter_context(together(self._root))
            for number, (name, data) in enumerate(contents.items(), start=1):
                path = self._path(name)
                with self._on_disk():
                    if exists(path):  # Somebody may already rely on it, so replace it durably.
                        self.put(name, data)
                    else:
                        self._make_room(path)
                        write(path, checked(name, data))
                done(number)  # An OSError from here, such as a closed pipe, is not the disk's.
            with self._on_disk():
                syncing.close()
                self._objects.stat()  # `syncfs` succeeds even if the folder has disappeared meanwhile.

    def replace(self, name: bytes, data: bytes) -> None:
        with self._on_disk(), self._noting(name):
            self._write(self._path(name), checked(name, data))

    def get(self, name: bytes) -> bytes:
        with self._on_disk():
            try:
                return checked(name, read_private(self._path(name), OBJECT_BYTES_MAX))
            except FileNotFoundError as error:
                self._require_folder(name)
                raise missing(name) from error
            except ConfigError as error:
                if isinstance(error.__cause__, OSError):
                    raise StoreError(f"{error}; {_DISK_ADVICE}") from error
                raise  # The disk works, and the error says how to correct the file's owner or mode.

    def has(self, name: bytes) -> bool:
        with self._on_disk():
            try:
                self._path(name).stat()  # `exists` would hide some failures.
            except FileNotFoundError:
                self._require_folder(name)
                return False
        return True

    def delete(self, name: bytes) -> None:
        path = self._path(name)
        with self._on_disk():
            try:
                self._sweep(path)
            except FileNotFoundError:
                self._require_folder(name)
                return
            with self._noting(name):
                path.unlink(missing_ok=True)
            sync_folder(path.parent)

    def names(self) -> Iterator[bytes]:
        with self._on_disk():
            with os.scandir(self._objects) as entries:
                folders = sorted(entry.name for entry in entries if entry.is_dir())
            for digits in folders:
                yield from _names_in(self._objects / digits, CONTENT_NAME_BYTES)
        yield from self.batches()

    def batches(self) -> Iterator[bytes]:
        with self._on_disk():
            yield from _names_in(self._manifests, BATCH_NAME_BYTES)

    @contextmanager
    def _on_disk(self) -> Iterator[None]:
        """Report a lost or failing disk as StoreError, which a service survives."""
        if reason := self._why_unusable():
            raise StoreError(reason)
        try:
            if self._is_put_off:
                self._open_late()
            yield
        except OSError as error:
            raise StoreError(f"{self._root} cannot be used ({write_failure(error)}); {_DISK_ADVICE}") from error

    def _make_folders(self) -> None:
        for folder in (self._root, self._objects, self._manifests):
            make_private_folder(folder)

    def _open_late(self) -> None:
        try:
            self._make_folders()
        except ConfigError as error:  # The service is running by now, and must survive.
            raise StoreError(str(error)) from error
        self._is_put_off = False

    def _require_folder(self, name: bytes) -> None:
        """Raise OSError if a name was not found because the whole store is gone."""
        (self._objects if is_content(name) else self._manifests).stat()

    def _noting(self, name: bytes) -> AbstractContextManager[None]:
        return nullcontext() if is_content(name) else self.arrivals.noting(name)

    def _write(self, path: Path, data: bytes) -> None:
        with self._on_disk():
            self._make_room(path)
            put_private(path, data)
            sync_folder(path.parent)

    def _make_room(self, path: Path) -> None:
        """Create an object's two-digit folder, and remove any temporary file that a crash left for this name."""
        if path.parent != self._manifests and not exists(path.parent):
            path.parent.mkdir(mode=0o700, exist_ok=True)  # Without parents: a write must not hide a lost store.
            sync_folder(self._objects)
        if path.parent not in self._left:  # Scan only once: a folder may hold many thousands of files.
            self._left[path.parent] = frozenset(left.name.split(".")[1] for left in glob(path.parent, ".*.*"))
        if path.name in self._left[path.parent]:
            with suppress(OSError):  # The write does not depend on it.
                self._sweep(path)

    def _sweep(self, path: Path) -> None:
        """Remove this name's temporary files, which may hold its contents. Raises OSError."""
        prefix = f".{path.name}."
        for left in os.listdir(path.parent):  # `glob` would hide failures.
            if left.startswith(prefix):
                path.with_name(left).unlink(missing_ok=True)

    def _path(self, name: bytes) -> Path:
        digits = name.hex()
        return self._objects.joinpath(digits[:2], digits) if is_content(name) else self._manifests / digits


def _names_in(folder: Path, size: int) -> Iterator[bytes]:
    for digits in sorted(os.listdir(folder)):  # Sort strings, because paths compare ten times more slowly.
        with suppress(ValueError):
            name = bytes.fromhex(digits)
            if len(name) == size and digits == name.hex():
                yield name


class MemoryStore:
    """An `ObjectStore` in memory, for objects that were fetched from elsewhere."""

    def __init__(self) -> None:
        self._objects: dict[bytes, bytes] = {}

    def put(self, name: bytes, data: bytes) -> None:
        if not is_content(name) and name in self._objects:
            raise already_stored(name)
        self._objects[name] = checked(name, data)

    def put_all(self, contents: Mapping[bytes, bytes], done: Callable[[int], None]) -> None:
        put_each(self, contents, done)

    def replace(self, name: bytes, data: bytes) -> None:
        self._objects[name] = checked(name, data)

    def get(self, name: bytes) -> bytes:
        if not self.has(name):
            raise missing(name)
        return self._objects[name]

    def has(self, name: bytes) -> bool:
        is_content(name)
        return name in self._objects

    def delete(self, name: bytes) -> None:
        is_content(name)
        self._objects.pop(name, None)

    def names(self) -> Iterator[bytes]:
        return iter(sorted(self._objects, key=lambda name: (not is_content(name), name)))

    def batches(self) -> Iterator[bytes]:
        return (name for name in self.names() if not is_content(name))


__getattr__ = names_of(__name__)
