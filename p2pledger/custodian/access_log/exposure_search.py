"""Gather a patient's consents, cards and log, so that `audit/exposures.py` can find the accesses to review."""

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.log_gaps import PartialLog
from p2pledger.client.partial_log import available_log
from p2pledger.client.patients import patient_consents
from p2pledger.custodian.consents.cards import Cards
from p2pledger.custodian.service.database import Tables
from p2pledger.health import protocol_versions as rules
from p2pledger.health.consent.restrictions import Restrict
from p2pledger.records.audit.exposures import Exposure, ExposureSearch


async def search_exposures(
    ledger: LedgerClient, tables: Tables, pid: bytes
) -> tuple[list[Exposure], PartialLog | None]:
    """Return a patient's accesses to review, and her log. That is fetched only if she has ever denied something."""
    upgraded = (one.boundary.height + 1 for one in ledger.epochs.charters.known if rules.have(one.rules, Restrict))
    held, cards = await patient_consents(ledger, pid), Cards(tables, lambda: ledger)
    search = ExposureSearch(held, (), min(upgraded, default=None))
    if not search.is_needed:
        return [], None
    openings = await cards.names(one.pid for one in held.identities)
    log = await available_log(ledger, pid)
    return list(ExposureSearch(held, openings, search.enforced_from).run(log)), log
