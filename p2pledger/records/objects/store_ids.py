"""Give each store an id, so that a missing volume or another bucket is never taken for a store that is empty.

The id is in the store. A register outside it lists the ids that were found in that place. An empty folder without an id
is a mount point without its volume, and is not used. A folder that was deleted, or a store with other contents, can be
used, but the earlier store is then *unaccounted for*: its records may come back, so an erasure cannot vouch for them.
"""

import os
import secrets
from contextlib import suppress
from functools import lru_cache
from pathlib import Path

from p2pledger.home.files import create_private, put_private, sync_folder
from p2pledger.home.paths import exists
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import InvalidInput, StoreError
from p2pledger.records.objects.bucket import BucketStore

ID_FILE, SUFFIX = "store-id", ".ids"
_MOUNT_POINT = "mount-point"
"""In a register, this says that `volumes.py` can tell by itself whether the volume is there."""
_REMOVED = "removed-"
"""Before an id, this says that the store's folder was deleted or moved away, which a mounted volume cannot be."""
_CERTIFIED = "erasure-certified"
"""Says that an erasure was certified without a removed store."""


def note_folder(folder: Path) -> None:
    """Give a folder that is in use an id, and register it. A full or read-only disk puts that off."""
    with suppress(OSError, StoreError):
        if not exists(folder / ID_FILE):
            with suppress(InvalidInput):  # Another process was faster.
                create_private(folder / ID_FILE, _new_id())
        _add(register_of(folder), _words(folder / ID_FILE) | ({_MOUNT_POINT} if os.path.ismount(folder) else set()))


def note_bucket(bucket: BucketStore, register: Path) -> None:
    """Give a bucket an id, and register it. Raises StoreError.

    The address counts too, because a copy of a bucket has the same id, and leaves the records in the original.
    """
    if (found := bucket.read_note(ID_FILE)) is None:
        bucket.create_note(ID_FILE, _new_id())
        found = bucket.read_note(ID_FILE) or b""
    address = str(bucket).rstrip("/").encode()
    _add(register, {sha256(one + address)[:16].hex() for one in found.split()})


def is_bare_mount_point(folder: Path) -> bool:
    """Return whether a folder is empty although it has held a store. Normally that costs one system call."""
    if os.path.exists(f"{folder}/{ID_FILE}"):
        return False
    with suppress(OSError):  # Using the store reports a folder that is gone, or cannot be read.
        known = _words(register_of(folder))
        return bool(known) and _MOUNT_POINT not in known and not os.listdir(folder)
    return False


def is_unaccounted(register: Path) -> bool:
    """Return whether another store than the present one has been in a register's place. Raises OSError."""
    return len(_ids(_words(register))) > 1


def note_if_removed(folder: Path) -> None:
    """Note that a store's folder is gone, before a new one takes its place."""
    if not os.path.lexists(folder):
        with suppress(OSError, StoreError):
            known = _words(register_of(folder))
            if _MOUNT_POINT not in known and len(last := _not_removed(known)) == 1:
                _add(register_of(folder), {_REMOVED + last.pop()})


def may_be_unmounted(register: Path) -> bool:
    """Return whether an earlier store was replaced although nobody had removed its folder. Raises OSError."""
    return len(_not_removed(_words(register))) > 1


def note_certificate(register: Path) -> None:
    """Note that an erasure is certified although a store is unaccounted for. Raises StoreError."""
    _add(register, {_CERTIFIED})


def has_doubtful_certificate(register: Path) -> bool:
    """Return whether `note_certificate` was called since the register was last deleted. Raises OSError."""
    return _CERTIFIED in _words(register)


def _ids(words: set[str]) -> set[str]:
    return {one for one in words - {_MOUNT_POINT, _CERTIFIED} if not one.startswith(_REMOVED)}


def _not_removed(words: set[str]) -> set[str]:
    return {one for one in _ids(words) if _REMOVED + one not in words}


@lru_cache
def register_of(folder: Path) -> Path:
    """Return the register of a folder. Deleting it gives up all stores but the present one."""
    return folder.with_name(folder.name + SUFFIX)


def _new_id() -> bytes:
    return secrets.token_hex(16).encode() + b"\n"


def _words(file: Path) -> set[str]:
    with suppress(FileNotFoundError):
        return set(file.read_text(errors="replace").split())
    return set()


def _add(register: Path, words: set[str]) -> None:
    try:
        if not words <= (known := _words(register)):
            put_private(register, "".join(f"{one}\n" for one in sorted(known | words)).encode())
            sync_folder(register.parent)
    except OSError as error:
        raise StoreError(f"{register} cannot be used: {error.strerror}") from error
