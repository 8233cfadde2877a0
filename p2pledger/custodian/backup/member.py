"""Back up and restore a whole member: its node, its vault, its archives and its gateways.

    <folder>/<time>/home/        a verified copy of the home (`node/home/backup.py`), one for each backup
    <folder>/<time>/gateways/    the gateways' folders, each with its store as a file
    <folder>/<time>/verdict.json the backup's format, and what it lacked when it was made (`verdict.py`)
    <folder>/vault/              encrypted vault backups (`vault.py`)
    <folder>/archives/           archived blocks. They never change, so all backups share them
    <folder>/keys/               the vault backups' keys and any key shares (`saved_shares.py`), unless the operator
                                 keeps them elsewhere

The home is copied before the vault, so the vault backup has every record batch that the copied chain knows. An erasure
replaces vault backups and their keys, but no copy of the home. A restore therefore takes the newest vault backup,
whichever copy of the home it uses.
"""

import re
import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from p2pledger.custodian.backup import saved_shares
from p2pledger.custodian.backup.saved_shares import SavedShares
from p2pledger.custodian.backup.vault import Backups, BackupSet
from p2pledger.custodian.backup.verdict import Verdict, require_databases, verdict_of, write_verdict
from p2pledger.custodian.checks.backups import home_problems, load_copy, outdated_keys, vault_problems
from p2pledger.custodian.daemon import own_store
from p2pledger.custodian.two_machines.account_key import current_account
from p2pledger.custodian.two_machines.machines import note_backup_keys
from p2pledger.home.files import make_folder, read_text
from p2pledger.home.founding_files import card_from_json
from p2pledger.home.home import Home
from p2pledger.home.home_lock import exclusive_lock
from p2pledger.home.layout import Layout
from p2pledger.home.paths import exists, glob, is_dir, is_file
from p2pledger.home.store_settings import Location
from p2pledger.node.home.backup import copy_home
from p2pledger.node.home.backup_mark import BackupMark, mark_as_copy
from p2pledger.node.home.last_backup import LastBackup, key_hashes, note_backup
from p2pledger.node.maintenance.resync import Progress
from p2pledger.node.storage.environment import sync
from p2pledger.node.storage.state_store import LmdbStateStore
from p2pledger.primitives.errors import InvalidInput, ProofError, StoreError
from p2pledger.records.judge import state_copy
from p2pledger.records.objects.objects import DirectoryStore
from p2pledger.records.objects.volumes import missing_volume
from p2pledger.records.vault import Vault
from p2pledger.service import register
from p2pledger.service.database.copies import copy_to_file, require_reachable
from p2pledger.service.database.files import SIDE_FILES, copy_file
from p2pledger.service.database.folder import StoreFolder
from p2pledger.service.database.marker import MARKER
from p2pledger.service.database.restores import RevisionFile

_TIME = "%Y-%m-%dT%H%M%SZ"
_NAME = re.compile(r"\d{4}-\d\d-\d\dT\d{6}Z")
_NOT_FROM_GATEWAYS = (
    "exports",
    state_copy.FOLDER,
    "*.db-locks",
    "*.partial",
    register.PATTERN,
    *(f"*.db{suffix}" for suffix in SIDE_FILES),
)
"""Bulk exports hold records, which an erasure could not reach in a backup. The other files are temporary."""
_NODE_FILES = "data/, sign_floor*, shares/, deposits/ and archives/"
_KEEP_OLD_HOME = (
    ". Stop its services and move it aside, but do not delete it: no backup has its newest blocks and votes. After "
    f"the restore, move its {_NODE_FILES} into the new home"
)


def made_ms(backup: Path) -> int:
    """Return when a backup was begun."""
    return int(datetime.strptime(backup.name, _TIME).replace(tzinfo=UTC).timestamp() * 1000)


@dataclass(frozen=True, slots=True)
class BackupFolder:
    """The place where one member keeps its backups."""

    root: Path
    keys: Path
    """Where the keys of the vault backups are."""

    def backups(self) -> list[Path]:
        """Return the finished backups, oldest first."""
        return sorted(path for path in glob(self.root, "*") if _NAME.fullmatch(path.name))

    def chosen(self, name: str | None) -> Path:
        """Return the backup with this name, or the newest. Raises InvalidInput."""
        found = self.backups()
        if not found:
            raise InvalidInput(f"{self.root} has no backup; name the folder that 'member backup --to' was given")
        if name is not None and self.root / name not in found:
            raise InvalidInput(
                f"there is no backup {name!r}; the newest are {', '.join(one.name for one in found[-5:])}"
            )
        return found[-1] if name is None else self.root / name

    def fallbacks(self) -> list[Path]:
        """Return the newest complete backup or, if none is known to be, all that may be."""
        verdicts = {backup: verdict_of(backup) for backup in self.backups()}
        complete = [backup for backup, verdict in verdicts.items() if verdict is not None and not verdict.problems]
        return complete[-1:] or [backup for backup, verdict in verdicts.items() if verdict is None]

    def vault_sets(self) -> list[BackupSet]:
        """Return the vault backups that have both their file and their key here, oldest first."""
        keys = Backups(self.keys).sets() if is_dir(self.keys) else []
        return [one for one in keys if exists(self.root / "vault" / one.path.name)]

    def lacks_newest_key(self) -> bool:
        """Return whether the vault backup that was made with the newest backup is here, but its key is not."""
        verdict = verdict_of(self.chosen(None))
        if verdict is None or not any(glob(self.root / "vault", f"{verdict.vault_set}.*")):
            return False
        return all(one.set_id.hex() != verdict.vault_set for one in self.vault_sets())


@dataclass(frozen=True, slots=True)
class MemberBackup:
    """A backup that was written and verified."""

    folder: Path
    height: int
    batches: int
    missing_lines: int = 0
    problems: tuple[str, ...] = ()
    """Why the backup would not restore a working member."""
    databases: tuple[Location, ...] = ()
    """Where its databases were copied from."""


def back_up(
    home: Home,
    target: BackupFolder,
    gateways: Sequence[StoreFolder],
    now_ms: int,
    pace: Callable[[int], None],
    progress: Progress,
) -> MemberBackup:
    """Add a backup to a folder while the member runs. It appears only when all of its parts are written.

    A backup with problems is kept too, because it is better than none.
    Raises InvalidInput, ConfigError or StoreError.
    """
    _check_target(home, target, [one.root for one in gateways])
    if not home.config.vault.store and (reason := missing_volume(home.layout.vault)):
        raise StoreError(f"{reason}. Until then, 'p2pledger node backup' saves the home without the vault")
    for gateway in gateways:
        require_reachable(gateway.checked().main)
    if home.config.store.url:
        home.require_node()
        note_backup_keys(home)
        current_account(home)  # This saves a key that another machine has rotated, so that the backup has it.
    folder = target.root / datetime.fromtimestamp(now_ms / 1000, UTC).strftime(_TIME)
    make_folder(target.root)
    with exclusive_lock(target.root / "lock", "another backup is being written"), _completed(folder) as partial:
        copy = copy_home(home, partial / "home", pace, progress)
        shares = tuple(map(str, SavedShares(home, target.keys).save()))
        databases = {} if copy.database is None else {f"home/{copy.database.file.name}": copy.database}
        for gateway in gateways:
            place = f"gateways/{gateway.root.name}"
            _copy_gateway(gateway, partial / place, BackupMark(copy.proven.height, now_ms), progress)
            databases |= {f"{place}/{gateway.main.file.name}": gateway.main} if gateway.main.exists() else {}
        if home.archives is not None and is_dir(home.archives):
            _copy_new_archives(home.archives, target.root / "archives")
        progress("copying the vault", 0, 1)
        backups = Backups(home.layout.vault_backups)
        store, names = own_store(home), set[bytes]()
        vault_set = backups.make(store, target.root / "vault", now_ms, names)
        backups.copy_keys_to(target.keys)
        saved = load_copy(copy.folder, home.layout.organisation_keys)
        vault = None if home.organisation_keys is None else Vault(store, home.organisation_keys.box)
        records = list(vault_problems(saved, vault, names))
        problems = (*home_problems(saved, copy.proven), *records)
        servers = {name: str(one.server) for name, one in databases.items() if one.server}
        write_verdict(partial, Verdict(problems, vault_set.set_id.hex(), bool(records), servers=servers, shares=shares))
    for keys in backups.key_folders():
        SavedShares(home, keys).erase_replaced()
    note_backup(home.layout, LastBackup("member", str(folder), key_hashes(folder / "home"), problems, shares=shares))
    height, missing_lines = copy.proven.height, copy.proven.missing_lines
    return MemberBackup(folder, height, len(vault_set.manifests), missing_lines, problems, (*databases.values(),))


def _copy_gateway(gateway: StoreFolder, target: Path, mark: BackupMark, progress: Progress) -> None:
    """Copy a gateway's folder. Its store comes last, because the gateway moves things there from its other files."""
    main = gateway.main
    own = (MARKER, RevisionFile(main).path.name, *gateway.files, *(f"{name}.*" for name in gateway.files))
    _copy_folder(gateway.root, target, (*_NOT_FROM_GATEWAYS, *own), _copy_live_file)
    if main.exists():
        copy_to_file(main, target / main.file.name, progress)
        mark_as_copy(target / main.file.name, mark)
        sync(target)


def keep_newest(home: Home, target: BackupFolder, count: int) -> None:
    """Delete all but the newest `count` backups in a folder, and never the newest complete one. Raises StoreError."""
    with exclusive_lock(target.root / "lock", "another backup is being written"):
        fallbacks, spared = target.fallbacks(), _spared_sets(target)
        for folder in target.backups()[:-count]:
            if folder not in fallbacks:
                shutil.rmtree(folder.rename(folder.with_suffix(".partial")))
        backups = Backups(home.layout.vault_backups)
        for one in [one for one in backups.sets() if one.path.parent == target.root / "vault"][:-count]:
            if all(one.set_id != other.set_id for other in spared):
                backups.drop(one)


def _spared_sets(folder: BackupFolder) -> list[BackupSet]:
    """Return the vault backups that may have records which the newest one lacks, oldest first."""
    verdicts = [verdict for verdict in map(verdict_of, folder.backups()) if verdict is not None]
    if not verdicts or not verdicts[-1].lacks_records:
        return []
    lacking = {verdict.vault_set for verdict in verdicts if verdict.lacks_records}
    return [one for one in folder.vault_sets() if one.set_id.hex() not in lacking]


def restore(source: BackupFolder, name: str | None, root: Path, progress: Progress) -> None:
    """Restore a backup into the new or empty folder `root`, with every part inside it whatever the settings say.

    If none of the vault's backups has its key in `source.keys`, all but the vault is restored. Nothing else is written
    to, so a drill cannot touch the member's real stores or bucket. Raises InvalidInput, ProofError or StoreError, and
    then leaves `root` empty.
    """
    backup, sets = source.chosen(name), source.vault_sets()
    if exists(root) and any(root.iterdir()):
        advice = _KEEP_OLD_HOME if exists(Layout(root).sign_floor) else ""
        raise InvalidInput(f"{root} is not empty; restore into a new folder, so that nothing is overwritten{advice}")
    require_databases(backup)
    with _emptied_on_failure(root):
        progress("copying the home", 0, 1)
        _copy_folder(backup / "home", root)
        if is_dir(backup / "gateways"):
            _copy_folder(backup / "gateways", root / "gateways")
        if not sets:
            return
        progress("restoring the vault", 0, 1)
        _copy_folder(source.keys, root / "vault-backups", (saved_shares.FOLDERS,))
        backups = Backups(root / "vault-backups")
        for one in sets:
            backups.moved(one, source.root / "vault")
        store = DirectoryStore(root / "vault")
        for one in _spared_sets(source):
            with suppress(ProofError):  # The newest one has the verdict, which says what it lacks.
                backups.restore(backups.set_of(one.set_id), store)
        try:
            backups.restore(backups.set_of(sets[-1].set_id), store)
        except ProofError as error:
            rest = "the vault's previous backup" if len(sets) > 1 else "everything but the vault"
            raise ProofError(f"{error}. To restore {rest}, move that file out of its folder") from error


def no_vault_keys(source: BackupFolder) -> str:
    """Say that the vault cannot be restored from a folder."""
    return (
        f"{source.keys} has no key for any backup in {source.root / 'vault'}. If the keys were kept elsewhere, name "
        "their folder with --keys. If an erasure or --keep has destroyed them, use a newer copy of the backup"
    )


def only_older_vault_keys(source: BackupFolder) -> str:
    """Say that only an outdated vault can be restored from a folder."""
    return (
        f"{source.keys} has keys only for older backups of the vault, so the newest records may be missing. If the "
        "newest key was kept elsewhere, name its folder with --keys. If an erasure has destroyed it, use a newer copy "
        "of the backup"
    )


def put_into_service(source: BackupFolder, root: Path, name: str | None = None) -> list[str]:
    """Add the archives to a restored home, and return what its operator must still do by hand. Raises StoreError."""
    home, backup, sets, steps = Home.load(root, {}), source.chosen(name), source.vault_sets(), []
    problems = () if (verdict := verdict_of(backup)) is None else verdict.problems
    saved = SavedShares(load_copy(root), source.keys)
    shares = tuple(map(str, saved.put_back(backup)))
    note_backup(home.layout, LastBackup("member", str(backup), key_hashes(root), problems, shares=shares))
    if verdict is None and not home.founding.application:  # Release 0.3.0 did not mark its copies.
        with closing(LmdbStateStore(root / "data" / "state", home.founding.chain, home.map_size)) as state:
            mark_as_copy(home.layout.office_tables, BackupMark(state.height(), made_ms(backup)))
    if sets:
        Backups(home.layout.vault_backups).copy_keys_to(source.keys)  # An erasure must go on reaching these backups.
    if home.archives is not None and is_dir(source.root / "archives"):
        _copy_new_archives(source.root / "archives", home.archives)
    if problems:
        steps.append(
            f"This backup is incomplete: {'; '.join(problems)}. The node fetches log lines from the other members, and "
            f"'p2pledger node lines import {source.root}' takes them from older backups."
        )
    for problem in saved.problems(backup):
        steps.append(
            f"{problem}. Look for shares/ on the old disk. Failing that, run 'p2pledger chain threshold-key create "
            "--new-key' once the node votes, and have every custodian run 'p2pledger record reseal --all'."
        )
    if newer := list(outdated_keys(root, source.chosen(None) / "home")):
        steps.append(f"A newer backup has other keys than this one: {newer[0]}. Restore the newest one if you can.")
    if home.data != root / "data":
        steps.append(f"Move {root / 'data'} to {home.data}, where the setting node.data expects it.")
    if home.config.vault.store and sets:
        steps.append(
            f"Your records are in {home.config.vault.store}, which was not touched. If it has lost them, run "
            f"'p2pledger vault backup restore {sets[-1].set_id.hex()}'."
        )
        shutil.rmtree(root / "vault")  # An erasure would not look for records here.
    if is_dir(root / "gateways"):
        steps.append(f"Move the folders in {root / 'gateways'} to the gateways' machines.")
    return [*steps, *(_server_step(name, server) for name, server in (verdict.servers if verdict else {}).items())]


def steps_to_vote(root: Path) -> list[str]:
    """Return what the operator must do until the node of a restored home votes again. Raises StoreError."""
    count = saved_shares.validator_count(load_copy(root))
    old_home = (
        f"If the old home's node is intact, move its {_NODE_FILES} here in place of the restored ones, start the "
        "node as usual, and skip the next step."
    )
    accept = "Run 'p2pledger start --accept-resign-risk' once."
    if count == 1:
        return [
            old_home,
            f"{accept} Stop the node, run 'p2pledger node rebuild-journal --abandon-later-blocks', and start it again. "
            "No other validator has the chain, so the consents, restrictions and log lines since the backup are lost.",
        ]
    if count == 2:
        return [
            old_home,
            f"{accept} When the node has caught up, stop it, run 'p2pledger node rebuild-journal', and start it again. "
            "The chain stalls until then.",
        ]
    return [old_home, f"{accept} Never do this at more than f members at a time, or one of three."]


def _server_step(name: str, server: str) -> str:
    option = " --gateway FOLDER" if name.startswith("gateways/") else ""
    return (
        f"{name.removeprefix('home/')} is a copy of {server}, which was not touched. Set store.url as before. If that "
        f"database has survived, run 'p2pledger store join{option}' to keep its newer data. If not, run 'p2pledger "
        f"store move{option}' to put the copy into an empty schema."
    )


def _check_target(home: Home, target: BackupFolder, gateways: Sequence[Path]) -> None:
    for gateway in gateways:
        if not is_file(gateway / "gateway.toml"):
            raise InvalidInput(f"{gateway} is not a gateway's folder: it has no gateway.toml")
    if len({gateway.name for gateway in gateways}) < len(gateways):
        raise InvalidInput("two gateways' folders have the same name; rename one, or back up only one of them")
    for folder in (home.layout.root, *gateways):
        if any(place.resolve().is_relative_to(folder.resolve()) for place in (target.root, target.keys)):
            raise InvalidInput(f"a backup inside {folder} would be lost with it; choose a folder on another disk")
    for backup in target.backups():
        verdict_of(backup)  # This release must not delete what belongs to a backup of a newer format.
    for backup in target.backups()[-1:]:
        file = backup / "home" / "card.json"
        card = card_from_json(read_text(file), str(file)).card
        if (card.organisation, card.node) != (home.card.organisation, home.node):  # The consensus key may be newer.
            raise InvalidInput(f"{target.root} has the backups of another node; give each node its own folder")


@contextmanager
def _completed(folder: Path) -> Iterator[Path]:
    """Yield a temporary folder, which becomes `folder` if the block succeeds."""
    if exists(folder):
        raise InvalidInput(f"{folder} was written less than a second ago; try again")
    if later := [one.name for one in BackupFolder(folder.parent, folder.parent).backups() if one.name > folder.name]:
        raise InvalidInput(
            f"the backup {later[-1]} is dated in the future, so a restore and --keep would prefer it to this one. "
            f"Correct this machine's clock, or give that folder in {folder.parent} its true date"
        )
    for left in glob(folder.parent, "????-??-??T??????Z.partial"):  # from a backup that was killed
        shutil.rmtree(left)
    partial = folder.with_suffix(".partial")
    with _emptied_on_failure(partial):
        yield partial
        partial.rename(folder)
        sync(folder.parent)


@contextmanager
def _emptied_on_failure(folder: Path) -> Iterator[None]:
    make_folder(folder)
    try:
        yield
    except BaseException as error:
        for path in glob(folder, "*"):
            shutil.rmtree(path) if is_dir(path) else path.unlink()
        if isinstance(error, OSError):
            raise StoreError(f"{folder} cannot be written: {error}") from error
        raise


def _copy_folder(
    source: Path, target: Path, ignored: Sequence[str] = (), copy: Callable[[Path, Path], object] = shutil.copy2
) -> None:
    """Copy a folder durably. Its owner may be adding and removing files."""
    make_folder(target)
    for path in source.iterdir():
        if any(path.match(pattern) for pattern in ignored):
            continue
        if is_dir(path):
            _copy_folder(path, target / path.name, ignored, copy)
        elif is_file(path):
            with suppress(FileNotFoundError):
                copy(path, target / path.name)
                sync(target / path.name)
    sync(target)


def _copy_live_file(source: Path, target: Path) -> None:
    (copy_file if source.suffix == ".db" else shutil.copy2)(source, target)


def _copy_new_archives(source: Path, target: Path) -> None:
    make_folder(target)
    try:
        for path in glob(source, "blocks-*.archive"):
            if not exists(target / path.name):
                shutil.copy2(path, target / "copying")
                sync(target / "copying")
                (target / "copying").rename(target / path.name)
        sync(target)
    except OSError as error:
        raise StoreError(f"the archives cannot be copied to {target}: {error}") from error
