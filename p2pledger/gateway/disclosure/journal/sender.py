"""Send the journalled accesses as soon as the chain moves again, until the patient's log has each of them."""

import math
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass, field
from itertools import groupby

import structlog

from p2pledger.chain.transaction import Transaction
from p2pledger.client.access_marks import shown_in_outage_ms
from p2pledger.client.ledger import LedgerClient, Outcome
from p2pledger.client.nonces import LANES
from p2pledger.client.requests import FAULTS
from p2pledger.custodian.client import CustodianClient
from p2pledger.gateway.disclosure.access_log import log_with_gaps
from p2pledger.gateway.disclosure.decisions import Decisions
from p2pledger.gateway.disclosure.journal.late_reports import LateReports, report_id
from p2pledger.gateway.disclosure.journal.signed_access import NO_NONCE, operation_of, signed_ms
from p2pledger.gateway.disclosure.journal.store import Backlog, Journal, JournalEntry
from p2pledger.gateway.disclosure.nonces import NONCE_SPAN
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.primitives.errors import Code, P2PLedgerError, PeerFault, ProofError, Rejected, Unavailable
from p2pledger.primitives.ids import AccountKey
from p2pledger.service.http.errors import RequestError
from p2pledger.wallet.consents import decision_of

SEND_AGAIN_S = 1.0
_TURN_S = 0.25
"""How long an urgent round waits for another process's turn before it starts again."""
_BATCH_SIZE = 256
_REPLACEMENTS_MAX = NONCE_SPAN // LANES // 2
"""How many of a reader's accesses are signed again before they are sent. The reader's own requests take nonces in
between, and would move the window past replacements that waited for the next round.
"""
_SERVICE_ERRORS = (Unavailable, PeerFault, ProofError, RequestError)
_ERRORS_MAX = 4
"""After this many patients' errors, the rest wait for the next round: a service may be down, and each takes time."""
_RETRY_MS = 600_000
"""How long after it was signed a failed access is signed again. Each failure counts against the reader's quota."""
_NONCE_RETRY_MS = 20_000
"""The shorter delay for an access whose nonce another gateway has used, which counts against no quota."""
_log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class SenderMemory:
    """What a round of the sender keeps for the next one."""

    registered: set[AccountKey] = field(default_factory=set)
    """The readers with waiting accesses who are known to be registered."""
    failed: dict[bytes, None] = field(default_factory=dict)
    """The patients whose accesses could not be settled, with the latest failure last."""

    def keep_only(self, waiting: Sequence[JournalEntry]) -> None:
        """Forget whoever has no waiting access. A reader's role may change before the next outage."""
        self.registered.intersection_update(one.transaction.body.sender for one in waiting)
        if self.failed:
            for pid in self.failed.keys() - {operation_of(one.transaction).pid for one in waiting}:
                del self.failed[pid]


async def send_always(
    custodian: CustodianClient,
    ledger: LedgerClient,
    journal: Journal,
    decisions: Decisions,
    reports: LateReports | None = None,
) -> None:
    """Send what the journal holds, whenever no other process is doing so, until cancelled."""
    memory = SenderMemory()
    while True:
        try:
            async with decisions.next_round(SEND_AGAIN_S) as is_urgent:
                timeouts = decisions.timeouts
                await journal.drain_spool()
                if await journal.has_any():
                    async with journal.turn(_TURN_S if is_urgent else 0):
                        await send_once(custodian, ledger, journal, memory, decisions, reports)
                else:  # Another gateway may have sent our accesses while we are still cut off.
                    memory.keep_only([])
                    await _update_degraded(ledger, decisions, timeouts, is_answered=None)
        except (P2PLedgerError, RequestError) as error:
            _log.warning("journal_not_sent", waiting=await journal.shown_if_known(), exc_info=error)


async def send_once(
    custodian: CustodianClient,
    ledger: LedgerClient,
    journal: Journal,
    memory: SenderMemory | None = None,
    decisions: Decisions | None = None,
    reports: LateReports | None = None,
) -> bool:
    """Send all waiting accesses, and return False if the chain left one undecided. Other errors propagate.

    `decisions` learns whether the chain answers, and signs denials again whose nonces have been used. `reports` does
    the same for accesses that the log would otherwise lack.
    """
    timeouts = 0 if decisions is None else decisions.timeouts
    backlog, memory = await journal.backlog(), memory or SenderMemory()
    memory.keep_only(backlog.entries)
    settlement = _Settlement(custodian, ledger, backlog, memory, decisions, reports)
    try:
        await _send_sendable(settlement)
    finally:  # One patient's or reader's error must not keep all readers from the chain.
        if decisions is not None:
            await _update_degraded(ledger, decisions, timeouts, is_answered=settlement.is_answered)
    return settlement.is_answered is not False


async def _update_degraded(
    ledger: LedgerClient, decisions: Decisions, timeouts: int, *, is_answered: bool | None
) -> None:
    """Say whether readers should ask the chain, after a round that began at this count of `decisions.timeouts`.

    `is_answered` is None if the round has submitted nothing. If a node replies at all, the next reader then finds out.
    """
    if is_answered is None and decisions.is_degraded:
        with suppress(*FAULTS):
            await ledger.status()
            is_answered = True
    was_degraded = decisions.is_degraded
    if is_answered is False:
        decisions.is_degraded = True
    elif is_answered and decisions.timeouts == timeouts:  # A reader's timeout is newer than what this round knows.
        decisions.is_degraded = False
    decisions.has_just_recovered = was_degraded and not decisions.is_degraded


async def _send_sendable(settlement: "_Settlement") -> None:
    """Send the accesses for which the chain has both the patient and the reader."""
    custodian, entries, reports = settlement.custodian, settlement.backlog.entries, settlement.reports
    now_ms = settlement.ledger.time.now_ms()
    try:
        with settlement.asking_custodian():
            waiting = await _with_enrolled_patients(custodian, entries)
            waiting = waiting if reports is None else await _with_listed_roles(reports, waiting)
            expired, fresh = _by_expiry(waiting, now_ms)
            fresh = await _with_registered_readers(custodian, fresh, settlement.memory.registered)
    except (*_SERVICE_ERRORS, Rejected):  # It must hold up only the readers that the service is asked about.
        unchecked, decisions = _unchecked_readers(entries), settlement.decisions
        probes = () if decisions is None else decisions.probes  # They show whether the chain is back.
        others = [x for x in entries if x.transaction.body.sender not in unchecked or x.transaction.data in probes]
        await settlement.send_in_order(*_by_expiry(others, now_ms))
        raise
    await settlement.send_in_order(expired, fresh)


def _by_expiry(waiting: Sequence[JournalEntry], now_ms: int) -> tuple[list[JournalEntry], list[JournalEntry]]:
    """Return the accesses that have expired, and the others."""
    expired = [one for one in waiting if one.transaction.body.expires_ms < now_ms]
    return expired, [one for one in waiting if one.transaction.body.expires_ms >= now_ms]


def _unchecked_readers(waiting: Sequence[JournalEntry]) -> set[AccountKey]:
    return {one.transaction.body.sender for one in waiting if not one.is_sendable}


async def _with_enrolled_patients(custodian: CustodianClient, waiting: Sequence[JournalEntry]) -> list[JournalEntry]:
    """Leave out the accesses to patients whose enrolment has yet to reach the chain, which would refuse them."""
    pids = {one.transaction.id: operation_of(one.transaction).pid for one in waiting if not one.is_sendable}
    early = await custodian.waiting_patients([*{*pids.values()}])
    return [one for one in waiting if pids.get(one.transaction.id) not in early]


async def _with_registered_readers(
    custodian: CustodianClient, waiting: Sequence[JournalEntry], known: set[AccountKey]
) -> list[JournalEntry]:
    """Leave out a reader's accesses since their deferred sign-in, until the chain has the role that it gave them."""
    unregistered = set[AccountKey]()
    for sender in _unchecked_readers(waiting) - known:
        try:
            await custodian.reader(sender)
        except Rejected as error:
            if error.code is Code.E_UNKNOWN_ACTOR:
                unregistered.add(sender)
                continue
        known.add(sender)
    return _without_later(waiting, unregistered)


async def _with_listed_roles(reports: LateReports, waiting: Sequence[JournalEntry]) -> list[JournalEntry]:
    """Leave out the accesses that were allowed by an entry in the staff list which the chain still lacks."""
    readers = {one.transaction.body.sender: one.reader for one in waiting if one.reader and not one.is_sendable}
    return _without_later(waiting, {key for key, reader in readers.items() if await reports.is_waiting(reader)})


def _without_later(waiting: Sequence[JournalEntry], unregistered: set[AccountKey]) -> list[JournalEntry]:
    """Leave out these readers' accesses, from the first one on that was journalled ahead of the chain."""
    held_from = dict[AccountKey, int]()
    for body in (one.transaction.body for one in waiting if not one.is_sendable):
        if body.sender in unregistered:
            held_from[body.sender] = min(body.nonce, held_from.get(body.sender, body.nonce))
    return [one for one in waiting if one.transaction.body.nonce < held_from.get(one.transaction.body.sender, math.inf)]


def _batches(waiting: Sequence[JournalEntry]) -> Iterator[list[JournalEntry]]:
    """Split accesses, sorted by sender and nonce, into batches that a node admits one after the other."""
    waves = defaultdict[int, list[JournalEntry]](list)
    for _, entries in groupby(waiting, lambda one: one.transaction.body.sender):
        wave, limit = 0, 0
        for entry in entries:
            if (nonce := entry.transaction.body.nonce) >= limit:
                wave, limit = wave + 1, nonce + NONCE_SPAN
            waves[wave].append(entry)
    for some in waves.values():
        yield from (some[start : start + _BATCH_SIZE] for start in range(0, len(some), _BATCH_SIZE))


def _fills_a_batch(replacements: Sequence[JournalEntry]) -> bool:
    senders = Counter(one.transaction.body.sender for one in replacements)
    return len(replacements) >= _BATCH_SIZE or max(senders.values()) >= _REPLACEMENTS_MAX


@dataclass(slots=True)
class _Settlement:
    """Sends one round of journalled accesses, and decides what becomes of each."""

    custodian: CustodianClient
    ledger: LedgerClient
    backlog: Backlog
    memory: SenderMemory
    decisions: Decisions | None
    reports: LateReports | None
    is_answered: bool | None = None
    """Whether a node has answered for every submitted access, or None before the first submission."""
    _logs: dict[bytes, dict[bytes, bool]] = field(default_factory=dict)
    """For each patient whose log was read since the last submission, whether each access in it was allowed."""
    _replacements: list[JournalEntry] = field(default_factory=list)
    """The accesses that were signed again since the last submission."""
    _errors: dict[bytes, Exception] = field(default_factory=dict)
    """The patients whose accesses must wait for the next round, each with the reason."""

    def asking_custodian(self) -> AbstractContextManager[None]:
        """Limit the wait for the custodian service while readers are kept from the chain."""
        return nullcontext() if self.decisions is None else self.decisions.briefly_in_outage()

    async def send_in_order(self, expired: Sequence[JournalEntry], fresh: Sequence[JournalEntry]) -> None:
        """Settle the expired accesses and then send the fresh ones. Afterwards, raise the first patient's error."""
        await self.send(expired)
        if not self.backlog.has_shrunk:  # Otherwise replacements may have to go first, or nonces are too far ahead.
            await self.send(fresh)
        if self._errors:
            raise next(iter(self._errors.values()))

    async def send(self, waiting: Sequence[JournalEntry]) -> None:
        """Submit accesses in batches, and settle those that the chain's answer does not finish."""
        undecided = set[AccountKey]()  # These readers' later accesses would be refused as too far ahead.
        unsettled = list[tuple[JournalEntry, Outcome]]()
        for batch in _batches(waiting):
            if not (part := [one for one in batch if one.transaction.body.sender not in undecided]):
                continue
            for entry, outcome in await self._submit(part):
                if isinstance(outcome, Unavailable):
                    undecided.add(entry.transaction.body.sender)
                elif not _is_finished(entry, outcome):
                    unsettled.append((entry, outcome))
        # Patients with an earlier error come last and take turns, so that lasting errors hold up nobody else.
        turns = {pid: turn for turn, pid in enumerate(self.memory.failed)}
        await self._settle_all(sorted(unsettled, key=lambda one: turns.get(operation_of(one[0].transaction).pid, -1)))

    async def _submit(self, entries: Sequence[JournalEntry]) -> list[tuple[JournalEntry, Outcome]]:
        """Submit one batch, remove the accesses that need nothing more, and return all outcomes."""
        outcomes = await self.ledger.send_all([one.transaction.data for one in entries])
        self.is_answered = self.is_answered is not False and not any(isinstance(one, Unavailable) for one in outcomes)
        self._logs.clear()
        results = list(zip(entries, outcomes, strict=True))
        await self.backlog.drop([entry for entry, outcome in results if _is_finished(entry, outcome)])
        return results

    async def _settle_all(self, unsettled: Sequence[tuple[JournalEntry, Outcome]]) -> None:
        """Settle accesses, and send their replacements while the chain answers."""
        errors_max = len(self._errors) + _ERRORS_MAX
        for place, (entry, outcome) in enumerate(unsettled, start=1):
            pid = operation_of(entry.transaction).pid
            try:
                if pid not in self._errors and len(self._errors) < errors_max:
                    self.memory.failed.pop(pid, None)
                    await self._settle(entry, outcome)
            except Rejected as error:  # One patient or reader must not hold up all the others.
                shown = sum(one.is_shown for one in self.backlog.entries)
                _log.warning("journal_not_sent", waiting=shown, code=error.code.name)
            except _SERVICE_ERRORS as error:
                self._errors[pid], self.memory.failed[pid] = error, None
            if not self.is_answered:
                self._replacements.clear()
            elif self._replacements and (place == len(unsettled) or _fills_a_batch(self._replacements)):
                await self._submit(self._replacements)
                self._replacements.clear()

    async def _settle(self, entry: JournalEntry, outcome: Outcome) -> None:
        """Remove an access that is logged, replace one that never will be, and leave any other waiting."""
        transaction, operation, is_shown = entry.transaction, operation_of(entry.transaction), entry.is_shown
        # The log comes first: a node also answers E_NONCE if the gateway repeats a reader's executed transaction.
        is_allowed = await self._was_allowed(operation, outcome)
        if is_allowed is None and _is_stale(outcome):
            outcome = await self._outcome_for_reader(entry, outcome)
            is_allowed = _decision_in(outcome)
        is_stale = is_allowed is None and _is_stale(outcome)
        if is_stale and self.decisions is not None and await self.decisions.renumber(transaction):
            await self.backlog.drop([entry])
            return
        is_report = shown_in_outage_ms(operation.access_id) is not None
        if is_allowed is None and not self._is_lost(transaction, outcome):
            return
        # The chain never confirmed an answer that expired, so the privacy officer reviews it like a denied one.
        is_unconfirmed = is_shown and not is_report and self._has_expired(transaction)
        if is_allowed is None and self.reports is not None and not is_unconfirmed:
            if is_shown or is_report:
                await self._report(entry, is_shown=is_shown)
            elif (repeated := await self.reports.repeat_denial(entry)) is not None:
                self._replacements.append(repeated)
            await self.backlog.drop([entry])
            return
        if is_allowed or not is_shown:
            await self.backlog.drop([entry])
            return
        if not is_report:
            # The log says "denied" or nothing. The report is kept as not shown, so that the contradiction counts once.
            await self._report(entry, is_shown=False)
        _log.error("journalled_access_denied", contradicted=await self.backlog.contradict(entry))

    async def _outcome_for_reader(self, entry: JournalEntry, stale: Outcome) -> Outcome:
        """Find out whether an access that is due for another nonce has in fact executed, and failed.

        Its replacements would fail too, and at the short interval for used nonces would exhaust the reader's quota.
        """
        transaction = entry.transaction
        is_denial = self.decisions is not None and self.decisions.can_renumber(transaction)
        is_due = is_denial or self._is_lost(transaction, stale)
        if self.reports is None or not is_due or transaction.body.nonce == NO_NONCE:
            return stale
        own = await self.reports.outcome_for_reader(entry)
        if own is None or isinstance(own, Rejected):
            return stale
        return stale if not isinstance(own, Unavailable) and own.code == Code.E_NONCE else own

    async def _report(self, entry: JournalEntry, *, is_shown: bool) -> None:
        """Journal a late report, unless the log has one from a second copy of this access."""
        pid = operation_of(entry.transaction).pid
        if self.reports is not None and report_id(entry.transaction) not in await self._logged(pid):
            self._replacements.append(await self.reports.report(entry, is_shown=is_shown))

    async def _was_allowed(self, operation: AccessRequest, outcome: Outcome) -> bool | None:
        """Return the chain's decision, or None if the patient's log does not have the access."""
        if (is_allowed := _decision_in(outcome)) is not None:
            return is_allowed
        # It may have been executed earlier, without our hearing of it.
        return (await self._logged(operation.pid)).get(operation.access_id)

    async def _logged(self, pid: bytes) -> dict[bytes, bool]:
        if pid not in self._logs:
            # An access whose line is lost is reported again, which is better than holding up the journal for good.
            with self.asking_custodian():
                log = await log_with_gaps(self.custodian, self.ledger, pid)
            self._logs[pid] = {one.access_id: one.decision == Code.OK for one in (*log.lines, *log.newer)}
        return self._logs[pid]

    def _is_lost(self, transaction: Transaction, outcome: Outcome) -> bool:
        """Return whether a transaction that is not in the log should now be replaced."""
        now_ms = self.ledger.time.now_ms()
        has_failed = outcome.code is Code.E_NONCE if isinstance(outcome, Rejected) else _has_failed(outcome)
        retry_ms = _NONCE_RETRY_MS if isinstance(outcome, Rejected) else _RETRY_MS
        is_due = transaction.body.nonce == NO_NONCE or now_ms > signed_ms(transaction) + retry_ms
        return self._has_expired(transaction) or (has_failed and is_due)

    def _has_expired(self, transaction: Transaction) -> bool:
        return self.ledger.time.now_ms() > transaction.body.expires_ms


def _is_finished(entry: JournalEntry, outcome: Outcome) -> bool:
    """Return whether the chain has logged an access with a decision that calls for nothing more."""
    is_allowed = _decision_in(outcome)
    return is_allowed is not None and (is_allowed or not entry.is_shown)


def _is_stale(outcome: Outcome) -> bool:
    return isinstance(outcome, Rejected) and outcome.code is Code.E_NONCE


def _decision_in(outcome: Outcome) -> bool | None:
    if isinstance(outcome, Rejected | Unavailable) or outcome.code != Code.OK or not outcome.executed.events:
        return None
    return decision_of(outcome.executed).is_allowed


def _has_failed(outcome: Outcome) -> bool:
    return not isinstance(outcome, Unavailable) and outcome.code != Code.OK
