"""Find out whether a doctor could open one of this member's records now (`p2pledger doctor`).

`client/doctor.py` diagnoses the chain. These checks cover what a read needs besides: a member that is not suspended,
its vault service, the stored records and their replicas. They also report missing or old backups.
"""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import partial

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.plurals import counted
from p2pledger.custodian.backup.vault import Backups
from p2pledger.custodian.checks import readers as reader_checks
from p2pledger.custodian.checks.checkup import Checkup
from p2pledger.custodian.daemon import committed_roots, own_store, replicas_of
from p2pledger.custodian.erasure.rechecks import returned_parts
from p2pledger.custodian.service.database import custodian_of, office_location, open_tables
from p2pledger.custodian.writes.replica_backlog import count_uncopied
from p2pledger.health import state_keys
from p2pledger.health.identity.directory import Organisation
from p2pledger.home.home import Home, load_seed
from p2pledger.home.home_lock import holder_of
from p2pledger.home.paths import glob, is_dir
from p2pledger.primitives.codec import decode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import Code, P2PLedgerError, Rejected, UnusableStore
from p2pledger.primitives.limits import STATE_VALUE_BYTES_MAX
from p2pledger.records.vault import Vault

SAMPLE = 8
"""The number of record batches that are tried. `vault audit` is the thorough check."""
BACKUP_DAYS_MAX = 7
_ANSWER_S = 10.0


async def check_records(home: Home, ledger: LedgerClient | None, now_ms: int) -> Checkup:
    """Run the checks for a home. Those that need the chain are left out if `ledger` is None."""
    health = Checkup(home.card.name)
    if home.organisation_keys is None:
        return health
    if ledger is not None:
        await _check_on_chain(health, home, ledger)
    try:
        roots = await trio.to_thread.run_sync(partial(committed_roots, home, SAMPLE), abandon_on_cancel=True) or {}
        if roots or home.config.has_staff_readers:
            await _check_service(health, home)
            if not (home.config.vault.own_node or home.config.backup.to):  # `check_last_backup` knows of schedules.
                _check_backups(health, home, now_ms)
        if roots:
            await _check_vault(health, home, roots)
        elif home.config.vault.store:  # There is no record to open yet, so list the bucket to see that it exists.
            await trio.to_thread.run_sync(lambda: list(own_store(home).batches()), abandon_on_cancel=True)
    except UnusableStore as error:
        health.fail(
            f"its vault cannot be checked: {error}", "repair that store first, then run 'p2pledger doctor' again"
        )
    except (P2PLedgerError, OSError) as error:
        health.fail(f"its vault cannot be checked: {error}", "check the disk, and the settings under [vault]")
    else:
        if roots and ledger is not None:
            await _check_readers(health, home, ledger)
            await _check_erasures(health, home, ledger)
    return health


async def check_replication(home: Home, _ledger: LedgerClient | None, _now_ms: int) -> Checkup:
    """Fail if records were filed while no replica answered, and still have only one copy."""

    def count() -> int:
        return count_uncopied(open_tables(home, custodian_of(home))) if office_location(home).exists() else 0

    health = Checkup(home.card.name)
    if home.organisation_keys is None or not home.config.vault.replicas:
        return health
    if uncopied := await trio.to_thread.run_sync(count, abandon_on_cancel=True):
        health.fail(
            f"its vault has the only copy of {counted(uncopied, 'record batch', 'record batches')}",
            "run 'p2pledger member backup'. The vault service sends the copies when a replica answers; if one does, "
            "look for the job 'replication' in the service's log",
        )
    return health


async def _check_readers(health: Checkup, home: Home, ledger: LedgerClient) -> None:
    """Follow a reader's path. What is out of reach from here is a note; `release_checks` fails if too much is."""
    try:
        published = await reader_checks.own_publication(home, ledger)
        if published is not None and published.node == home.node:
            health.remarks += await reader_checks.unreachable_publication(home, published)
        health.remarks += await reader_checks.unreachable_validators(ledger)
    except P2PLedgerError as error:
        health.note(f"the addresses that readers use were not checked: {error}", "run 'p2pledger doctor' again later")


async def _check_erasures(health: Checkup, home: Home, ledger: LedgerClient) -> None:
    try:
        if back := await returned_parts(ledger, home, Vault(own_store(home), home.office().box)):
            reason = f"erased records have come back into {counted(len(back), 'batch', 'batches')} of its vault"
            health.fail(reason, "run 'p2pledger erase recheck'")
    except P2PLedgerError as error:
        health.note(f"its vault was not compared with the erasures: {error}", "run 'p2pledger doctor' again later")


async def _check_on_chain(health: Checkup, home: Home, ledger: LedgerClient) -> None:
    reason = "the nodes did not answer in time"
    with trio.move_on_after(_ANSWER_S):
        try:
            await _check_standing(health, home, ledger)
            return
        except Rejected as error:
            if error.code is Code.E_ROLE:
                health.fail("the chain does not accept its account key", _NOT_ACCEPTED)
                return
            reason = str(error)
        except P2PLedgerError as error:
            reason = str(error)
    health.note(f"its account was not checked: {reason}", "run 'p2pledger doctor' again later")


_NOT_ACCEPTED = (
    "if the member is new, wait until the others have admitted it. If it was suspended, they can run 'p2pledger member "
    "resume'. If its key was replaced, copy the current account key into this home, or recreate it with 'keys "
    "restore'. If it is lost, they can run 'member rekey'"
)


async def _check_standing(health: Checkup, home: Home, ledger: LedgerClient) -> None:
    data = await ledger.current(state_keys.organisation(home.card.organisation))
    if data is None:
        return
    found = decode(Organisation, data, STATE_VALUE_BYTES_MAX)
    if not found.is_active:
        remedy = "once the cause is cleared, the other members can run 'p2pledger member resume'"
        health.fail("it is suspended, so neither it nor its staff can request or record anything", remedy)
    elif found.account != SigningKey(load_seed(home.layout.account_present)).public:
        health.fail(
            "this home has an outdated account key",
            f"copy the current key to {home.layout.account_now}, or recreate it with 'p2pledger keys restore'. If it "
            "is lost, the other members can run 'member rekey'",
        )


async def _check_service(health: Checkup, home: Home) -> None:
    lock = home.layout.vault_lock
    locks = list(glob(lock.parent, f"{lock.stem}*{lock.suffix}"))
    if lock in locks and holder_of(lock) is not None:
        health.findings += await reader_checks.silent_vault(home)
    if any(holder_of(one) is not None for one in locks):
        return
    listen = home.config.vault_listen
    with trio.move_on_after(_ANSWER_S), suppress(OSError):  # A lock that is held in another container does not show.
        if locks and listen.port:
            await (await trio.open_tcp_stream(listen.host, listen.port)).aclose()
            return
    reason, remedy = "its vault service is not running, so no reader gets a record", "run 'p2pledger vault serve'"
    if locks:
        health.fail(
            reason, f"{remedy}. If the service has moved to another machine, delete {', '.join(map(str, locks))}"
        )
    else:
        health.note("no vault service has run in this home", f"unless it runs on another machine, {remedy}")


def _check_backups(health: Checkup, home: Home, now_ms: int) -> None:
    sets = Backups(home.layout.vault_backups).sets() if is_dir(home.layout.vault_backups) else []
    days = (now_ms - sets[-1].created_ms) // DAY_MS if sets else None
    if days is None or days > BACKUP_DAYS_MAX:
        reason = "its vault has no backup" if days is None else f"its vault's newest backup is {days} days old"
        health.note(reason, "run 'p2pledger member backup --to FOLDER' every day")


async def _check_vault(health: Checkup, home: Home, roots: Mapping[bytes, bytes]) -> None:
    vault = Vault(own_store(home), home.office().box)
    try:
        objects = await trio.to_thread.run_sync(lambda: list(_opened_objects(vault, roots)), abandon_on_cancel=True)
    except Rejected as error:
        remedy = "run 'p2pledger vault audit', then 'vault repair --restore' or 'vault backup restore'"
        health.fail(f"a record that the chain lists cannot be opened: {error.detail}", remedy)
        return
    if objects:
        health.summary["records"] = f"{len(objects)} opened, and found to match the chain"
    with trio.move_on_after(_ANSWER_S) as waited:
        for one in await replicas_of(home, vault).audit(objects, len(objects)):
            if one.failure:
                remedy = "ask that member to check its vault service, and to run 'member publish' if it has moved"
                health.fail(f"its replica at {one.holder} does not answer: {one.failure}", remedy)
            elif one.missing:
                health.fail(f"its replica at {one.holder} has lost records", "run 'p2pledger vault repair'")
    if waited.cancelled_caught:
        health.fail("one of its replicas does not answer in time", "run 'p2pledger vault audit' to see which")


def _opened_objects(vault: Vault, roots: Mapping[bytes, bytes]) -> Iterator[bytes]:
    """Decrypt the first record of each batch, and yield the name of its object. Raises Rejected."""
    for batch, root in roots.items():
        manifest = vault.manifest(batch)
        for entry in manifest.entries[:1]:
            vault.open_record(manifest.ref(entry.index), root)
            yield entry.object
