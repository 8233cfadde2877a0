"""Make many new files durable with a single sync, instead of waiting for the disk once per file.

`syncfs` writes out everything that is pending on a file system. Where it guarantees less than an fsync of each file, or
does not report failures, the files are synced one by one.
"""

import ctypes
import os
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from p2pledger.home.files import put_private, sync_folder
from p2pledger.primitives.errors import StoreError

_SYNCFS_FILE_SYSTEMS = frozenset({"btrfs", "ext2", "ext3", "ext4", "f2fs", "tmpfs", "xfs"})
"""File systems on which `syncfs` can be trusted. FUSE and network file systems may hold data back, and overlay (a
container's root) does not learn of failures in the file system below it.
"""
_SYNCFS_LINUX_MIN = (5, 8)
"""The first Linux version in which `syncfs` reports failures."""

Write = Callable[[Path, bytes], None]


@contextmanager
def together(folder: Path) -> Iterator[Write]:
    """Yield a function that writes files of mode 0600 under `folder`. All are durable when the context exits.

    After a power failure before that, the files may hold anything, so nothing may rely on them yet. Raises StoreError.
    """
    if not _can_use_syncfs(folder):
        written: list[Path] = []

        def write(path: Path, data: bytes) -> None:
            put_private(path, data)
            written.append(path)

        yield write
        for one in sorted({path.parent for path in written}):
            sync_folder(one)
        return
    # Open it first: `syncfs` reports only the failures that occur after the descriptor was opened.
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield lambda path, data: put_private(path, data, is_synced=False)
        _sync_whole(descriptor, folder)
    finally:
        os.close(descriptor)


def _can_use_syncfs(folder: Path) -> bool:
    version = re.match(r"(\d+)\.(\d+)", os.uname().release)
    if os.uname().sysname != "Linux" or version is None or (int(version[1]), int(version[2])) < _SYNCFS_LINUX_MIN:
        return False
    return file_system_of(folder.resolve()) in _SYNCFS_FILE_SYSTEMS


def file_system_of(folder: Path) -> str:
    """Return the type of the folder's file system as `mount` names it, or an empty string if it is unknown."""
    mounted: dict[Path, str] = {}
    try:
        for line in Path("/proc/self/mountinfo").read_text().splitlines():
            at, _, rest = line.partition(" - ")
            point = re.sub(r"\\([0-7]{3})", lambda found: chr(int(found[1], 8)), at.split()[4])
            mounted[Path(point)] = rest.split()[0]  # a later mount hides an earlier one
    except OSError, IndexError:
        return ""
    return next((mounted[one] for one in (folder, *folder.parents) if one in mounted), "")


def _sync_whole(descriptor: int, folder: Path) -> None:
    if ctypes.CDLL(None, use_errno=True).syncfs(descriptor) != 0:
        raise StoreError(f"{folder} cannot be synced to disk: {os.strerror(ctypes.get_errno())}")
