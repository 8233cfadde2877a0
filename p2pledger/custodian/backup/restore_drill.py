"""Check that a restored home could serve: its stores prove, its vault is complete, and rows and records open."""

import random
import tempfile
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from p2pledger.custodian.backup import member as member_backup
from p2pledger.custodian.backup.member import BackupFolder
from p2pledger.custodian.backup.saved_shares import SavedShares
from p2pledger.custodian.backup.vault import Backups
from p2pledger.custodian.checks.backups import home_problems, load_copy, outdated_keys, retired_keys, vault_problems
from p2pledger.custodian.daemon import committed_roots
from p2pledger.custodian.service.database import Tables, custodian_of
from p2pledger.home.files import make_folder, read_text
from p2pledger.home.founding_files import card_from_json
from p2pledger.home.home import Home, existing_home
from p2pledger.home.layout import Layout
from p2pledger.home.paths import exists, glob, is_dir, is_file
from p2pledger.home.store_settings import Location
from p2pledger.node.home.backup import prove_copy
from p2pledger.node.maintenance.resync import Progress
from p2pledger.primitives.errors import ConfigError, InvalidInput, StoreError
from p2pledger.records.vault import Vault
from p2pledger.sdk.connector import Connector, ConnectorSession

SAMPLE = 100
"""The number of batches from which a record is decrypted. The restore has already authenticated every byte."""
_GATEWAY_STORES = ("gateway.db", "spool.db")


@dataclass(frozen=True, slots=True)
class DrillResult:
    """What a drill has checked."""

    height: int
    batches: int
    opened: int
    problems: tuple[str, ...] = ()
    """Why the backup would not restore a working member."""
    rows: int = 0
    """How many rows of the databases were read."""


@dataclass(frozen=True, slots=True)
class Drill:
    """A rehearsal of a restore, which starts no node and does not touch the running member."""

    session: ConnectorSession
    organisation_keys: Path | None
    nodes: tuple[str, ...]
    """The nodes to ask whether the backup's keys are current."""
    progress_bar: Callable[[], AbstractContextManager[Progress]]

    def run(self, source: BackupFolder, chosen: str, scratch: Path | None) -> DrillResult:
        """Restore a backup below `scratch`, check it, and delete the copy. The home notes a drill that passes."""
        if not source.vault_sets():
            raise InvalidInput(member_backup.no_vault_keys(source))
        if source.lacks_newest_key():
            self.session.say(f"warning: {member_backup.only_older_vault_keys(source)}.")
        if scratch is not None:
            make_folder(scratch)
        with tempfile.TemporaryDirectory(prefix="drill-", dir=scratch) as root, self.progress_bar() as progress:
            member_backup.restore(source, chosen, Path(root), progress)
            found = check_restored(Path(root), self.organisation_keys, progress)
            problems = (*found.problems, *self._key_problems(Path(root), source, chosen))
        if not problems:
            with suppress(ConfigError, OSError):  # A drill needs no home, and need not be run by its owner.
                if is_dir(own := Layout(existing_home(self.session.home)).vault_backups):
                    Backups(own).note_drilled(source.vault_sets()[-1], source.root / "vault")
        return replace(found, problems=problems)

    def _key_problems(self, root: Path, source: BackupFolder, chosen: str) -> list[str]:
        """Compare the keys of the home that was restored into `root` with today's."""
        copy, file = load_copy(root, self.organisation_keys), Layout(self.session.home).card
        is_here = (
            is_file(file) and card_from_json(read_text(file), str(file)).card.organisation == copy.card.organisation
        )
        problems = list(outdated_keys(root, self.session.home)) if is_here else []
        problems += SavedShares(copy, source.keys).problems(
            source.chosen(chosen), self.session.home if is_here else None
        )
        if self.nodes:
            connection = Connector(self.session, copy.layout.genesis, self.nodes, None, None)
            problems += connection.ask(copy.keys.node, lambda ledger: retired_keys(copy, ledger))
        elif not is_here:
            self.session.say(
                "The backup's keys were not compared with today's. To do so, give the member's --home, or --node."
            )
        return problems


def check_restored(root: Path, organisation_keys: Path | None, progress: Progress) -> DrillResult:
    """Check a home that `member_backup.restore` wrote. Raises ProofError, Rejected, ConfigError or StoreError."""
    proven = prove_copy(root, progress)
    home = load_copy(root, organisation_keys)
    vault, roots = Vault(home.layout.vault, home.office().box), committed_roots(home) or {}
    problems, rows = tuple(home_problems(home, proven)), 0
    try:
        rows = _read_databases(home, progress)
    except StoreError as error:
        problems += (f"a database cannot be read: {error}",)
    if records := tuple(vault_problems(home, vault, set(vault.store.names()))):
        return DrillResult(proven.height, len(roots), 0, (*problems, *records), rows)
    opened, sample = 0, random.SystemRandom().sample(sorted(roots), min(SAMPLE, len(roots)))
    for done, batch in enumerate(sample):
        progress("opening records", done, len(sample))
        manifest = vault.manifest(batch)
        for entry in manifest.entries[:1]:  # A batch has no entries once all of its records are erased.
            vault.open_record(manifest.ref(entry.index), roots[batch])
            opened += 1
    return DrillResult(proven.height, len(roots), opened, problems, rows)


def _read_databases(home: Home, progress: Progress) -> int:
    """Decrypt the custodian's rows, read the gateways', and count all. Only files are opened, never a server."""
    from p2pledger.service.database import admin  # This loads SQLAlchemy.

    office, rows = home.layout.office_tables, 0
    if exists(office):
        rows += admin.decrypt_all(Location(office), Tables(office, custodian_of(home)).keys, progress)
    gateways = (file for name in _GATEWAY_STORES for file in glob(home.layout.root, f"gateways/*/{name}"))
    return rows + sum(admin.contents_of(Location(file)).total for file in gateways)
