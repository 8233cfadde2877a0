"""A disk that loses, in a power cut, whatever was not synced.

The files are real, and the code that writes them is unchanged. While a disk is mounted, `os.fsync`, `os.fdatasync` and
`lmdb.open` are replaced for its task, so that it knows what has been made durable:

- A file keeps the contents of its last sync. Each later change survives or not, sector by sector.
- A folder keeps the names of its last sync. Each later creation, renaming or removal survives or not, as a whole.
- LMDB syncs in C, so its commits count as durable, unless the environment was opened with flags that skip a sync.
"""

import errno
import os
import shutil
import stat
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from pathlib import Path
from random import Random
from typing import Any, NamedTuple
from unittest.mock import patch

import lmdb

SECTOR = 512
_SIZE = os.statvfs_result((4096, 4096, 2**21, 2**20, 2**20, 2**20, 2**19, 2**19, 0, 255))
"""Half of 8 GiB is always free. Nodes tell their peers, so the real figure would make each run of a seed differ."""
_LMDB_LOCK = "lock.mdb"
"""LMDB makes this file anew, and nobody else may open it (`storage/environment.py`)."""

_MOUNTED: ContextVar["Disk | None"] = ContextVar("mounted", default=None)
_disks: set["Disk"] = set()
_patches = ExitStack()


class _Saved(NamedTuple):
    """A file or folder as a power cut has left it."""

    mode: int
    content: "bytes | dict[str, _Saved]"


class Disk:
    """One machine's folder. Files and folders are known by their inode numbers."""

    def __init__(self, root: Path, before_write: Callable[[str], None]) -> None:
        """`before_write` is called before each sync and each LMDB write transaction. It may freeze the disk."""
        self.is_frozen = False
        """Whether the program is dead, so that its syncs and LMDB writes fail while its tasks unwind."""
        self._root = root
        self._before_write = before_write
        self._open: dict[int, int] = {}
        """A descriptor for each known inode. It keeps a removed file readable, and its number from being reused."""
        self._files: dict[int, bytes] = {}
        self._earlier: dict[int, bytes] = {}
        """The contents of each file at the sync before its last."""
        self._folders: dict[int, dict[str, int]] = {}
        self._databases: dict[int, bool] = {}
        """For each LMDB file, whether its commits are synced."""
        self._left: _Saved | None = None

    @contextmanager
    def mounted(self) -> Iterator[None]:
        """Watch what this task, and the tasks that it starts, write. Everything in the folder is durable so far."""
        if not _disks:
            _patches.enter_context(patch.object(lmdb, "open", _watching_open(lmdb.open)))
            _patches.enter_context(patch.object(os, "statvfs", _watching_size(os.statvfs)))
            for name in ("fsync", "fdatasync"):
                _patches.enter_context(patch.object(os, name, _watching_sync(os.fsync), create=True))
        _disks.add(self)
        token = _MOUNTED.set(self)
        try:
            self.sync_everything()
            yield
        finally:
            self._forget()
            _MOUNTED.reset(token)
            _disks.remove(self)
            if not _disks:
                _patches.close()

    def sync_everything(self) -> None:
        """Make the whole folder durable as it is."""
        self._forget()
        for inode in self._walk(self._hold(self._root)):
            self._keep(inode)

    # What the program does

    def admit(self, what: str) -> None:
        """Let a write begin, or raise OSError if the program is dead."""
        if not self.is_frozen:
            self._before_write(what)
        if self.is_frozen:
            raise OSError(errno.EIO, "the program was killed")

    def sync(self, descriptor: int) -> None:
        """Make a file's contents, or a folder's names, durable."""
        self.admit("during a sync")
        inode = os.fstat(descriptor).st_ino
        if inode in self._open or inode in self._walk(self._hold(self._root)):
            self._keep(inode)

    def opened(self, environment: lmdb.Environment) -> None:
        """Note whether an LMDB environment syncs its commits. Whatever it holds already is durable."""
        flags: dict[str, object] = {**environment.flags()}
        inode = self._hold(Path(environment.path()) / "data.mdb")
        self._databases[inode] = bool(flags["sync"] and flags["metasync"] and not flags["map_async"])
        if not self._databases[inode]:
            self._keep(inode)

    # What happens to the machine

    def cut_power(self, chance: Random) -> int:
        """Decide what survives if the power fails now, and return how many files and folders lose something."""
        cut = _PowerCut(chance.getrandbits(64), chance.choice([0.0, 0.0, 0.5, 0.9]))
        self._left = self._survivor(self._hold(self._root), "", cut)
        return cut.losses

    def power_on(self) -> None:
        """Put the folder into the state in which the last power cut has left it. The program must have ended.

        If it has ended without a power cut, the file system has had time to commit its names, but not its contents.
        """
        self.is_frozen = False
        left, self._left = self._left, None
        if left is not None:
            shutil.rmtree(self._root)
            _restore(self._root, left)
            self.sync_everything()
        else:
            self._folders = {
                inode: self._list(inode) for inode in self._walk(self._hold(self._root)) if self._is_folder(inode)
            }

    def last_written(self, path: Path) -> list[int]:
        """Return the offsets of the sectors of a file that its last sync has changed."""
        inode = path.stat().st_ino if path.exists() else 0
        before, after = self._earlier.get(inode), self._files.get(inode, b"")
        sectors = range(0, len(after), SECTOR) if before else ()
        return [at for at in sectors if before and before[at : at + SECTOR] != after[at : at + SECTOR]]

    def _survivor(self, inode: int, name: str, cut: "_PowerCut") -> _Saved:
        mode = os.fstat(self._open[inode]).st_mode
        if not stat.S_ISDIR(mode):
            now, synced = self._read(inode), self._files.get(inode, b"")
            if inode in self._databases:
                return _Saved(mode, now if self._databases[inode] else synced)
            return _Saved(mode, cut.contents(name, synced, now))
        names = cut.names(self._folders.get(inode, {}), self._list(inode))
        return _Saved(mode, {child: self._survivor(number, child, cut) for child, number in names.items()})

    # Inodes

    def _keep(self, inode: int) -> None:
        if self._is_folder(inode):
            self._folders[inode] = self._list(inode)
            self._release_removed()
        else:
            self._earlier[inode], self._files[inode] = self._files.get(inode, b""), self._read(inode)

    def _hold(self, name: Path | str, folder: int | None = None) -> int:
        inode = os.stat(name, dir_fd=folder).st_ino
        if inode not in self._open:
            self._open[inode] = os.open(name, os.O_RDONLY | os.O_CLOEXEC, dir_fd=folder)
        return inode

    def _list(self, inode: int) -> dict[str, int]:
        folder = self._open[inode]
        names = os.listdir(folder) if os.fstat(folder).st_nlink else []
        return {name: self._hold(name, folder) for name in sorted(names) if name != _LMDB_LOCK}

    def _walk(self, inode: int) -> list[int]:
        children = self._list(inode).values() if self._is_folder(inode) else ()
        return [inode, *(one for child in children for one in self._walk(child))]

    def _is_folder(self, inode: int) -> bool:
        return stat.S_ISDIR(os.fstat(self._open[inode]).st_mode)

    def _read(self, inode: int) -> bytes:
        return os.pread(self._open[inode], os.fstat(self._open[inode]).st_size, 0)

    def _release_removed(self) -> None:
        named = {inode for names in self._folders.values() for inode in names.values()}
        for inode in [one for one, held in self._open.items() if one not in named and not os.fstat(held).st_nlink]:
            self._release(inode)

    def _release(self, inode: int) -> None:
        os.close(self._open.pop(inode))
        for known in (self._files, self._earlier, self._folders, self._databases):
            known.pop(inode, None)

    def _forget(self) -> None:
        for inode in list(self._open):
            self._release(inode)


class _PowerCut:
    """The decisions of one power cut. `kept` is the probability that an unsynced change survives."""

    def __init__(self, seed: int, kept: float) -> None:
        self.losses = 0
        self._seed, self._kept = seed, kept
        self._has_moved: dict[int, bool] = {}

    def _chance(self, name: str) -> Random:
        """Return a stream that does not depend on the random names of temporary files."""
        return Random(f"{self._seed} {'.' if name.startswith('.') else name}")

    def contents(self, name: str, synced: bytes, now: bytes) -> bytes:
        if now == synced:
            return now
        chance = self._chance(name)
        size = len(now if chance.random() < self._kept else synced)
        old, new = synced.ljust(size, b"\0"), now.ljust(size, b"\0")
        sectors = [(new if chance.random() < self._kept else old)[at : at + SECTOR] for at in range(0, size, SECTOR)]
        left = b"".join(sectors)[:size]
        self.losses += left != now
        return left

    def names(self, synced: dict[str, int], now: dict[str, int]) -> dict[str, int]:
        """Return a folder's names. One decision covers all names of an inode, so a renaming is never half done."""
        left = {}
        for name in sorted({*synced, *now}):
            inode = now.get(name) or synced[name]
            is_changed = synced.get(name) != now.get(name)
            if is_changed and inode not in self._has_moved:
                self._has_moved[inode] = self._chance(name).random() < self._kept
            if (survivor := (now if is_changed and self._has_moved[inode] else synced).get(name)) is not None:
                left[name] = survivor
        self.losses += left != now
        return left


def _restore(path: Path, saved: _Saved) -> None:
    if isinstance(saved.content, bytes):
        path.write_bytes(saved.content)
    else:
        path.mkdir()
        for name, child in saved.content.items():
            _restore(path / name, child)
    path.chmod(stat.S_IMODE(saved.mode))


def _watching_sync(real: Callable[[int], None]) -> Callable[[int], None]:
    def sync(descriptor: int) -> None:
        disk = _MOUNTED.get()
        (real if disk is None else disk.sync)(descriptor)

    return sync


def _watching_size(real: Callable[[Any], os.statvfs_result]) -> Callable[[Any], os.statvfs_result]:
    return lambda path: real(path) if _MOUNTED.get() is None else _SIZE


def _watching_open(real: Callable[..., lmdb.Environment]) -> Callable[..., object]:
    def open_environment(*arguments: Any, **options: Any) -> object:
        disk, environment = _MOUNTED.get(), real(*arguments, **options)
        if disk is None:
            return environment
        disk.opened(environment)
        return _WatchedEnvironment(environment, disk)

    return open_environment


class _WatchedEnvironment:
    """An LMDB environment whose program can be killed between any two write transactions."""

    def __init__(self, environment: lmdb.Environment, disk: Disk) -> None:
        self._environment, self._disk = environment, disk

    def __getattr__(self, name: str) -> Any:
        return getattr(self._environment, name)

    def __enter__(self) -> "_WatchedEnvironment":
        return self

    def __exit__(self, *_: object) -> None:
        self._environment.close()

    def begin(self, *arguments: Any, **options: Any) -> Any:
        if options.get("write"):
            self._disk.admit("before a transaction")
        return self._environment.begin(*arguments, **options)
