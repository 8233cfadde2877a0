"""Many new files that become durable with one sync: each by itself would wait for the disk.

`syncfs` writes everything that a file system has not written yet. Where it does not promise as much as a sync of each
file, or does not say that it failed, each is synced by itself.
"""

import ctypes
import os
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from p2pledger.primitives.errors import StoreError
from p2pledger.storage.files import put_private, sync_folder

_SYNCED_WHOLE = frozenset({"btrfs", "ext2", "ext3", "ext4", "f2fs", "tmpfs", "xfs"})
"""Not those of user space and of networks, which may keep for themselves what they were given. Nor overlay, the root of
a container: it hears nothing of failures in the file system below it."""
_SAYS_FAILURES = (5, 8)
"""From this version of Linux on."""

Write = Callable[[Path, bytes], None]


@contextmanager
def together(folder: Path) -> Iterator[Write]:
    """Write files of mode 0600 below a folder, all of them durable when the block ends; raises StoreError.

    After a loss of power before that, a name may stand for anything: nobody may rely on one yet.
    """
    if not _is_synced_whole(folder):
        written: list[Path] = []

        def write(path: Path, data: bytes) -> None:
            put_private(path, data)
            written.append(path)

        yield write
        for one in sorted({path.parent for path in written}):
            sync_folder(one)
        return
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)  # from now on it hears of failures
    try:
        yield lambda path, data: put_private(path, data, is_synced=False)
        _sync_whole(descriptor, folder)
    finally:
        os.close(descriptor)


def _is_synced_whole(folder: Path) -> bool:
    version = re.match(r"(\d+)\.(\d+)", os.uname().release)
    if os.uname().sysname != "Linux" or version is None or (int(version[1]), int(version[2])) < _SAYS_FAILURES:
        return False
    return _kind_of(folder.resolve()) in _SYNCED_WHOLE


def _kind_of(folder: Path) -> str:
    """The kind of the file system, as `mount` calls it; empty where nobody says."""
    mounted: dict[Path, str] = {}
    try:
        for line in Path("/proc/self/mountinfo").read_text().splitlines():
            at, _, rest = line.partition(" - ")
            point = re.sub(r"\\([0-7]{3})", lambda found: chr(int(found[1], 8)), at.split()[4])
            mounted[Path(point)] = rest.split()[0]  # a later one hides an earlier one
    except (OSError, IndexError):
        return ""
    return next((mounted[one] for one in (folder, *folder.parents) if one in mounted), "")


def _sync_whole(descriptor: int, folder: Path) -> None:
    if ctypes.CDLL(None, use_errno=True).syncfs(descriptor) != 0:
        raise StoreError(f"{folder} cannot be made durable: {os.strerror(ctypes.get_errno())}")
