"""`doctor`'s checks of the copies: the validators' copies of the logs, and this member's newest backup."""

from contextlib import suppress
from os import ST_RDONLY, statvfs
from os.path import isdir, isfile, realpath
from pathlib import Path

import trio

from p2pledger.client.doctor import DoctorFinding
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.line_copies import line_status, summary
from p2pledger.client.plurals import counted
from p2pledger.client.requests import FAULTS
from p2pledger.custodian.backup import saved_shares
from p2pledger.custodian.backup.member import BackupFolder
from p2pledger.custodian.backup.vault import Backups
from p2pledger.custodian.checks.backups import lacks_keys
from p2pledger.custodian.checks.checkup import Checkup
from p2pledger.home.home import Home
from p2pledger.home.paths import glob, is_dir
from p2pledger.node.home.last_backup import DEPOSIT_KEYS, LastBackup, key_hashes, keys_lacking, read_last_backup
from p2pledger.primitives.errors import P2PLedgerError

_ANSWER_S = 5.0
_OVERDUE_MS = 2 * 24 * 3600 * 1000


async def check_log_copies(home: Home, ledger: LedgerClient | None, _now_ms: int) -> Checkup:
    """Count the complete copies of the logs. Each node reports its own missing lines with its other problems."""
    health = Checkup(home.card.name)
    if ledger is None:
        return health
    try:
        with trio.fail_after(_ANSWER_S):
            status = await line_status(ledger)
    except FAULTS as error:
        health.note(f"the copies of the logs were not counted: {error}", "run 'p2pledger node lines status'")
        return health
    if status is None or not status.has_line_store or status.own not in status.validators:
        return health
    health.summary["logs"] = summary(status)
    may_hold_all = sum(one.holds_all is not False for one in status.validators)
    if may_hold_all < status.copies_needed:
        reason = f"too few validators hold all lines of the patients' logs: they are {summary(status)}"
        remedy = "keep every disk and every backup until 'p2pledger node lines status' shows more complete copies"
        health.findings.append(DoctorFinding(None, reason, remedy))
    if status.own.lost and not status.own.holds_all and not status.own.missing:
        health.fail(
            "its node has accepted the loss of log lines that another validator still has",
            "get a backup from that member, and run 'p2pledger node lines import --unproven' with it",
        )
    elif status.own.lost:
        health.note(
            f"its node lacks {counted(status.own.lost, 'log line')}, accepted as lost; patients see a marked gap",
            "if a backup or an archive turns up, run 'p2pledger node lines import' with it",
        )
    return health


async def check_last_backup(home: Home, _ledger: LedgerClient | None, now_ms: int) -> Checkup:
    """Fail if the newest backup is overdue or gone, was incomplete, or lacks a key that the home has now."""
    health = Checkup(home.card.name)
    try:
        if home.config.backup.to:
            _check_schedule(health, home, now_ms)
            for path, is_gone in (await trio.to_thread.run_sync(_missing_files, home, abandon_on_cancel=True)).items():
                remedy = "mount that folder again. If the file is lost, run 'p2pledger member backup'"
                if is_gone:
                    health.fail(f"its newest backup cannot be restored, because {path} is gone", remedy)
                else:
                    health.note(f"its newest backup needs {path}, which cannot be found from here", remedy)
        last = read_last_backup(home.layout) or _unrecorded_backup(home)
        lacking = [] if last is None else keys_lacking(last.keys, home.layout.root)
    except (P2PLedgerError, OSError) as error:
        health.fail(f"its newest backup cannot be checked: {error}", "run 'p2pledger member backup' again")
        return health
    if last is None:
        return health
    remedy = f"run 'p2pledger {last.command} backup' again, and renew any off-site copy"
    needed = [name for name in lacking if not name.startswith(DEPOSIT_KEYS)]
    if problems := [*last.problems, *([lacks_keys(needed)] if needed else [])]:
        health.fail(f"its newest backup, {last.folder}, would not restore it fully: {'; '.join(problems)}", remedy)
    elif lacking:
        health.note(f"its newest backup lacks a newer deposit key: {', '.join(lacking)}", remedy)
    return health


async def check_saved_shares(home: Home, _ledger: LedgerClient | None, _now_ms: int) -> Checkup:
    """Fail if the threshold key would not survive a restore from the newest backup."""
    health, last = Checkup(home.card.name), read_last_backup(home.layout)
    if last is None:
        return health
    needed = await trio.to_thread.run_sync(saved_shares.irreplaceable_shares, home, abandon_on_cancel=True)
    if any(str(name) not in last.shares for name in needed):
        health.fail(
            f"its newest backup, {last.folder}, lacks its current share of the threshold key. With fewer than four "
            "validators, the key would be lost with this machine",
            "run 'p2pledger member backup', which saves the share with the backups' keys",
        )
    if needed and await trio.to_thread.run_sync(saved_shares.validator_count, home, abandon_on_cancel=True) == 1:
        health.note(
            "it is the only validator, so a restore would lose the consents, restrictions and logs since its backup",
            "admit a second member before you store real records",
        )
    return health


async def check_backup_keys(home: Home, _ledger: LedgerClient | None, _now_ms: int) -> Checkup:
    """Fail if the keys of the vault's backups are inside the backup folder, so that no copy of that folder is right."""
    health = Checkup(home.card.name)
    if is_dir(home.layout.vault_backups):
        backups = Backups(home.layout.vault_backups)
        for folder in await trio.to_thread.run_sync(_misplaced_keys, backups, abandon_on_cancel=True):
            health.fail(
                f"its backups have their keys beside them, in {folder}. No erasure or refresh reaches a tape with "
                "those keys, and a tape without them has no readable vault and no key share",
                "name a folder at another site in backup.keys or with --keys, and make a backup. Then delete "
                f"{folder}, and its line in {backups.key_folder_list}",
            )
    return health


def _misplaced_keys(backups: Backups) -> list[Path]:
    """Return the folders of keys that are inside a backup folder, and open records or hold a key share."""
    with_shares = (one for one in backups.keys_beside_backups() if any(glob(one, f"{saved_shares.FOLDERS}/*")))
    return list(dict.fromkeys([*backups.keys_beside_records(), *with_shares]))


def _check_schedule(health: Checkup, home: Home, now_ms: int) -> None:
    """Every backup of a member has one of its vault, even if that is empty. Before the first, the home's age counts."""
    sets = Backups(home.layout.vault_backups).sets() if is_dir(home.layout.vault_backups) else []
    if now_ms - (sets[-1].created_ms if sets else home.layout.card.stat().st_mtime * 1000) > _OVERDUE_MS:
        remedy = "run 'p2pledger member backup', and read the log of p2pledger-backup"
        health.fail("the nightly backup has not been made for more than two days", remedy)
    elif not sets:
        health.note("its first backup has not been made yet", "run 'p2pledger member backup', or wait a night")


def _missing_files(home: Home) -> dict[Path, bool]:
    """Return what the newest nightly backup lacks of its vault's file and key, each with whether it is surely gone."""
    if not is_dir(home.layout.vault_backups):
        return {}
    backups, settings = Backups(home.layout.vault_backups), home.config.backup
    root = Path(realpath(home.layout.root / settings.to))
    nightly = [one for one in backups.sets() if one.path.parent == root / "vault"]
    if not nightly:  # The folder is new, or has another name here.
        return {one.path: False for one in backups.sets()[-1:] if not isfile(one.path)}
    newest, folders = nightly[-1], backups.key_folders()
    missing = {} if isfile(newest.path) else {newest.path: _is_gone(newest.path, root)}
    if not any(isfile(folder / newest.set_id.hex()) for folder in folders):  # A folder of earlier backups lacks it.
        named = Path(realpath(home.layout.root / settings.keys)) if settings.keys else root / "keys"
        for folder in [named] if named in folders else folders:
            missing[folder / newest.set_id.hex()] = _is_gone(folder / newest.set_id.hex(), folder)
    return missing


def _is_gone(file: Path, folder: Path) -> bool:
    """Tell a file that has left a backup's folder, or whose volume has, from one that this process cannot see."""
    try:
        file.stat()
    except FileNotFoundError:
        # A container without the backup's volumes lacks these folders, or has them empty in its read-only image.
        places = [folder] if folder.parent.parent == Path("/") else [folder, folder.parent]
        with suppress(OSError):
            for place in filter(isdir, places):
                return any(place.iterdir()) or not statvfs(place).f_flag & ST_RDONLY
    except OSError:
        pass
    return False


def _unrecorded_backup(home: Home) -> LastBackup | None:
    """Find a backup by release 0.3.0, which left no record, beside the newest backup of the vault."""
    sets = Backups(home.layout.vault_backups).sets() if is_dir(home.layout.vault_backups) else []
    for root in dict.fromkeys(one.path.parent.parent for one in reversed(sets)):
        for backup in BackupFolder(root, root / "keys").backups()[-1:]:
            return LastBackup("member", str(backup), key_hashes(backup / "home"))
    return None
