"""Check that a restored home could serve: its stores prove, its vault is complete, and records open."""

import random
from dataclasses import dataclass
from pathlib import Path

from p2pledger.custodian.backup_checks import home_problems, load_copy, vault_problems
from p2pledger.custodian.daemon import committed_roots
from p2pledger.node.home.backup import prove_copy
from p2pledger.node.maintenance.resync import Progress
from p2pledger.records.vault import Vault

SAMPLE = 100
"""The number of batches from which a record is decrypted. The restore has already authenticated every byte."""


@dataclass(frozen=True, slots=True)
class DrillResult:
    """What a drill has checked."""

    height: int
    batches: int
    opened: int
    problems: tuple[str, ...] = ()
    """Why the backup would not restore a working member."""


def check_restored(root: Path, organisation_keys: Path | None, progress: Progress) -> DrillResult:
    """Check a home that `member_backup.restore` wrote. Raises ProofError, Rejected, ConfigError or StoreError."""
    proven = prove_copy(root, progress)
    home = load_copy(root, organisation_keys)
    vault, roots = Vault(home.layout.vault, home.office().box), committed_roots(home) or {}
    problems = tuple(home_problems(home, proven))
    if records := tuple(vault_problems(home, vault, set(vault.store.names()))):
        return DrillResult(proven.height, len(roots), 0, (*problems, *records))
    opened, sample = 0, random.SystemRandom().sample(sorted(roots), min(SAMPLE, len(roots)))
    for done, batch in enumerate(sample):
        progress("opening records", done, len(sample))
        manifest = vault.manifest(batch)
        for entry in manifest.entries[:1]:  # A batch has no entries once all of its records are erased.
            vault.open_record(manifest.ref(entry.index), roots[batch])
            opened += 1
    return DrillResult(proven.height, len(roots), opened, problems)
