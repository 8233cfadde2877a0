"""Check that a restored home could serve: its stores prove, its vault is complete, and records open."""

import random
from dataclasses import dataclass
from pathlib import Path

from p2pledger.custodian.daemon import committed_roots
from p2pledger.node.home.backup import prove_copy
from p2pledger.node.home.home import Home
from p2pledger.node.maintenance.resync import Progress
from p2pledger.primitives.errors import ProofError
from p2pledger.records.vault import Vault

SAMPLE = 100
"""The number of batches from which a record is decrypted. The restore has already authenticated every byte."""


@dataclass(frozen=True, slots=True)
class DrillResult:
    """What a drill has checked."""

    height: int
    batches: int
    opened: int


def check_restored(root: Path, organisation_keys: Path | None, progress: Progress) -> DrillResult:
    """Check a home that `member_backup.restore` wrote. Raises ProofError, Rejected, ConfigError or StoreError."""
    height = prove_copy(root, progress).height
    home = Home.load(root, {}, {"node.data": "data"}, organisation_keys)
    vault, roots = Vault(home.layout.vault, home.office().box), committed_roots(home) or {}
    missing = [batch for batch in roots if not vault.has_batch(batch)]
    if missing:
        raise ProofError(
            f"the backup lacks {len(missing)} of the {len(roots)} record batches that the chain lists for this member, "
            f"such as {missing[0].hex()}. Run 'p2pledger vault audit' in the home, repair the vault, and back up again"
        )
    opened, sample = 0, random.SystemRandom().sample(sorted(roots), min(SAMPLE, len(roots)))
    for done, batch in enumerate(sample):
        progress("opening records", done, len(sample))
        manifest = vault.manifest(batch)
        for entry in manifest.entries[:1]:  # A batch has no entries once all of its records are erased.
            vault.open_record(manifest.ref(entry.index), roots[batch])
            opened += 1
    return DrillResult(height, len(roots), opened)
