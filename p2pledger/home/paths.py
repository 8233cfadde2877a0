"""Look for files and folders without taking a failure for an absence.

Since Python 3.14, `Path.exists`, `is_file` and `is_dir` answer False, and `Path.glob` finds nothing, on any error.
A backup on a failing disk or a stale mount would then seem deleted, and a store that cannot be read would seem new.
These functions raise OSError instead, as those methods did in Python 3.11.
"""

import errno
import os
import stat
from collections.abc import Iterator
from contextlib import suppress
from fnmatch import fnmatchcase
from pathlib import Path

_ABSENT = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)


def exists(path: Path) -> bool:
    """Tell whether there is anything at a path, following symbolic links. Raises OSError if that is unknown."""
    return _mode(path) is not None


def is_file(path: Path) -> bool:
    """Tell whether there is a regular file at a path. Raises OSError if that is unknown."""
    return stat.S_ISREG(_mode(path) or 0)


def is_dir(path: Path) -> bool:
    """Tell whether there is a folder at a path. Raises OSError if that is unknown."""
    return stat.S_ISDIR(_mode(path) or 0)


def glob(folder: Path, pattern: str) -> Iterator[Path]:
    """Yield the paths in a folder that match a pattern, in no particular order. Raises OSError.

    `**/` stands for any number of folders, and follows no symbolic links. A folder that this user may not list is
    skipped, because every volume has one in `lost+found`.
    """
    if is_dir(folder):
        yield from _matches(folder, *pattern.split("/"))


def _mode(path: Path) -> int | None:
    try:
        return path.stat().st_mode
    except OSError as error:
        if error.errno not in _ABSENT:
            raise
    except ValueError:  # No file can have this name, which has a null character, for example.
        pass
    return None


def _matches(folder: Path, part: str, *rest: str) -> Iterator[Path]:
    with suppress(PermissionError):
        if part == "**":
            yield from _matches(folder, *rest)
            for entry in _entries(folder):
                if entry.is_dir(follow_symlinks=False):
                    yield from _matches(folder / entry.name, part, *rest)
        else:
            for path in _named(folder, part):
                yield from _matches(path, *rest) if rest else [path]


def _named(folder: Path, pattern: str) -> list[Path]:
    if not any(wildcard in pattern for wildcard in "*?["):
        return [folder / pattern] if exists(folder / pattern) else []
    return [folder / entry.name for entry in _entries(folder) if fnmatchcase(entry.name, pattern)]


def _entries(folder: Path) -> list[os.DirEntry[str]]:
    try:
        with os.scandir(folder) as entries:
            return list(entries)
    except OSError as error:
        if error.errno not in _ABSENT:
            raise
        return []
