"""Exports on disk: sealed, bounded, and gone after a day.

Each file has a key of its own, made from the job's name. That name is in the address that whoever asked was given, and
nowhere here: neither this folder nor the house's secrets open an export.
"""

import shutil
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from hashlib import blake2b
from pathlib import Path
from secrets import token_hex

import msgspec
from nacl.exceptions import CryptoError
from nacl.secret import SecretBox

from p2pledger.gateway.http.errors import NOT_FOUND, Ended, Fault
from p2pledger.node.home.home import read_bounded, write_new
from p2pledger.primitives.codec import prepared
from p2pledger.primitives.errors import InvalidInput

KEPT_S = 24 * 3600
FILE_BYTES = 8 * 1024 * 1024
"""A file is closed at this size, so that no answer needs much more memory than that."""
_FILE_BYTES_MAX = 64 * 1024 * 1024
_MANIFEST = "manifest"
_TOO_MANY = Fault(429, "throttled", "Too many exports are kept here: delete one, or wait a day.", retry_s=3600)
FULL = Fault(507, "too-costly", "There is no room for this export: name fewer types or patients, or wait a day.")


@dataclass(frozen=True, slots=True)
class Bounds:
    """What one gateway keeps."""

    exports: int = 64
    of_one: int = 4
    """Exports of the same person."""
    size: int = 1024 * 1024 * 1024
    """Bytes of all exports together."""
    left_free: int = 256 * 1024 * 1024
    """Bytes on the disk, which the journal needs."""


class ExportFile(msgspec.Struct, frozen=True):
    """One file of an export."""

    name: str
    type: str
    """Of its resources; `proofs` and `OperationOutcome` are listed apart."""
    count: int


class ExportManifest(msgspec.Struct, frozen=True):
    """What a finished export consists of."""

    request: str
    started_ms: int
    files: tuple[ExportFile, ...]


class ExportFolder:
    """All exports of a gateway. A job's folder is named by its end, by a hash of its owner, and by one of its name."""

    def __init__(self, folder: Path, now_s: Callable[[], float], bounds: Bounds | None = None) -> None:
        self._folder, self._now_s, self._bounds = folder, now_s, bounds or Bounds()

    def begin(self, owner: str) -> str:
        """The name of a new job. Raises Ended where there are too many."""
        self.sweep()
        whose = _hash("owner", owner)
        kept = [path.name.split("-")[1] for path in self._jobs()]
        if len(kept) >= self._bounds.exports or kept.count(whose) >= self._bounds.of_one:
            raise Ended(_TOO_MANY)
        job = token_hex(32)
        path = self._folder / f"{int(self._now_s()) + KEPT_S}-{whose}-{_hash('job', job)}"
        path.mkdir(mode=0o700, parents=True)
        return job

    def write(self, owner: str, job: str, name: str, data: bytes) -> None:
        """A new file, durable when this returns. Raises Ended where there is no room, or the job was deleted."""
        place = self._place(owner, job)
        free = shutil.disk_usage(self._folder).free - len(data)
        if self._size() + len(data) > self._bounds.size or len(data) > _FILE_BYTES_MAX or free < self._bounds.left_free:
            raise Ended(FULL)
        try:
            write_new(place / name, bytes(SecretBox(_key(job, name)).encrypt(data)), 0o600)
        except InvalidInput as error:
            raise Ended(FULL) from error

    def finish(self, owner: str, job: str, manifest: ExportManifest) -> None:
        """From now on the export can be fetched, after a restart, too."""
        self.write(owner, job, _MANIFEST, msgspec.json.encode(manifest))

    def read(self, owner: str, job: str, name: str) -> bytes:
        """Raises NOT_FOUND alike for what is not there, has ended, or is somebody else's."""
        try:
            sealed = read_bounded(self._place(owner, job) / name, _FILE_BYTES_MAX + 64)
            return bytes(SecretBox(_key(job, name)).decrypt(sealed))
        except (OSError, InvalidInput, CryptoError) as error:
            raise Ended(NOT_FOUND) from error

    def manifest(self, owner: str, job: str) -> tuple[ExportManifest, int]:
        """With the second at which the export ends. Raises NOT_FOUND while it is not finished."""
        found = msgspec.json.decode(self.read(owner, job, _MANIFEST), type=prepared(ExportManifest))
        return found, _end(self._place(owner, job))

    def delete(self, owner: str, job: str) -> None:
        """Raises NOT_FOUND as `read` does."""
        shutil.rmtree(self._place(owner, job), ignore_errors=True)

    def sweep(self, *, unfinished: bool = False) -> None:
        """Delete what has ended; and with `unfinished`, before any job runs, what an earlier life left half done."""
        for path in self._jobs():
            if _end(path) <= self._now_s() or (unfinished and not (path / _MANIFEST).exists()):
                shutil.rmtree(path, ignore_errors=True)

    def _place(self, owner: str, job: str) -> Path:
        ending = f"-{_hash('owner', owner)}-{_hash('job', job)}"
        found = next((path for path in self._jobs() if path.name.endswith(ending)), None)
        if found is None or _end(found) <= self._now_s():
            raise Ended(NOT_FOUND)
        return found

    def _jobs(self) -> Sequence[Path]:
        return list(self._folder.glob("[0-9]*-*-*"))

    def _size(self) -> int:
        return sum(_sizes(self._folder))


def _sizes(folder: Path) -> Iterator[int]:
    for path in folder.glob("*/*"):
        try:
            yield path.stat().st_size
        except FileNotFoundError:  # deleted meanwhile
            continue


def _end(path: Path) -> int:
    return int(path.name.partition("-")[0])


def _hash(what: str, value: str) -> str:
    return blake2b(value.encode(), digest_size=16, person=f"p2pl/{what}".encode()).hexdigest()


def _key(job: str, name: str) -> bytes:
    return blake2b(name.encode(), key=bytes.fromhex(job), digest_size=32, person=b"p2pl/export/1").digest()
