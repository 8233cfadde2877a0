"""`doctor`'s check that the openings of emergency summaries have reached the patients' logs."""

from contextlib import suppress

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.plurals import counted
from p2pledger.custodian.checks.checkup import Checkup
from p2pledger.custodian.service.database import custodian_of, office_location, open_tables
from p2pledger.custodian.two_machines.upkeep import emergency_store
from p2pledger.home.home import Home
from p2pledger.primitives.errors import ConfigError, StoreError


async def check_emergency_openings(home: Home, _ledger: LedgerClient | None, now_ms: int) -> Checkup:
    """Fail while an opening is overdue on the chain."""
    health = Checkup(home.card.name)

    def count_overdue() -> int:
        if home.organisation_keys is None or not office_location(home).exists():
            return 0
        return len(emergency_store(home, open_tables(home, custodian_of(home)), lambda _: False).overdue(now_ms))

    with suppress(ConfigError, StoreError):  # `check_store` reports these.
        if count := await trio.to_thread.run_sync(count_overdue, abandon_on_cancel=True):
            health.fail(
                f"after more than a day, the patients' logs still lack {counted(count, 'opening')} of a summary",
                "run 'p2pledger access emergency anchor' as soon as the chain has a quorum",
            )
    return health
