"""`doctor`'s check of the database in which a member's services keep their state."""

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.checkup import Checkup
from p2pledger.node.home.home import Home
from p2pledger.node.home.service_stores import service_stores
from p2pledger.store.checks import StoreReport, examine


async def check_store(home: Home, _ledger: LedgerClient | None, _now_ms: int) -> Checkup:
    """Fail if the database cannot be used, or if its server is set up so that data can be lost or read by others."""
    stores = service_stores(home)
    report = await trio.to_thread.run_sync(examine, stores)
    health = checkup_of(home.card.name, report)
    if report.server is not None:
        health.summary["database"] = f"{report.database}, PostgreSQL {report.server.version}"
    return health


def checkup_of(member: str, report: StoreReport, prefix: str = "") -> Checkup:
    """Return the findings about a home's or a gateway's store in the form that `doctor` shows."""
    health = Checkup(member)
    for one in report.findings:
        (health.fail if one.is_fault else health.note)(prefix + one.reason, one.remedy)
    return health
