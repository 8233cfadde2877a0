"""Cut a bulk export's lines into files, and describe those files. `export_store.py` keeps them."""

from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field

import msgspec
import trio

from p2pledger.gateway.export_terms import OUTCOMES
from p2pledger.gateway.sources.export_source import ExportLine
from p2pledger.service.http.errors import Fault

LIFETIME_S = 24 * 3600
FILE_BYTES, FILE_LINES, FILE_PATIENTS = 8 * 1024 * 1024, 2_000, 50
"""A file is closed when it reaches any of these limits, because a download holds it in memory and rechecks it."""
REQUEST_FILE = "order"
"""The file with the request, which is kept so that an interrupted job can run again."""
_BUFFERED_BYTES_MAX = 4 * FILE_BYTES
MANIFEST_FILE = "manifest"
_INDEX = ".index"
"""The suffix of the file that lists the patient and the version of each line."""
NO_SPACE = Fault(
    507,
    "too-costly",
    "There is no room for this export. Delete earlier exports, ask for less, or have limits.exports_mib raised.",
)


@dataclass(frozen=True, slots=True)
class ExportLimits:
    """The limits on the exports of all gateways that share a store."""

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
    """Writes the lines of one job into files of one type each. All methods raise what `write` does."""

    def __init__(self, write: Callable[[str, bytes], Awaitable[None]]) -> None:
        self._write = write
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
        await self._write(MANIFEST_FILE, msgspec.json.encode(listed))

    async def _close(self, kind: str) -> None:
        """Write a file. If that fails, its lines stay here, because they may be other patients' too."""
        file, number = self._open[kind], self._numbers[kind] + 1
        name = f"{kind}.ndjson" if number == 1 else f"{kind}.{number}.ndjson"
        await self._write(name, b"\n".join((*file.lines, b"")))
        await self._write(name + _INDEX, msgspec.json.encode(file.index))
        del self._open[kind]
        self._numbers[kind] = number
        self._closed.append(ExportFile(name, kind, len(file.lines), has_index=True))


def read_lines(read: Callable[[str], bytes], file: ExportFile) -> dict[str, list[ExportLine]]:
    """Return the lines of a file that has an index, by patient. Raises what `read` does."""
    index = msgspec.json.decode(read(file.name + _INDEX))
    found: dict[str, list[ExportLine]] = {}
    for (patient, version), data in zip(index, read(file.name).splitlines(), strict=True):
        found.setdefault(patient, []).append(ExportLine(file.type, data, version))
    return found
