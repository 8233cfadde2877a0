"""Keep exports on disk: encrypted, bounded in size, and deleted after a day.

Each file's key is derived from the job's name. That name is only in the URL that the client was given, so neither this
folder nor the organisation's secrets can open an export.
"""

import shutil
import threading
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from hashlib import blake2b
from pathlib import Path
from secrets import token_hex

import msgspec
import trio
from nacl.exceptions import CryptoError
from nacl.secret import SecretBox

from p2pledger.gateway.errors import NOT_FOUND
from p2pledger.gateway.export_terms import OUTCOMES
from p2pledger.gateway.sources.export_source import ExportLine
from p2pledger.http.errors import Fault, RequestError
from p2pledger.node.home.home import read_bounded, write_new
from p2pledger.primitives.codec import prepared
from p2pledger.primitives.errors import InvalidInput

LIFETIME_S = 24 * 3600
FILE_BYTES, FILE_LINES, FILE_PATIENTS = 8 * 1024 * 1024, 2_000, 50
"""A file is closed when it reaches any of these limits, because a download holds it in memory and rechecks it."""
REQUEST_FILE = "order"
"""The file with the request, which is kept so that an interrupted job can run again."""
_FILE_BYTES_MAX = 64 * 1024 * 1024
_BUFFERED_BYTES_MAX = 4 * FILE_BYTES
_MANIFEST = "manifest"
_INDEX = ".index"
"""The suffix of the file that lists the patient and the version of each line."""
_TOO_MANY = Fault(429, "throttled", "Too many exports are kept here. Delete one, or wait a day.", retry_s=3600)
NO_SPACE = Fault(
    507,
    "too-costly",
    "There is no room for this export. Delete earlier exports, ask for less, or have limits.exports_mib raised.",
)


@dataclass(frozen=True, slots=True)
class ExportLimits:
    """The limits on the exports that one gateway stores."""

    exports: int = 256
    per_caller: int = 32
    """The most exports of one caller. Many clients never delete theirs."""
    size: int = 1024 * 1024 * 1024
    """The total size of all exports, in bytes."""
    free_bytes_min: int = 256 * 1024 * 1024
    """How many bytes must stay free on the disk, for the access journal."""


class ExportFile(msgspec.Struct, frozen=True):
    """One file of an export."""

    name: str
    type: str
    """The type of its resources, or `proofs`."""
    count: int
    has_index: bool = False


class ExportManifest(msgspec.Struct, frozen=True):
    """The contents of a finished export."""

    request: str
    started_ms: int
    files: tuple[ExportFile, ...]
    purpose: str | None = None
    """The purpose of use that the request named."""
    sensitive_groups: tuple[str, ...] = ()
    """The sensitive groups that selected the patients (see `Cohort`)."""


class ExportFolder:
    """All exports of a gateway. A job's folder is named by its expiry, and by hashes of its owner and of its name."""

    def __init__(self, folder: Path, now_s: Callable[[], float], limits: ExportLimits | None = None) -> None:
        self._folder, self._now_s, self._limits = folder, now_s, limits or ExportLimits()
        self._lock = threading.RLock()
        self._used: int | None = None
        """The total size of all files, or None if it has to be counted again."""

    def begin(self, owner: str, request: bytes = b"") -> str:
        """Create a job and return its name. Raises RequestError if there are too many, or if there is no room."""
        with self._lock:
            self.sweep()
            owner_hash = _hash("owner", owner)
            kept = [path.name.split("-")[1] for path in self._jobs()]
            if len(kept) >= self._limits.exports or kept.count(owner_hash) >= self._limits.per_caller:
                raise RequestError(_TOO_MANY)
            job = token_hex(32)
            path = self._folder / f"{int(self._now_s()) + LIFETIME_S}-{owner_hash}-{_hash('job', job)}"
            path.mkdir(mode=0o700, parents=True)
            try:
                if request:
                    self.write(owner, job, REQUEST_FILE, request)
            except RequestError:
                path.rmdir()
                raise
            return job

    def write(self, owner: str, job: str, name: str, data: bytes) -> None:
        """Write a new file durably. Raises RequestError if there is no room, or if the job was deleted."""
        sealed = bytes(SecretBox(_key(job, name)).encrypt(data))
        with self._lock:
            folder = self._job_folder(owner, job)
            used = (sum(_sizes(self._folder)) if self._used is None else self._used) + len(sealed)
            free = shutil.disk_usage(self._folder).free - len(sealed)
            if used > self._limits.size or len(data) > _FILE_BYTES_MAX or free < self._limits.free_bytes_min:
                raise RequestError(NO_SPACE)
            try:
                write_new(folder / name, sealed, 0o600)
            except InvalidInput as error:
                raise RequestError(NO_SPACE) from error
            self._used = used

    def finish(self, owner: str, job: str, manifest: ExportManifest) -> None:
        """Make the export available for download, also after a restart."""
        self.write(owner, job, _MANIFEST, msgspec.json.encode(manifest))

    def read(self, owner: str, job: str, name: str) -> bytes:
        """Return a file. Raises NOT_FOUND whether it does not exist, has expired, or is somebody else's."""
        try:
            sealed = read_bounded(self._job_folder(owner, job) / name, _FILE_BYTES_MAX + 64)
            return bytes(SecretBox(_key(job, name)).decrypt(sealed))
        except (OSError, InvalidInput, CryptoError) as error:
            raise RequestError(NOT_FOUND) from error

    def manifest(self, owner: str, job: str) -> tuple[ExportManifest, int]:
        """Return the manifest and the second at which the export expires. Raises NOT_FOUND until it is finished."""
        found = msgspec.json.decode(self.read(owner, job, _MANIFEST), type=prepared(ExportManifest))
        return found, _expiry_s(self._job_folder(owner, job))

    def is_unfinished(self, owner: str, job: str) -> bool:
        """Return whether a job has no manifest yet. Raises NOT_FOUND as `read` does."""
        return not (self._job_folder(owner, job) / _MANIFEST).exists()

    def delete(self, owner: str, job: str) -> None:
        """Delete a job's files. Raises NOT_FOUND as `read` does."""
        with self._lock:
            shutil.rmtree(self._job_folder(owner, job), ignore_errors=True)
            self._used = None

    def sweep(self, *, unfinished: bool = False) -> None:
        """Delete expired exports. With `unfinished`, before any job runs, also delete interrupted jobs' output."""
        with self._lock:
            for path in self._jobs():
                is_interrupted = unfinished and not (path / _MANIFEST).exists()
                if _expiry_s(path) <= self._now_s() or (is_interrupted and not (path / REQUEST_FILE).exists()):
                    shutil.rmtree(path, ignore_errors=True)
                    self._used = None
                elif is_interrupted:
                    for file in {*path.iterdir()} - {path / REQUEST_FILE}:
                        file.unlink()
                    self._used = None

    def _job_folder(self, owner: str, job: str) -> Path:
        ending = f"-{_hash('owner', owner)}-{_hash('job', job)}"
        found = next((path for path in self._jobs() if path.name.endswith(ending)), None)
        if found is None or _expiry_s(found) <= self._now_s():
            raise RequestError(NOT_FOUND)
        return found

    def _jobs(self) -> Sequence[Path]:
        return list(self._folder.glob("[0-9]*-*-*"))


@dataclass(slots=True)
class _OpenFile:
    lines: list[bytes] = field(default_factory=list)
    index: list[tuple[str, str]] = field(default_factory=list)
    patients: set[str] = field(default_factory=set)
    size: int = 0

    @property
    def is_full(self) -> bool:
        return self.size >= FILE_BYTES or len(self.lines) >= FILE_LINES or len(self.patients) >= FILE_PATIENTS


class ExportOutput:
    """Writes the lines of one job into files of one type each. All methods raise as `ExportFolder.write` does."""

    def __init__(self, files: ExportFolder, owner: str, job: str) -> None:
        self._files, self._owner, self._job = files, owner, job
        self._open = defaultdict[str, _OpenFile](_OpenFile)
        self._closed: list[ExportFile] = []
        self._numbers = Counter[str]()
        self._outcomes: set[bytes] = set()
        self._lock = trio.Lock()

    async def add(self, patient: str, lines: Sequence[ExportLine]) -> None:
        """Add one patient's lines. A warning that many charts share is written once."""
        async with self._lock:
            for line in lines:
                if line.kind == OUTCOMES:
                    if line.data in self._outcomes:
                        continue
                    self._outcomes.add(line.data)
                file = self._open[line.kind]
                # Line breaks in JSON are only white space. Parsing the record instead could change its numbers.
                file.lines.append(b" ".join(line.data.splitlines()))
                file.index.append((patient, line.version))
                file.patients.add(patient)
                file.size += len(line.data)
                if file.is_full:
                    await self._close(line.kind)
            while sum(file.size for file in self._open.values()) > _BUFFERED_BYTES_MAX:
                await self._close(max(self._open, key=lambda kind: self._open[kind].size))

    async def finish(self, manifest: ExportManifest) -> None:
        """Write the remaining lines, and then the manifest with the list of files."""
        for kind in list(self._open):
            await self._close(kind)
        listed = msgspec.structs.replace(manifest, files=tuple(sorted(self._closed, key=lambda file: file.type)))
        await trio.to_thread.run_sync(self._files.finish, self._owner, self._job, listed)

    async def _close(self, kind: str) -> None:
        file = self._open.pop(kind)
        self._numbers[kind] += 1
        name = f"{kind}.ndjson" if self._numbers[kind] == 1 else f"{kind}.{self._numbers[kind]}.ndjson"
        for path, data in ((name, b"\n".join((*file.lines, b""))), (name + _INDEX, msgspec.json.encode(file.index))):
            await trio.to_thread.run_sync(self._files.write, self._owner, self._job, path, data)
        self._closed.append(ExportFile(name, kind, len(file.lines), has_index=True))


def read_lines(files: ExportFolder, owner: str, job: str, file: ExportFile) -> dict[str, list[ExportLine]]:
    """Return the lines of a file that has an index, by patient. Raises NOT_FOUND."""
    index = msgspec.json.decode(files.read(owner, job, file.name + _INDEX))
    found: dict[str, list[ExportLine]] = {}
    for (patient, version), data in zip(index, files.read(owner, job, file.name).splitlines(), strict=True):
        found.setdefault(patient, []).append(ExportLine(file.type, data, version))
    return found


def _sizes(folder: Path) -> Iterator[int]:
    for path in folder.glob("*/*"):
        try:
            yield path.stat().st_size
        except FileNotFoundError:  # It was deleted meanwhile.
            continue


def _expiry_s(path: Path) -> int:
    return int(path.name.partition("-")[0])


def _hash(what: str, value: str) -> str:
    return blake2b(value.encode(), digest_size=16, person=f"p2pl/{what}".encode()).hexdigest()


def _key(job: str, name: str) -> bytes:
    return blake2b(name.encode(), key=bytes.fromhex(job), digest_size=32, person=b"p2pl/export/1").digest()
