"""Work out how much address space a home's stores can reserve. This does not load LMDB."""

import mmap
import os
from pathlib import Path

from p2pledger.home.paths import exists

_STORES = 4
"""How many stores a node has mapped at once."""


def address_space(folder: Path, least: int) -> int:
    """Return the map size for each store: twice the size of the folder's disk, so that the disk fills up first.

    If the kernel does not grant that much address space, return what it does grant, but at least `least`.
    """
    while not exists(folder):
        folder = folder.parent
    disk = os.statvfs(folder)
    size = 2 * disk.f_blocks * disk.f_frsize
    while size > least:
        try:
            mmap.mmap(-1, _STORES * size, mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS, 0).close()
            return size
        except OSError, OverflowError:
            size //= 2
    return least
