"""Back up a running node's home, so that a lost machine can be replaced without any risk of double signing.

Each store is copied as of one moment. The state is copied first, because the ledger must never be behind it. The
ledger's copy gets a new identity, so the sign floor refuses it until an operator accepts the risk, and even then the
node does not sign at heights where it may already have voted (P20). The finished copy is verified like a stopped node's
stores, by checking and executing it.
"""

import shutil
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from os.path import normpath
from pathlib import Path

from p2pledger.home.config import AUTO_ERASE, OWN_KEYS, VAULT_DEFAULTS
from p2pledger.home.files import make_folder, sync_folder
from p2pledger.home.home import Home
from p2pledger.home.paths import exists, glob, is_dir, is_file
from p2pledger.home.store_settings import Location
from p2pledger.node.application import rules_of
from p2pledger.node.home.backup_mark import BackupMark, mark_as_copy
from p2pledger.node.home.damage import require_sound_stores
from p2pledger.node.home.disk_space import free_bytes
from p2pledger.node.maintenance.resync import Progress, VerifiedState, stopped
from p2pledger.node.storage.environment import copied
from p2pledger.node.storage.ledger import copy_ledger
from p2pledger.primitives.errors import InvalidInput, StoreError
from p2pledger.service.database.copies import copy_to_file, require_reachable
from p2pledger.service.database.service_stores import service_stores

KEPT = (
    *("keys", "deposits", "labels", "emergency", "erasures", "guardian-cards"),
    *("node.crt.der", "card.json", "genesis", "config.toml", "joins", "ended", "inheritance", "staff.csv"),
    *("staff.toml", "unclassified.csv", "label-defaults.toml", VAULT_DEFAULTS, AUTO_ERASE),
    *("medicines.key", "sign_floor", "address-book", "lost-batches", "abandoned-blocks"),
    OWN_KEYS,
)
"""The files that a backup copies besides the stores and the custodian service's database. Key shares are left out
because an old copy would undo a refresh of the threshold key (but see `custodian/backup/saved_shares.py`). Records and
vital signs are left out because an erasure could not reach the backup.
"""


@dataclass
class CopyRateLimiter:
    """A rate limiter that keeps the average at or below `bytes_per_s`."""

    bytes_per_s: int
    now: Callable[[], float] = time.monotonic
    sleep: Callable[[float], None] = time.sleep
    _began: float | None = None
    _bytes: int = 0

    def __call__(self, size: int) -> None:
        """Count `size` copied bytes, and sleep until the rate allows them."""
        began = self._began = self.now() if self._began is None else self._began
        self._bytes += size
        self.sleep(max(0.0, began + self._bytes / self.bytes_per_s - self.now()))


@dataclass(frozen=True, slots=True)
class HomeCopy:
    """A verified backup of a node's home directory."""

    folder: Path
    bytes: int
    proven: VerifiedState
    seconds: float = field(compare=False)
    database: Location | None = None
    """Where the custodian service's database was copied from, or None if the backup has none."""


def copy_home(home: Home, folder: Path, pace: Callable[[int], None], progress: Progress) -> HomeCopy:
    """Copy a home into the new `folder` and verify the copy. The folder appears only if both steps succeed.

    The custodian service's database becomes a file in the copy, also if it is on a server. Raises InvalidInput,
    ConfigError, StoreError, or RootMismatch if this node's state disagrees with its chain.
    """
    home.require_node()
    database = service_stores(home).checked().main
    require_reachable(database)
    return _copy_and_verify(home, database if database.exists() else None, folder, pace, progress)


def copy_node(home: Home, folder: Path, pace: Callable[[int], None], progress: Progress) -> HomeCopy:
    """Do what `copy_home` does, but leave out the custodian service's database."""
    home.require_node()
    return _copy_and_verify(home, None, folder, pace, progress)


def _copy_and_verify(
    home: Home, database: Location | None, folder: Path, pace: Callable[[int], None], progress: Progress
) -> HomeCopy:
    began, began_ms = time.monotonic(), int(time.time() * 1000)
    partial = folder.with_name(f"{folder.name}.partial")
    if exists(folder):
        raise InvalidInput(f"{folder} exists already: name a new folder for each backup")
    if exists(partial) and any(partial.iterdir()) and not is_dir(partial / "data" / "state"):
        raise InvalidInput(f"{partial} is in the way, and is not from an interrupted backup: name another folder")
    shutil.rmtree(partial, ignore_errors=True)
    make_folder(partial)
    try:
        _check_room(home, partial)
        require_sound_stores(home)
        _copy(home, partial, pace)
        if database is not None:  # It comes after the files, so that it has whatever was imported from them meanwhile.
            copy_to_file(database, partial / database.file.name, progress)
        size = sum(path.stat().st_size for path in glob(partial, "**/*") if is_file(path))
        proven = prove_copy(partial, progress)
        if not home.founding.application:
            mark_as_copy(partial / home.layout.office_tables.name, BackupMark(proven.height, began_ms))
        partial.rename(folder)
        sync_folder(folder.parent)
    except OSError as error:
        raise StoreError(f"{folder} cannot be written: {error.strerror or error}") from error
    finally:
        shutil.rmtree(partial, ignore_errors=True)
    return HomeCopy(folder, size, proven, time.monotonic() - began, database)


def prove_copy(folder: Path, progress: Progress) -> VerifiedState:
    """Verify that a node can run from a backup: check every certificate and state value, and execute the
    last blocks.
    """
    home = Home.load(folder, {}, {"node.data": "data"})
    with stopped(home, rules_of(home)) as node:
        return node.prove(progress)


def _check_room(home: Home, folder: Path) -> None:
    needed, free = sum((store / "data.mdb").stat().st_size for store in (home.ledger, home.state)), free_bytes(folder)
    if free < needed:
        raise StoreError(f"{folder} has {free >> 20} MiB free, but the backup may need {needed >> 20} MiB")


def _named_in_settings(home: Home) -> list[Path]:
    """Return the files inside the home that its settings name, relative to the home."""
    config, root = home.config, home.layout.root.absolute()
    named = config.vault.staff, *config.service_files
    paths = (Path(normpath(root / one)) for one in named)
    return [path.relative_to(root) for path in paths if path.is_relative_to(root) and is_file(path)]


def _copy(home: Home, target: Path, pace: Callable[[int], None]) -> None:
    copied(home.state, target / "data" / "state", pace)
    copy_ledger(home.ledger, target / "data" / "ledger", pace)
    if exists(home.releases):
        copied(home.releases, target / "data" / "releases", pace)
    root = home.layout.root
    for file in _named_in_settings(home):
        make_folder((target / file).parent)
        shutil.copy2(root / file, target / file)
    certificates = [path.name for path in glob(root, "*.pem")]
    for name in (*certificates, *KEPT):  # the sign floor comes last, so that it covers everything in the copied stores
        if is_dir(root / name):
            shutil.copytree(root / name, target / name, dirs_exist_ok=True)
        elif exists(root / name):
            shutil.copy2(root / name, target / name)
