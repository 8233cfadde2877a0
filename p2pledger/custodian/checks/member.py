"""The checks that `p2pledger doctor` runs on its own member. `client/doctor.py` diagnoses the chain."""

from collections.abc import Awaitable, Callable, Iterable

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.backup.restore_losses import check_restore
from p2pledger.custodian.checks.addresses import check_addresses
from p2pledger.custodian.checks.checkup import Checkup
from p2pledger.custodian.checks.copies import check_backup_keys, check_last_backup, check_log_copies, check_saved_shares
from p2pledger.custodian.checks.database import check_bucket, check_disk_space, check_file_systems, check_store
from p2pledger.custodian.checks.emergency import check_emergency_openings
from p2pledger.custodian.checks.erasures import check_erasures
from p2pledger.custodian.checks.identities import check_people
from p2pledger.custodian.checks.key_release import check_release
from p2pledger.custodian.checks.key_shares import check_shares
from p2pledger.custodian.checks.labels import check_labels
from p2pledger.custodian.checks.records import check_records, check_replication
from p2pledger.custodian.checks.staff import check_staff_changes, check_staff_list
from p2pledger.custodian.checks.state_copies import check_state_copies
from p2pledger.custodian.checks.vitals import check_vitals
from p2pledger.home.home import Home
from p2pledger.primitives.errors import P2PLedgerError

MemberCheck = Callable[[Home, LedgerClient | None, int], Awaitable[Checkup]]
"""Checks a home at a time in milliseconds. It gets no client while the chain cannot be asked, and the home may lack the
organisation's keys. All checks run at once, and each is cancelled after `CHECK_S_MAX`, so its threads need
`abandon_on_cancel`.
"""

CHECK_S_MAX = 45.0
CHECKS: tuple[MemberCheck, ...] = (
    check_shares,
    check_store,
    check_file_systems,
    check_disk_space,
    check_bucket,
    check_staff_list,
    check_staff_changes,
    check_emergency_openings,
    check_vitals,
    check_erasures,
    check_records,
    check_replication,
    check_labels,
    check_restore,
    check_people,
    check_release,
    check_addresses,
    check_log_copies,
    check_state_copies,
    check_last_backup,
    check_saved_shares,
    check_backup_keys,
)
_NEED_NODE = (check_shares, check_release, check_addresses, check_log_copies, check_last_backup, check_saved_shares)
"""The checks that are left to the node's home, if this is a further machine's folder."""


async def check_member(
    home: Home, ledger: LedgerClient | None, now_ms: int, further: Iterable[tuple[str, MemberCheck]] = ()
) -> list[Checkup]:
    """Run these checks and the `further` ones, and return their results in the order in which `doctor` shows them."""
    own = [check for check in CHECKS if not (home.config.vault.own_node and check in _NEED_NODE)]
    checks = [*((check.__name__.removeprefix("check_"), check) for check in own), *further]
    results = [Checkup(home.card.name) for _ in checks]

    async def run(place: int, name: str, check: MemberCheck) -> None:
        try:
            with trio.fail_after(CHECK_S_MAX):
                results[place] = await check(home, ledger, now_ms)
        except trio.TooSlowError:
            remedy = "look for a disk, a database or a bucket that hangs"
            results[place].fail(f"the check '{name}' got no answer within {CHECK_S_MAX:g} s", remedy)
        except (P2PLedgerError, OSError) as error:
            results[place].fail(f"the check '{name}' cannot be made: {error}", "correct that, and run it again")
        results[place].check = name

    async with trio.open_nursery() as nursery:
        for place, (name, check) in enumerate(checks):
            nursery.start_soon(run, place, name, check)
    return results
