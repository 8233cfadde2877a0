"""Check that a restored home could serve: its stores prove, its vault is complete, and rows and records open."""

import random
from dataclasses import dataclass
from pathlib import Path

from p2pledger.custodian.backup_checks import home_problems, load_copy, vault_problems
from p2pledger.custodian.daemon import committed_roots
from p2pledger.custodian.service.database import Tables, custodian_of
from p2pledger.node.home.backup import prove_copy
from p2pledger.node.home.home import Home
from p2pledger.node.maintenance.resync import Progress
from p2pledger.primitives.errors import StoreError
from p2pledger.records.vault import Vault
from p2pledger.store.settings import Location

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
    from p2pledger.store import admin  # This loads SQLAlchemy.

    office, rows = home.layout.office_tables, 0
    if office.exists():
        rows += admin.decrypt_all(Location(office), Tables(office, custodian_of(home)).keys, progress)
    gateways = (file for name in _GATEWAY_STORES for file in home.layout.root.glob(f"gateways/*/{name}"))
    return rows + sum(admin.contents_of(Location(file)).total for file in gateways)
