"""`doctor`'s check of the copies of the state by which a member's services decide."""

from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.requests import FAULTS
from p2pledger.custodian.checks.checkup import Checkup
from p2pledger.custodian.node_client import home_copy_keys
from p2pledger.custodian.two_machines.account_key import key_in_folder
from p2pledger.home.home import Home
from p2pledger.home.paths import exists, glob, is_dir
from p2pledger.primitives.errors import StoreError
from p2pledger.records.judge.copy_file import CopyFile
from p2pledger.records.judge.sampling import differing_rows
from p2pledger.records.judge.state_copy import FOLDER, LOCK
from p2pledger.service.database.file_locks import FileLocks, lock_folder
from p2pledger.service.database.keys import StoreKeys

_FOLLOWED_MS = 120_000
"""A running service notes its progress twice a minute."""
_COMPARE_S = 10.0


async def check_state_copies(home: Home, ledger: LedgerClient | None, now_ms: int) -> Checkup:
    """Check the copies in a home directory."""
    health = Checkup(home.card.name)
    if home.organisation_keys is not None and is_dir(home.layout.root / FOLDER):
        await CopyCheck(health, home, ledger, now_ms).folder(home.layout.root, home_copy_keys(home))
    return health


@dataclass(frozen=True, slots=True)
class CopyCheck:
    """Adds what is wrong with copies to a checkup."""

    health: Checkup
    home: Home
    ledger: LedgerClient | None
    now_ms: int

    async def folder(self, root: Path, keys: StoreKeys) -> None:
        """Check the copy of each process that uses a home directory or a gateway's folder."""
        async with trio.open_nursery() as nursery:
            for locks in sorted(glob(root / FOLDER, lock_folder(Path("*.db")).name)):  # A copy that fails is deleted.
                nursery.start_soon(self._copy, locks.with_suffix(".db"), keys)

    async def _copy(self, path: Path, keys: StoreKeys) -> None:
        try:
            if not FileLocks(path).is_held(LOCK):  # A stopped service's copy is checked by its node at the next start.
                return
            if not exists(path):
                self.health.fail(
                    f"{path} is missing, so its service stops reading when the nodes fail",
                    "if it is not back within a minute, look for state_copy_failed in the service's log",
                )
                return
            with closing(CopyFile(path, keys, "ro")) as file:
                progress = file.progress
            if not progress.is_complete:
                self.health.note(
                    f"{path} is not a full copy of the state, so its service stops reading when the nodes fail",
                    "if it is still not full after ten minutes, upgrade your node and vault service, and check that "
                    "the service has your own node's address",
                )
            elif progress.is_cut_off or self.now_ms - progress.confirmed_ms > _FOLLOWED_MS:
                self.health.fail(
                    f"no node feeds {path}, and its service stops using it after 24 hours",
                    "check that the service reaches your node, or f + 1 other nodes",
                )
            else:
                await self._compare(path, keys)
        except StoreError as error:
            self.health.fail(str(error), "delete the file; its service fills a new one")

    async def _compare(self, path: Path, keys: StoreKeys) -> None:
        if self.ledger is None or self.home.organisation_keys is None:
            return
        try:
            with trio.fail_after(_COMPARE_S):
                wrong, count = await differing_rows(path, keys, self.ledger.as_account(key_in_folder(self.home)))
        except FAULTS as error:
            self.health.note(f"{path} was not compared with the chain: {str(error) or 'no proof in time'}", "try again")
            return
        if wrong:
            self.health.fail(
                f"{len(wrong)} of {count} sampled rows in {path} differ from the proven state",
                "delete the file, which its service fills again. If it still differs, run 'p2pledger verify'",
            )
        else:
            self.health.summary[f"state copy {path.stem}"] = (
                f"{path.stat().st_size / 2**20:.1f} MiB, {count} rows proven"
            )
