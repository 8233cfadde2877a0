"""`doctor`'s checks that people who have left lose their access."""

from contextlib import suppress

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.backup.restore_comparison import is_uncompared, restores_of
from p2pledger.custodian.checks.checkup import Checkup
from p2pledger.custodian.service.database import custodian_of, office_location, open_tables
from p2pledger.custodian.staff.last_usable import LastUsableList
from p2pledger.custodian.staff.list_file import describe_problems, read_staff_file
from p2pledger.custodian.staff.pushed import TOKENS_SUBJECT, has_token
from p2pledger.home.home import Home
from p2pledger.primitives.errors import ConfigError, InvalidInput, StoreError


async def check_staff_list(home: Home, _ledger: LedgerClient | None, _now_ms: int) -> Checkup:
    """Fail if a staff list that has been in use is unusable now, or has parts that are not understood."""
    health = Checkup(home.card.name)
    if home.organisation_keys is not None and home.config.has_staff_readers:
        with suppress(ConfigError, StoreError):  # `check_store` reports these.
            await trio.to_thread.run_sync(_check_list, health, home, abandon_on_cancel=True)
    return health


def _check_list(health: Checkup, home: Home) -> None:
    if not office_location(home).exists() or not LastUsableList().rows(tables := open_tables(home, custodian_of(home))):
        return
    path = home.layout.root / home.config.vault.staff
    remedy = f"correct the export; 'p2pledger gateway check --staff {path}' shows what it grants"
    try:
        if (staff := read_staff_file(path, tables)).problems:
            health.fail(describe_problems(staff), remedy)
    except InvalidInput as error:
        health.fail(f"its staff list removes nobody, and within three days nobody can sign in: {error}", remedy)
        if is_uncompared(tables) or any(not one.is_accepted for one in restores_of(tables)):
            health.fail(
                "the staff list that counts meanwhile may be as old as the backup, and let in people who have left",
                f"put a current list at {path}, by hand if need be. Until then, have your identity provider disable "
                "the people who have left or changed their role since the backup",
            )


async def check_staff_changes(home: Home, _ledger: LedgerClient | None, _now_ms: int) -> Checkup:
    """Fail if a restore may have undone changes from SCIM, because the redo log was lost with the database."""
    health = Checkup(home.card.name)

    def is_lost() -> bool:
        if home.organisation_keys is None or not office_location(home).exists():
            return False
        tables = open_tables(home, custodian_of(home))
        is_restored = is_uncompared(tables) or bool(restores_of(tables))
        return is_restored and has_token(tables) and not tables.redo_log.has_entry(TOKENS_SUBJECT)

    with suppress(ConfigError, StoreError):  # The checks of the store and the bucket report that.
        if await trio.to_thread.run_sync(is_lost, abandon_on_cancel=True):
            health.fail(
                "a restore may have brought back users, roles or a token that its identity provider had withdrawn",
                "run 'p2pledger provisioning token', have the provider push everybody again, and check the people who "
                "have left since the backup",
            )
    return health
