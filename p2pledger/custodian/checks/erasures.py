"""`doctor`'s check of erasures: what keeps one from finishing, and the off-site copy that one has made unreadable."""

from collections.abc import Sequence
from contextlib import suppress

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.requests import FAULTS
from p2pledger.custodian.backup.vault import Backups
from p2pledger.custodian.checks.checkup import Checkup
from p2pledger.custodian.erasure.rechecks import RECHECK
from p2pledger.custodian.erasure.steps import ErasureFiles
from p2pledger.custodian.service.database import custodian_of, office_location, open_tables
from p2pledger.health.records.erasure import Erasure
from p2pledger.home.home import Home
from p2pledger.home.paths import exists, is_dir
from p2pledger.primitives.errors import ConfigError, StoreError
from p2pledger.records.objects.store_ids import has_doubtful_certificate, register_of
from p2pledger.records.objects.volumes import marked_volumes

_ANSWER_S = 10.0


async def check_erasures(home: Home, ledger: LedgerClient | None, _now_ms: int) -> Checkup:
    """Fail if this member's part of an erasure is stuck, or a new off-site copy is due."""
    health, unfinished = Checkup(home.card.name), list[Erasure]()
    if home.organisation_keys is None or home.founding.application:
        return health
    if is_dir(home.layout.vault_backups):
        await trio.to_thread.run_sync(_check_off_site_copy, health, home, abandon_on_cancel=True)
    await trio.to_thread.run_sync(_check_removed_stores, health, home, abandon_on_cancel=True)
    # Other checks report a chain or a database that cannot be asked.
    with trio.move_on_after(_ANSWER_S), suppress(*FAULTS):
        unfinished = [] if ledger is None else await ledger.erasures()
    with suppress(ConfigError, StoreError):
        await trio.to_thread.run_sync(_check_obstacles, health, home, unfinished, abandon_on_cancel=True)
    return health


def _check_removed_stores(health: Checkup, home: Home) -> None:
    for folder in marked_volumes(home.layout.root, home.layout.vault_copies):
        if has_doubtful_certificate(register := register_of(folder)):
            health.fail(
                f"it has certified an erasure that did not reach the store which was removed from {folder}",
                f"destroy that store if it was only moved away, and then delete {register}",
            )


def _check_off_site_copy(health: Checkup, home: Home) -> None:
    backups = Backups(home.layout.vault_backups)
    if exists(backups.copy_due):
        # Without keys kept apart, no copy depended on the destroyed ones, and `erase run` has told its operator.
        (health.fail if home.config.vault.auto_erase or backups.has_keys_apart() else health.note)(
            "an erasure has made the vault in all off-site copies of its backups unreadable",
            "copy the backup again, and run 'p2pledger member drill' with that copy. If you drill on another machine, "
            f"or keep no copy, delete {backups.copy_due}",
        )


def _check_obstacles(health: Checkup, home: Home, unfinished: Sequence[Erasure]) -> None:
    if not office_location(home).exists():
        return
    papers, own = ErasureFiles(home.layout.erasures, open_tables(home, custodian_of(home))), home.card.organisation
    if reason := papers.obstacle(RECHECK):
        health.fail(f"erased records may remain: {reason}", "correct that, and run 'p2pledger erase recheck'")
    for one in (one for one in unfinished if own in one.holders):
        name, reason = f"erasure {one.request.erase_id.hex()}", papers.obstacle(one.request.erase_id)
        if own in one.missing and not home.config.vault.auto_erase:
            health.note(f"{name} waits for its operator", "see 'p2pledger erase --help', or set vault.auto_erase")
        elif own in one.missing and reason:
            health.fail(f"{name} cannot be certified: {reason}", "correct that; the vault service keeps trying")
        elif own in one.missing and one.custodian != own:
            remedy = "if none comes, ask it for the file from 'erase run --order-to', and run 'p2pledger erase replica'"
            health.note(f"{name} waits for its custodian's order", remedy)
        elif reason:
            remedy = "if it does not erase by itself, send it the file from 'p2pledger erase run --order-to'"
            health.note(f"{name} waits for a holder of copies: {reason}", remedy)
