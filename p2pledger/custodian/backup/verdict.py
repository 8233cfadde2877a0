"""The file `verdict.json` of a member's backup: its format, its databases, and what it lacked when it was made.

Release 0.3.0 wrote no such file, and format 1 has no number and lists no databases. From format 2 on, a backup has the
databases as SQLite files even if the member keeps them on a server.
"""

import hashlib
from collections.abc import Iterator
from pathlib import Path

import msgspec

from p2pledger.home.files import create_private
from p2pledger.home.paths import glob, is_file
from p2pledger.primitives.errors import InvalidInput, ProofError

FORMAT = 2
_FILE = "verdict.json"


class _Numbered(msgspec.Struct, frozen=True, kw_only=True):
    format: int = 1


class Verdict(_Numbered, frozen=True):
    """What was found when a backup was verified."""

    problems: tuple[str, ...]
    """Why it would not restore a working member. A backup without any is complete."""
    vault_set: str
    """The id of the vault backup that was made with it."""
    lacks_records: bool
    databases: dict[str, str] = msgspec.field(default_factory=dict)
    """The SHA-256 of each database, by its path in the backup."""
    servers: dict[str, str] = msgspec.field(default_factory=dict)
    """For those that were copied from a server, where they came from."""
    shares: tuple[str, ...] = ()
    """The names of the key shares that were saved with the backup's keys."""


def verdict_of(backup: Path) -> Verdict | None:
    """Return a backup's verdict, or None if it has none that can be read. Raises InvalidInput for a newer format."""
    try:
        data = (backup / _FILE).read_bytes()
        if (found := msgspec.json.decode(data, type=_Numbered).format) > FORMAT:
            raise InvalidInput(
                f"the backup {backup} has format {found}, but this release supports only formats up to {FORMAT}. "
                "Install a newer release"
            )
        return msgspec.json.decode(data, type=Verdict)
    except OSError, msgspec.MsgspecError:
        return None


def write_verdict(backup: Path, verdict: Verdict) -> None:
    """Write a verdict, with this release's format and the hashes of the backup's databases. Raises OSError too."""
    hashes = {str(file.relative_to(backup)): _hash(file) for file in _databases(backup)}
    complete = msgspec.structs.replace(verdict, format=FORMAT, databases=hashes)
    create_private(backup / _FILE, msgspec.json.encode(complete))


def require_databases(backup: Path) -> None:
    """Raise ProofError if a database of a backup is missing or has changed, or InvalidInput for a newer format."""
    verdict = verdict_of(backup)
    for name, hashed in () if verdict is None else verdict.databases.items():
        if not is_file(backup / name) or _hash(backup / name) != hashed:
            raise ProofError(
                f"the database {backup / name} is missing or has changed. Use another copy of this backup, or choose "
                "an older one with --backup"
            )


def _databases(backup: Path) -> Iterator[Path]:
    yield from sorted(glob(backup, "home/*.db"))
    yield from sorted(glob(backup, "gateways/**/*.db"))


def _hash(file: Path) -> str:
    with file.open("rb") as opened:
        return hashlib.file_digest(opened, "sha256").hexdigest()
