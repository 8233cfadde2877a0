"""Sends what the journal holds as soon as the chain moves again, and finds out whether it says what was foreseen."""

from collections.abc import Sequence

import structlog
import trio

from p2pledger.chain.transaction import Transaction
from p2pledger.client.ledger import LedgerClient, Outcome
from p2pledger.custodian.client import CustodianClient
from p2pledger.gateway.access.access_log import proven_log
from p2pledger.gateway.access.decisions import Decisions
from p2pledger.gateway.access.journal import Journal
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.registry import decode_operations
from p2pledger.primitives.errors import Code, P2PLedgerError, Rejected, Unavailable
from p2pledger.primitives.ids import AccountKey
from p2pledger.wallet.consents import decision_of

SEND_AGAIN_S = 1.0
_AT_ONCE = 256
_log = structlog.get_logger()


async def send_always(office: CustodianClient, ledger: LedgerClient, journal: Journal, decisions: Decisions) -> None:
    """For as long as the gateway runs."""
    known = set[AccountKey]()
    while True:
        await trio.sleep(SEND_AGAIN_S)
        if not decisions.is_degraded and not len(journal):
            continue
        try:
            decisions.is_degraded = not await send_once(office, ledger, journal, known, decisions)
        except P2PLedgerError:
            _log.warning("journal_not_sent", waiting=journal.shown, exc_info=True)


async def send_once(
    office: CustodianClient,
    ledger: LedgerClient,
    journal: Journal,
    known: set[AccountKey] | None = None,
    decisions: Decisions | None = None,
) -> bool:
    """Send all that waits; whether the chain has decided all of it. Raises what asking the office raises.

    `known`: whom the chain is known to have; it grows. `decisions` signs denials again whose nonces are gone.
    """
    everything, now_ms = await trio.to_thread.run_sync(journal.waiting), ledger.time.now_ms()
    old = [one for one in everything if one.body.expires_ms < now_ms]  # nobody is entered for these any more
    fresh = [one for one in everything if one.body.expires_ms >= now_ms]
    waiting = old + await _entered(office, fresh, set() if known is None else known)
    is_done = True
    for start in range(0, len(waiting), _AT_ONCE):
        part = waiting[start : start + _AT_ONCE]
        outcomes = await ledger.send_all([transaction.data for transaction in part])
        for transaction, outcome in zip(part, outcomes, strict=True):
            is_stale = isinstance(outcome, Rejected) and outcome.code is Code.E_NONCE
            if is_stale and decisions is not None and await decisions.renumber(transaction):
                journal.settle(transaction, is_allowed=False)
                continue
            is_allowed = await _was_allowed(office, ledger, transaction, outcome)
            if is_allowed is None:
                is_done = is_done and not isinstance(outcome, Unavailable)
                continue
            if not journal.settle(transaction, is_allowed=is_allowed):
                _log.error("journalled_access_denied", contradicted=journal.contradicted)
    return is_done


async def _entered(
    office: CustodianClient, waiting: Sequence[Transaction], known: set[AccountKey]
) -> list[Transaction]:
    """Those of people whom the chain knows. Who has signed in without a quorum is entered before accesses are sent."""
    strangers = set[AccountKey]()
    for sender in {one.body.sender for one in waiting} - known:
        try:
            await office.reader(sender)
        except Rejected as error:
            if error.code is Code.E_UNKNOWN_ACTOR:
                strangers.add(sender)
                continue
        known.add(sender)
    return [one for one in waiting if one.body.sender not in strangers]


async def _was_allowed(
    office: CustodianClient, ledger: LedgerClient, transaction: Transaction, outcome: Outcome
) -> bool | None:
    """What the chain says of an access; None while it says nothing."""
    if isinstance(outcome, Unavailable):
        return None
    if not isinstance(outcome, Rejected):
        if outcome.code != Code.OK:
            return False
        if outcome.executed.events is not None:
            return decision_of(outcome.executed).is_allowed
    # It was executed a while ago, perhaps: then the patient's log has it from the next checkpoint on.
    (operation,) = decode_operations(transaction.envelope.operations)
    assert isinstance(operation, AccessRequest), "the journal holds accesses only"
    log = await proven_log(office, ledger, operation.pid)
    line = next((one for one in (*log.lines, *log.newer) if one.access_id == operation.access_id), None)
    if line is not None:
        return line.decision == Code.OK
    return False if ledger.time.now_ms() > transaction.body.expires_ms else None
