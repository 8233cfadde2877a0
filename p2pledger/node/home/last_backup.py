"""Remember what the newest backup holds, so that `doctor` notices when it would no longer restore this member.

The backup itself may be unmounted or off-site, so the home keeps a record of it, with a hash of each key file.
"""

from pathlib import Path
from typing import Literal

import msgspec

from p2pledger.home.files import replace_file
from p2pledger.home.layout import Layout
from p2pledger.home.paths import glob, is_file
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import StoreError

_KEY_FILES = ("keys/consensus.key", "keys/node.key", "keys/account.key", "keys/account.now", "keys/box.key")
DEPOSIT_KEYS = "deposits/"


class LastBackup(msgspec.Struct, frozen=True):
    """The record of a backup."""

    command: Literal["member", "node"]
    folder: str
    keys: dict[str, str]
    """The result of `key_hashes` for the backup."""
    problems: tuple[str, ...] = ()
    """Why the backup was incomplete when it was made."""
    format: Literal[1] = 1
    """A file with another number cannot be read, and the next backup replaces it."""
    shares: tuple[str, ...] = ()
    """The names of the key shares that were saved with the backup's keys."""


def key_hashes(root: Path) -> dict[str, str]:
    """Return the hash of each key file in a home or in its copy, by its path within it. Raises OSError."""
    paths = [*(root / name for name in (*_KEY_FILES, "medicines.key")), *sorted(glob(root, f"{DEPOSIT_KEYS}deposit-*"))]
    return {str(path.relative_to(root)): sha256(path.read_bytes().strip()).hex() for path in paths if is_file(path)}


def keys_lacking(saved: dict[str, str], root: Path) -> list[str]:
    """Return the key files of the home in `root` that a backup with these hashes lacks. Raises OSError."""
    return [name for name, hashed in key_hashes(root).items() if saved.get(name) != hashed]


def read_last_backup(layout: Layout) -> LastBackup | None:
    """Return the record of the newest backup, or None if there is none. Raises StoreError."""
    try:
        return msgspec.json.decode(layout.last_backup.read_bytes(), type=LastBackup)
    except FileNotFoundError:
        return None
    except (OSError, msgspec.MsgspecError) as error:
        raise StoreError(f"{layout.last_backup} cannot be read: {error}") from error


def note_backup(layout: Layout, made: LastBackup) -> None:
    """Record a backup. One of the node alone does not take the place of one of the whole member. Raises StoreError."""
    try:
        earlier = read_last_backup(layout)
    except StoreError:
        earlier = None
    if made.command == "member" or earlier is None or earlier.command == "node":
        replace_file(layout.last_backup, msgspec.json.encode(made) + b"\n")
