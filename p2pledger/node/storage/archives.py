"""Write archive files atomically, and find them in their folder by the blocks that they contain."""

import gzip
import os
import re
import zlib
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, NamedTuple, cast

from p2pledger.home.files import make_folder, sync_folder
from p2pledger.home.paths import is_dir
from p2pledger.primitives.errors import InvalidInput, ProofError
from p2pledger.primitives.ids import Height

_NAME = re.compile(r"blocks-(\d{10,})-(\d{10,})\.archive")
_LEVEL = 1
"""The gzip level. Signatures and hashes do not compress, and the rest gains little from a higher level."""


class ArchiveFile(NamedTuple):
    """An archive file and its range of blocks."""

    first: Height
    last: Height
    path: Path


def archives_in(folder: Path) -> list[ArchiveFile]:
    """Return the archives in a folder, ordered by first block. A missing folder has none."""
    return sorted(one for one in map(archive_named, folder.iterdir() if is_dir(folder) else ()) if one is not None)


def archive_named(path: Path) -> ArchiveFile | None:
    """Return the range of blocks that a file's name gives, or None if it is not named like an archive."""
    match = _NAME.fullmatch(path.name)
    return None if match is None else ArchiveFile(Height(int(match[1])), Height(int(match[2])), path)


class NewArchive:
    """An archive being written. It gets its final name only once it is durable."""

    def __init__(self, folder: Path, first: Height) -> None:
        """Create a temporary file in `folder`. Raises OSError."""
        make_folder(folder)
        self._first = first
        self._path = folder / f".blocks-{first}.{os.urandom(4).hex()}"
        self._file = os.fdopen(os.open(self._path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600), "wb")
        self.stream = cast(BinaryIO, gzip.GzipFile("", "wb", _LEVEL, self._file, mtime=0))

    def keep(self, last: Height) -> Path:
        """Finish the archive, which ends with block `last`, and return its path. Raises OSError or StoreError."""
        self.stream.close()
        self._file.flush()
        os.fsync(self._file.fileno())
        self._file.close()
        path = self._path.with_name(f"blocks-{self._first:010}-{last:010}.archive")
        self._path.replace(path)
        sync_folder(path.parent)
        return path

    def drop(self) -> None:
        """Delete the unfinished file. After `keep`, this does nothing."""
        with suppress(OSError):
            self.stream.close()
            self._file.close()
        self._path.unlink(missing_ok=True)


@contextmanager
def reading_archive(path: Path) -> Iterator[BinaryIO]:
    """Open an archive for reading. Raises InvalidInput if it cannot be read, or ProofError if it is damaged."""
    try:
        with gzip.open(path, "rb") as stream:
            yield cast(BinaryIO, stream)
    except (gzip.BadGzipFile, EOFError, zlib.error) as error:
        raise ProofError(f"{path} is damaged or is not an archive: {error}") from error
    except OSError as error:
        raise InvalidInput(f"{path} cannot be read: {error.strerror}") from error
