"""Stream the files of releases, from their ZIP archives or from the folders into which they were unpacked."""

import csv
import io
import re
import zlib
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from operator import itemgetter
from pathlib import Path
from typing import IO
from zipfile import BadZipFile, ZipFile

from p2pledger.home.paths import glob, is_dir, is_file
from p2pledger.primitives.errors import InvalidInput

Progress = Callable[[str, int, int], None]
"""Is told what is being read, how much of it has been, and how much there is."""
_PROGRESS_LINES = 20_000
_LINE_MAX = 1024 * 1024


@dataclass(frozen=True, slots=True)
class ReleaseFile:
    """One file of a release. Its methods raise InvalidInput if it is damaged."""

    source: Path
    """The archive, folder or file that the operator named."""
    path: Path
    member: str
    """Its name inside the archive at `path`, or empty if `path` is the file itself."""
    size: int
    progress: Progress

    @property
    def name(self) -> str:
        return re.split(r"[/\\]", self.member)[-1] or self.path.name

    def rf2(self, *columns: str) -> Iterator[tuple[str, ...]]:
        """Yield two or more columns of a SNOMED CT file, which has tabs and no quoting."""
        return self._columns((line.rstrip("\r\n").split("\t") for line in self._lines()), columns)

    def csv(self, *columns: str) -> Iterator[tuple[str, ...]]:
        """Yield two or more columns of a CSV file. A column whose name ends with `?` may be missing."""
        try:
            yield from self._columns(csv.reader(self._lines(), strict=True), columns)
        except csv.Error as error:
            raise self._damaged(str(error)) from error

    def rrf(self, width: int, *places: int) -> Iterator[tuple[str, ...]]:
        """Yield two or more of the `width` columns of an RxNorm file, which has a bar after each value."""
        pick = itemgetter(*places)
        for number, line in enumerate(self._lines(), 1):
            if len(cells := line.split("|")) > width:
                yield pick(cells)
            elif line.strip():
                raise self._damaged(f"row {number} has {len(cells) - 1} of {width} columns")

    def _columns(self, rows: Iterator[list[str]], columns: Sequence[str]) -> Iterator[tuple[str, ...]]:
        header = next(rows, [])
        places = {name.lower(): place for place, name in enumerate(header)}
        for column in (one for one in columns if one[-1] != "?" and one.lower() not in places):
            raise self._damaged(f"it has no column {column}")
        pick = itemgetter(*(places.get(column.lower().rstrip("?"), -1) for column in columns))
        for number, cells in enumerate(rows, 2):
            if len(cells) >= len(header):
                yield pick([*cells, ""])
            elif any(cells):
                raise self._damaged(f"row {number} has {len(cells)} of {len(header)} columns")

    def _lines(self) -> Iterator[str]:
        try:
            with self._open() as raw, io.TextIOWrapper(raw, "utf-8-sig", newline="\n") as text:
                for number, line in enumerate(iter(lambda: text.readline(_LINE_MAX), "")):
                    if len(line) == _LINE_MAX:
                        raise self._damaged(f"line {number + 1} has more than {_LINE_MAX} characters")
                    if number % _PROGRESS_LINES == 0:
                        self.progress(self.name, raw.tell(), self.size)
                    yield line
        except (OSError, UnicodeDecodeError, BadZipFile, zlib.error, EOFError, RuntimeError) as error:
            raise self._damaged(str(error)) from error

    @contextmanager
    def _open(self) -> Iterator[IO[bytes]]:
        if self.member:
            with ZipFile(self.path) as archive, archive.open(self.member) as member:
                yield member
        else:
            with self.path.open("rb") as file:
                yield file

    def _damaged(self, reason: str) -> InvalidInput:
        return InvalidInput(f"{self.name} in {self.source} cannot be read: {reason}. Download the release again")


def files_in(source: Path, progress: Progress) -> Iterator[ReleaseFile]:
    """Yield the files in an archive or a folder, including those in the folder's archives. Raises InvalidInput."""
    for path in sorted(one for one in glob(source, "**/*") if is_file(one)) if is_dir(source) else [source]:
        try:
            if path.suffix.lower() != ".zip":
                yield ReleaseFile(source, path, "", path.stat().st_size, progress)
                continue
            with ZipFile(path) as archive:
                members = archive.infolist()
        except (OSError, BadZipFile) as error:
            raise InvalidInput(f"{path} cannot be read: {error}") from error
        yield from (ReleaseFile(source, path, one.filename, one.file_size, progress) for one in members)


def named(files: Sequence[ReleaseFile], pattern: str) -> list[ReleaseFile]:
    """Return the files whose names match a regular expression."""
    return [one for one in files if re.fullmatch(pattern, one.name, re.IGNORECASE)]


def sources_of(files: Sequence[ReleaseFile]) -> str:
    """Name the releases to which these files belong."""
    return ", ".join(dict.fromkeys(one.path.name if one.member else one.source.resolve().name for one in files))
