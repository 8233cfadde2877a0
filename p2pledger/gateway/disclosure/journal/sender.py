"""Send the journalled accesses as soon as the chain moves again, until the patient's log has each of them."""

from collections.abc import Sequence
from dataclasses import dataclass, field

import structlog
import trio

from p2pledger.chain.transaction import Transaction
from p2pledger.client.access_marks import shown_in_outage_ms
from p2pledger.client.ledger import LedgerClient, Outcome
from p2pledger.custodian.client import CustodianClient
from p2pledger.gateway.disclosure.access_log import proven_log
from p2pledger.gateway.disclosure.decisions import Decisions
from p2pledger.gateway.disclosure.journal.late_reports import LateReports, signed_ms
from p2pledger.gateway.disclosure.journal.store import Journal
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.registry import decode_operations
from p2pledger.http.errors import RequestError
from p2pledger.primitives.errors import Code, P2PLedgerError, Rejected, Unavailable
from p2pledger.primitives.ids import AccountKey
from p2pledger.wallet.consents import decision_of

SEND_AGAIN_S = 1.0
_BATCH_SIZE = 256
_RETRY_MS = 600_000
"""How long after it was signed a failed access is signed again. Each failure counts against the reader's quota."""
_NONCE_RETRY_MS = 20_000
"""The shorter delay for an access whose nonce another gateway has used, which counts against no quota."""
_log = structlog.get_logger()


async def send_always(
    custodian: CustodianClient,
    ledger: LedgerClient,
    journal: Journal,
    decisions: Decisions,
    reports: LateReports | None = None,
) -> None:
    """Send what the journal holds, until cancelled."""
    known = set[AccountKey]()
    while True:
        await trio.sleep(SEND_AGAIN_S)
        if not decisions.is_degraded and not len(journal):
            continue
        try:
            decisions.is_degraded = not await send_once(custodian, ledger, journal, known, decisions, reports)
        except (P2PLedgerError, RequestError):
            _log.warning("journal_not_sent", waiting=journal.shown, exc_info=True)


async def send_once(
    custodian: CustodianClient,
    ledger: LedgerClient,
    journal: Journal,
    known: set[AccountKey] | None = None,
    decisions: Decisions | None = None,
    reports: LateReports | None = None,
) -> bool:
    """Send all waiting accesses, and return whether the chain answered. Errors of the custodian service propagate.

    `known` collects the readers who are known to be registered. `decisions` signs denials again whose nonces have been
    used, and `reports` does the same for accesses that the log would otherwise lack.
    """
    everything, now_ms = await trio.to_thread.run_sync(journal.waiting), ledger.time.now_ms()
    everything = await _with_enrolled_patients(
        custodian, everything, set() if decisions is None else decisions.sendable
    )
    old = [one for one in everything if one.body.expires_ms < now_ms]
    is_done = await _send(old, _Settlement(custodian, ledger, journal, reports), decisions)
    if not all(map(journal.has, old)):  # Their replacements go first, or later nonces could be too far ahead.
        return is_done
    fresh = [one for one in everything if one.body.expires_ms >= now_ms]
    fresh = await _with_registered_readers(custodian, fresh, set() if known is None else known)
    return await _send(fresh, _Settlement(custodian, ledger, journal, reports), decisions) and is_done


async def _send(waiting: Sequence[Transaction], settlement: "_Settlement", decisions: Decisions | None) -> bool:
    ledger, journal, is_done = settlement.ledger, settlement.journal, True
    for start in range(0, len(waiting), _BATCH_SIZE):
        part = waiting[start : start + _BATCH_SIZE]
        outcomes = await ledger.send_all([transaction.data for transaction in part])
        settlement.forget_logs()
        for transaction, outcome in zip(part, outcomes, strict=True):
            is_stale = isinstance(outcome, Rejected) and outcome.code is Code.E_NONCE
            if is_stale and decisions is not None and await decisions.renumber(transaction):
                journal.settle(transaction, is_allowed=False)
            elif isinstance(outcome, Unavailable):
                is_done = False
            else:
                try:
                    await settlement.settle(transaction, outcome)
                except Rejected as error:  # One patient or reader must not hold up all the others.
                    _log.warning("journal_not_sent", waiting=journal.shown, code=error.code.name)
    return is_done


async def _with_enrolled_patients(
    custodian: CustodianClient, waiting: Sequence[Transaction], sendable: set[bytes]
) -> list[Transaction]:
    """Leave out the accesses to patients whose enrolment has yet to reach the chain, which would refuse them.

    The custodian service is not asked about those in `sendable`, so they are sent even while it is down.
    """
    sendable.intersection_update(one.id for one in waiting)
    unknown = {one.id: decode_operations(one.envelope.operations)[0] for one in waiting if one.id not in sendable}
    pids = {name: request.pid for name, request in unknown.items() if isinstance(request, AccessRequest)}
    early = await custodian.waiting_patients([*{*pids.values()}])
    return [one for one in waiting if pids.get(one.id) not in early]


async def _with_registered_readers(
    custodian: CustodianClient, waiting: Sequence[Transaction], known: set[AccountKey]
) -> list[Transaction]:
    """Leave out the accesses of readers who signed in during the outage, until they are registered."""
    unregistered = set[AccountKey]()
    for sender in {one.body.sender for one in waiting} - known:
        try:
            await custodian.reader(sender)
        except Rejected as error:
            if error.code is Code.E_UNKNOWN_ACTOR:
                unregistered.add(sender)
                continue
        known.add(sender)
    return [one for one in waiting if one.body.sender not in unregistered]


@dataclass(frozen=True, slots=True)
class _Settlement:
    """Decides what becomes of each journalled access in one round."""

    custodian: CustodianClient
    ledger: LedgerClient
    journal: Journal
    reports: LateReports | None
    _logs: dict[bytes, dict[bytes, bool]] = field(default_factory=dict)
    """For each patient whose log was read since the last submission, whether each access in it was allowed."""

    def forget_logs(self) -> None:
        self._logs.clear()

    async def settle(self, transaction: Transaction, outcome: Outcome) -> None:
        """Remove an access that is logged, replace one that never will be, and leave any other waiting."""
        (operation,) = decode_operations(transaction.envelope.operations)
        assert isinstance(operation, AccessRequest), "the journal holds accesses only"
        is_allowed, is_shown = await self._was_allowed(operation, outcome), self.journal.is_shown(transaction)
        is_report = shown_in_outage_ms(operation.access_id) is not None
        if is_allowed is None and not self._is_lost(transaction, outcome):
            return
        # The chain never confirmed an answer that expired, so the privacy officer reviews it like a denied one.
        is_unconfirmed = is_shown and not is_report and self._has_expired(transaction)
        if is_allowed is None and self.reports is not None and not is_unconfirmed:
            if is_shown or is_report:
                await self.reports.report(transaction, operation, is_shown=is_shown)
            else:
                await self.reports.repeat_denial(transaction, operation)
            self.journal.drop(transaction)
            return
        if not is_allowed and is_shown and not is_report and self.reports is not None:
            # The log says "denied" or nothing. The report is kept as not shown, so that the contradiction counts once.
            await self.reports.report(transaction, operation, is_shown=False)
        if not self.journal.settle(transaction, is_allowed=bool(is_allowed)):
            _log.error("journalled_access_denied", contradicted=self.journal.contradicted)

    async def _was_allowed(self, operation: AccessRequest, outcome: Outcome) -> bool | None:
        """Return the chain's decision, or None if the patient's log does not have the access."""
        if not isinstance(outcome, Rejected | Unavailable) and outcome.code == Code.OK and outcome.executed.events:
            return decision_of(outcome.executed).is_allowed
        if operation.pid not in self._logs:  # It may have been executed earlier, without our hearing of it.
            log = await proven_log(self.custodian, self.ledger, operation.pid)
            self._logs[operation.pid] = {one.access_id: one.decision == Code.OK for one in (*log.lines, *log.newer)}
        return self._logs[operation.pid].get(operation.access_id)

    def _is_lost(self, transaction: Transaction, outcome: Outcome) -> bool:
        """Return whether a transaction that is not in the log should now be replaced."""
        now_ms = self.ledger.time.now_ms()
        has_failed = outcome.code is Code.E_NONCE if isinstance(outcome, Rejected) else _has_failed(outcome)
        retry_ms = _NONCE_RETRY_MS if isinstance(outcome, Rejected) else _RETRY_MS
        return self._has_expired(transaction) or (has_failed and now_ms > signed_ms(transaction) + retry_ms)

    def _has_expired(self, transaction: Transaction) -> bool:
        return self.ledger.time.now_ms() > transaction.body.expires_ms


def _has_failed(outcome: Outcome) -> bool:
    return not isinstance(outcome, Unavailable) and outcome.code != Code.OK
