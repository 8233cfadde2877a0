"""Encrypted backups of a vault. Each backup set has its own key, so destroying the key erases every copy of it.

    vault-backups/<set>          in the home: the set's description and its key
    vault-backups/copies         the folders that hold copies of these keys, one on each line
    vault-backups/copy-due       exists from an erasure until a new off-site copy has passed a drill
    <folder>/<set>.p2pb          in the backup location: a tar file inside one XChaCha20-Poly1305 stream

Erasing a record destroys every set that contains it. A new set without the record is written and read back first, and
then the old keys and files are deleted. A backup of the home must therefore exclude `vault-backups`. To survive the
loss of the home, the keys are instead copied to folders that the home knows, where an erasure destroys them too.

Each erasure costs a full backup, because incremental backups would need a chain of keys with removable links. All calls
block, so run them in a thread.
"""

import fcntl
import os
import secrets
import tarfile
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from io import BytesIO
from pathlib import Path
from typing import Annotated, BinaryIO

from msgspec import Meta
from msgspec.structs import replace

from p2pledger.custodian.backup.encrypted_stream import DecryptingReader, EncryptingWriter
from p2pledger.home.files import (
    create_private,
    make_folder,
    make_private_folder,
    put_private,
    read_private,
    sync_folder,
    write_failure,
)
from p2pledger.home.paths import exists, glob, is_dir, is_file
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code, InvalidInput, ProofError, Rejected, StoreError, Unavailable
from p2pledger.primitives.ids import Bytes16, Bytes32, Millis
from p2pledger.records.objects.objects import OBJECT_BYTES_MAX, ObjectStore, is_content

_COPIES = "copies"
_SET_BYTES_MAX = 64 * 1024 * 1024
"""The size limit of a set's description. At 50 bytes per batch, it allows a million batches."""


class BackupSet(Record, frozen=True):
    """One backup of a vault: its encryption key, the location of its file, and the manifests that it contains."""

    set_id: Bytes16
    key: Bytes32
    created_ms: Millis
    folder: str
    manifests: Annotated[tuple[tuple[Bytes16, Bytes32], ...], Meta(max_length=1_000_000)]
    """Each batch id, with the SHA-256 of its encrypted manifest at the time of the backup."""

    @property
    def path(self) -> Path:
        return Path(self.folder) / f"{self.set_id.hex()}.p2pb"

    def __repr__(self) -> str:
        return f"BackupSet({self.set_id.hex()})"


class Backups:
    """The backups of one vault."""

    def __init__(self, root: Path) -> None:
        """Raises ConfigError if the key directory is not private."""
        self._root = root
        self.copy_due, self.key_folder_list = root / "copy-due", root / _COPIES
        make_private_folder(root)

    def sets(self) -> list[BackupSet]:
        """Return all backups whose encryption key still exists, oldest first."""
        found = [self._read(path) for path in self._root.iterdir() if len(path.name) == 32]
        return sorted(found, key=lambda one: (one.created_ms, one.set_id))

    def set_of(self, set_id: bytes) -> BackupSet:
        """Return the backup with this id. Raises Rejected(E_NOT_FOUND) if its key is not in the home directory."""
        try:
            return self._read(self._key(set_id))
        except FileNotFoundError as error:
            raise Rejected(
                Code.E_NOT_FOUND, f"there is no key of a backup {set_id.hex()} in {self._root}, so it cannot be read"
            ) from error

    def moved(self, one: BackupSet, folder: Path) -> BackupSet:
        """Durably record that a backup's file has moved to `folder`. Raises InvalidInput if the file is not there."""
        one = replace(one, folder=str(folder.absolute()))
        if not is_file(one.path):
            raise InvalidInput(f"{one.path} does not exist")
        put_private(self._key(one.set_id), encode(one))
        sync_folder(self._root)
        return one

    def make(self, store: ObjectStore, folder: Path, now_ms: int, names: set[bytes] | None = None) -> BackupSet:
        """Write a durable, encrypted backup of the whole object store, and verify it by reading it back.

        The backup's key is saved last, so a crash leaves either a complete backup or an unreadable file. The names of
        the files that were read back are added to `names`. Raises StoreError.
        """
        with self._locked(fcntl.LOCK_SH):
            return self._make(store, folder, now_ms, names)

    def require_idle(self) -> None:
        """Raise Unavailable while a backup is being written. It may have records that have just been deleted."""
        try:
            with self._locked(fcntl.LOCK_EX | fcntl.LOCK_NB):
                pass
        except BlockingIOError:
            raise Unavailable("a backup of the vault is being written; try again when it has finished") from None

    @contextmanager
    def _locked(self, how: int) -> Iterator[None]:
        descriptor = os.open(self._root, os.O_RDONLY | os.O_CLOEXEC)
        try:
            fcntl.flock(descriptor, how)
            yield
        finally:
            os.close(descriptor)

    def note_copy_due(self) -> None:
        """Remember that the off-site copies are about to become unreadable."""
        put_private(self.copy_due, b"")
        sync_folder(self._root)

    def note_drilled(self, one: BackupSet, folder: Path) -> None:
        """Note that a backup in `folder` was restored. If that is a copy, and its key is still ours, none is due."""
        if exists(self._key(one.set_id)) and self.set_of(one.set_id).path.parent.resolve() != folder.resolve():
            self.copy_due.unlink(missing_ok=True)

    def has_keys_apart(self) -> bool:
        """Return whether keys are kept outside the backups' own folders, as they are for off-site copies."""
        roots = {one.path.parent.parent for one in self.sets()}
        return any(folder.parent not in roots for folder in self.key_folders())

    def keys_beside_records(self) -> list[Path]:
        """Return the folders of keys that a copy of a member's backup folder would take along with its records."""
        roots = {one.path.parent.parent for one in self.sets() if one.manifests and one.path.parent.name == "vault"}
        return [folder for folder in self.key_folders() if not roots.isdisjoint(folder.parents)]

    def keys_beside_backups(self) -> list[Path]:
        """Return the same for all of a member's backup folders, whether or not they have records."""
        roots = {one.path.parent.parent for one in self.sets() if one.path.parent.name == "vault"}
        return [folder for folder in self.key_folders() if not roots.isdisjoint(folder.parents)]

    def _make(self, store: ObjectStore, folder: Path, now_ms: int, names: set[bytes] | None) -> BackupSet:
        one = BackupSet(secrets.token_bytes(16), secrets.token_bytes(32), Millis(now_ms), str(folder.absolute()), ())
        partial = one.path.with_suffix(".partial")
        try:
            make_folder(folder)
            for left in glob(folder, f"{'[0-9a-f]' * 32}.partial"):
                left.unlink()
            descriptor = os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
            with os.fdopen(descriptor, "wb") as file:
                one = replace(one, manifests=_write(file, one, store))
                file.flush()
                os.fsync(file.fileno())
            for name, _ in _members(partial, one):
                if names is not None:
                    names.add(name)
            partial.replace(one.path)
            sync_folder(folder)
        except OSError as error:
            raise StoreError(f"backup {one.path} cannot be written: {write_failure(error)}") from error
        create_private(self._key(one.set_id), encode(one))
        return one

    def copy_keys_to(self, folder: Path) -> None:
        """Keep copies of the keys in this folder from now on. Raises ConfigError or StoreError."""
        make_private_folder(folder)
        folders = dict.fromkeys([*self.key_folders(), folder.absolute()])
        put_private(self.key_folder_list, b"".join(os.fsencode(one) + b"\n" for one in folders))
        sync_folder(self._root)
        self._copy_keys(folder)

    def update_key_copies(self) -> None:
        """Copy new keys to every folder that keeps copies. Raises StoreError if one is out of reach."""
        for folder in self._reachable_key_folders():
            self._copy_keys(folder)

    def _copy_keys(self, folder: Path) -> None:
        for one in self.sets():
            if not exists(folder / one.set_id.hex()):
                create_private(folder / one.set_id.hex(), encode(one))

    def key_folders(self) -> list[Path]:
        """Return the folders that keep copies of the keys, whether or not they are mounted."""
        listed = self.key_folder_list
        lines = listed.read_bytes().splitlines() if exists(listed) else []
        return [Path(os.fsdecode(line)) for line in lines if line.strip()]

    def _reachable_key_folders(self) -> list[Path]:
        for folder in (folders := self.key_folders()):
            if not is_dir(folder):
                raise StoreError(
                    f"{folder} has copies of the backups' keys, but is out of reach. Mount it and run the command "
                    f"again. If it was destroyed, remove its line from {self.key_folder_list}"
                )
        return folders

    def check(self, one: BackupSet) -> int:
        """Verify a backup and return the number of files in it. Raises ProofError if it is damaged, or StoreError."""
        return sum(1 for _ in _members(one.path, one))

    def readable_names(self, one: BackupSet) -> Iterator[bytes]:
        """Yield the names of a backup's files, up to any damage. There are none if the backup's file is not there."""
        if exists(one.path):
            with suppress(ProofError):
                yield from (name for name, _ in _members(one.path, one))

    def readable_manifests(self, one: BackupSet, batches: Collection[bytes]) -> Iterator[tuple[bytes, bytes]]:
        """Yield a backup's encrypted manifests of these batches, with the limits of `readable_names`."""
        if exists(one.path):
            with suppress(ProofError):
                yield from ((name, data) for name, data in _members(one.path, one) if name in batches)

    def restore(self, one: BackupSet, store: ObjectStore) -> int:
        """Restore a backup into an object store, objects before manifests, and return the number of files.

        Raises ProofError, Rejected or StoreError.
        """
        count = 0
        for name, data in _members(one.path, one):
            if is_content(name):
                store.put(name, data)
            else:
                store.replace(name, data)
            count += 1
        return count

    def affected(self, store: ObjectStore, batches: Collection[bytes]) -> list[BackupSet]:
        """Return the backups that contain an outdated manifest of one of these record batches."""
        now = {batch: sha256(store.get(batch)) for batch in batches if store.has(batch)}

        def is_old(batch: bytes, manifest: bytes) -> bool:
            return batch in batches and now.get(batch) != manifest

        return [one for one in self.sets() if any(is_old(batch, manifest) for batch, manifest in one.manifests)]

    def drop(self, one: BackupSet) -> bool:
        """Destroy a backup: overwrite and delete its key and the key's copies, then delete its file.

        Return whether the file could be deleted. Other copies of the file become unreadable. Whether an overwritten
        sector can be recovered depends on the disk. Raises StoreError if a copy of the key is out of reach.
        """
        for folder in (*self._reachable_key_folders(), self._root):  # Ours goes last, so that a crash leaves a retry.
            _destroy(folder / one.set_id.hex())
        try:
            one.path.unlink()
            sync_folder(one.path.parent)
        except OSError:
            return False
        return True

    def _read(self, path: Path) -> BackupSet:
        try:
            return decode(BackupSet, read_private(path, _SET_BYTES_MAX), _SET_BYTES_MAX)
        except InvalidInput as error:
            raise StoreError(f"{path} is damaged: {error}") from error

    def _key(self, set_id: bytes) -> Path:
        return self._root / set_id.hex()


def _destroy(path: Path) -> None:
    try:
        with path.open("r+b") as file:
            file.write(secrets.token_bytes(path.stat().st_size))
            file.flush()
            os.fsync(file.fileno())
        path.unlink()
    except FileNotFoundError:
        pass
    except OSError as error:
        raise StoreError(f"the backup's key {path} cannot be destroyed: {write_failure(error)}") from error
    sync_folder(path.parent)


def _write(file: BinaryIO, one: BackupSet, store: ObjectStore) -> tuple[tuple[Bytes16, Bytes32], ...]:
    """Write the whole store, and return each manifest's batch id and hash.

    Manifests are listed before objects, so a batch that is being ingested is either complete or has no manifest. They
    are hashed first too, so that an erasure which runs meanwhile finds this backup outdated.
    """
    batches = list(store.batches())
    manifests = tuple((Bytes16(name), Bytes32(sha256(store.get(name)))) for name in batches)
    sealing = EncryptingWriter(file, one)
    with tarfile.open(fileobj=sealing, mode="w|", format=tarfile.PAX_FORMAT) as tar:  # type: ignore[call-overload]
        for name in (*filter(is_content, store.names()), *batches):
            data = store.get(name)
            member = tarfile.TarInfo(f"{'objects' if is_content(name) else 'manifests'}/{name.hex()}")
            member.size = len(data)
            tar.addfile(member, BytesIO(data))
    sealing.finish()
    return manifests


def _members(path: Path, one: BackupSet) -> Iterator[tuple[bytes, bytes]]:
    """Yield (name, bytes) for every file in a set, and finally check that the stream is complete."""
    try:
        file = path.open("rb")
    except FileNotFoundError as error:
        raise StoreError(f"backup {path} does not exist; if it was moved, say where it is with --from") from error
    except OSError as error:
        raise StoreError(f"backup {path} cannot be read: {error.strerror}") from error
    with file:
        opening = DecryptingReader(file, one)
        try:
            with tarfile.open(fileobj=opening, mode="r|") as tar:  # type: ignore[call-overload]
                for member in tar:
                    content = tar.extractfile(member)
                    if content is None or member.size > OBJECT_BYTES_MAX:
                        raise ProofError(f"{path}: {member.name!r} is not a vault file")
                    yield bytes.fromhex(member.name.rpartition("/")[2]), content.read()
        except (tarfile.TarError, ValueError) as error:
            raise ProofError(f"{path} is not a backup: {error}") from error
        opening.finish()
