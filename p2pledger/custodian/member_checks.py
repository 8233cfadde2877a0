"""The checks that `p2pledger doctor` runs on its own member. `client/doctor.py` diagnoses the chain."""

from collections.abc import Awaitable, Callable

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.address_checks import check_addresses
from p2pledger.custodian.checkup import Checkup
from p2pledger.custodian.copy_checks import check_last_backup, check_log_copies
from p2pledger.custodian.record_checks import check_records
from p2pledger.custodian.release_checks import check_release
from p2pledger.custodian.restore_losses import check_restore
from p2pledger.custodian.share_checks import check_shares
from p2pledger.custodian.store_checks import check_store
from p2pledger.node.home.home import Home

MemberCheck = Callable[[Home, LedgerClient | None, int], Awaitable[Checkup]]
"""Checks a home at a time in milliseconds. It gets no client while the chain cannot be asked, and the home may lack the
organisation's keys. A check limits its own waiting, and reports its failures instead of raising them.
"""

CHECKS: tuple[MemberCheck, ...] = (
    check_shares,
    check_store,
    check_records,
    check_restore,
    check_release,
    check_addresses,
    check_log_copies,
    check_last_backup,
)
_NEED_NODE = (check_shares, check_release, check_addresses, check_log_copies, check_last_backup)
"""The checks that are left to the node's home, if this is a further machine's folder."""


async def check_member(home: Home, ledger: LedgerClient | None, now_ms: int) -> list[Checkup]:
    """Run all checks, in the order in which `doctor` shows their results."""
    return [
        await check(home, ledger, now_ms)
        for check in CHECKS
        if not (home.config.vault.own_node and check in _NEED_NODE)
    ]
