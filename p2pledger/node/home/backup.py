"""A copy of a member's home, made while its node runs: it replaces a lost machine, and never votes against it.

Each store is copied as it was at one moment, the state before the ledger, which may not be behind it. The ledger's copy
gets another identity: wherever it lies, the sign floor beside it refuses it until an operator accepts the risk. Then
the node stays silent as P20 has it. The copy is proven as a stopped node is, by checking and executing it.
"""

import shutil
import sqlite3
import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path

from p2pledger.node.home.disk_space import free_bytes
from p2pledger.node.home.home import Home
from p2pledger.node.maintenance.resync import Progress, Rebuilt, stopped
from p2pledger.primitives.errors import InvalidInput, StoreError
from p2pledger.rules import KNOWN
from p2pledger.storage.environment import copied
from p2pledger.storage.files import make_folder, sync_folder

KEPT = (
    *("keys", "deposits", "labels", "emergency", "erasures", "guardian-cards"),
    *("node.crt.der", "card.json", "genesis", "config.toml", "joins", "ended", "inheritance", "staff.csv"),
    *("medicines.key", "sign_floor"),
)
"""Beside the stores and the office's tables. Not the shares: an old copy would undo a refresh. Nor records and samples:
no erasure would reach them."""


@dataclass
class CopyPace:
    """No more than so many bytes a second on average."""

    bytes_per_s: int
    now: Callable[[], float] = time.monotonic
    sleep: Callable[[float], None] = time.sleep
    _began: float | None = None
    _bytes: int = 0

    def __call__(self, size: int) -> None:
        """So many were copied: wait until they may have been."""
        began = self._began = self.now() if self._began is None else self._began
        self._bytes += size
        self.sleep(max(0.0, began + self._bytes / self.bytes_per_s - self.now()))


@dataclass(frozen=True, slots=True)
class HomeCopy:
    """A copy that was proven."""

    folder: Path
    bytes: int
    proven: Rebuilt
    seconds: float = field(compare=False)


def copy_home(home: Home, folder: Path, pace: Callable[[int], None], progress: Progress) -> HomeCopy:
    """Copy and prove it; `folder` must not exist, and does not unless both succeed.

    Raises InvalidInput, StoreError, UnusableStore, and RootMismatch where this node is not what its chain says.
    """
    began = time.monotonic()
    partial = folder.with_name(f"{folder.name}.partial")
    if folder.exists():
        raise InvalidInput(f"{folder} exists already: name a new folder for each backup")
    shutil.rmtree(partial, ignore_errors=True)
    make_folder(partial)
    try:
        _check_room(home, partial)
        size = _copy(home, partial, pace)
        proven = prove_copy(partial, progress)
        partial.rename(folder)
        sync_folder(folder.parent)
    except OSError as error:
        raise StoreError(f"{folder} cannot be written: {error.strerror or error}") from error
    finally:
        shutil.rmtree(partial, ignore_errors=True)
    return HomeCopy(folder, size, proven, time.monotonic() - began)


def prove_copy(folder: Path, progress: Progress) -> Rebuilt:
    """That a node can go on from this copy, by checking every certificate and value, and executing its last blocks."""
    home = Home.load(folder, {}, {"node.data": "data"})
    with stopped(home, KNOWN) as node:
        return node.prove(progress)


def _check_room(home: Home, folder: Path) -> None:
    needed, free = sum((store / "data.mdb").stat().st_size for store in (home.ledger, home.state)), free_bytes(folder)
    if free < needed:
        raise StoreError(f"{folder} has {free >> 20} MiB free, and a copy may take {needed >> 20}")


def _copy(home: Home, target: Path, pace: Callable[[int], None]) -> int:
    copied(home.state, target / "data" / "state", pace)
    copied(home.ledger, target / "data" / "ledger", pace, "identity")
    if home.releases.exists():
        copied(home.releases, target / "data" / "releases", pace)
    root = home.layout.root
    if home.layout.office_tables.exists():
        place = target / home.layout.office_tables.name
        with closing(sqlite3.connect(home.layout.office_tables)) as source, closing(sqlite3.connect(place)) as copy:
            source.backup(copy)
        place.chmod(0o600)
    for name in KEPT:  # the sign floor last: it must know all that the stores do
        if (root / name).is_dir():
            shutil.copytree(root / name, target / name)
        elif (root / name).exists():
            shutil.copy2(root / name, target / name)
    return sum(path.stat().st_size for path in target.rglob("*") if path.is_file())
