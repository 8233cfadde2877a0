"""Open the emergency summary that a patient has left with us, for staff who break the glass.

It can be opened even while the chain cannot decide, if the chain's last known state allows it: the reader signs for it
first, and the log gets the entry later. Each of a patient's merged identities can have a summary. The newest one opens,
and is decided and logged under its own identity.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field

import structlog
import trio

from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.authoriser import ACCESS_MS
from p2pledger.gateway.disclosure.break_glass import NOT_REGISTERED_YET, refusal, requester_for
from p2pledger.gateway.disclosure.decisions import Decisions, judged_without_quorum
from p2pledger.gateway.disclosure.gate import Released
from p2pledger.gateway.disclosure.grants import Basis, Grant
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.disclosure.timing import DecisionTiming
from p2pledger.gateway.disclosure.trail import LogEntry
from p2pledger.gateway.errors import DENIED, LOST_PATIENT, NO_LEDGER, NO_SERVICE, NOT_FOUND
from p2pledger.gateway.people import changed_links
from p2pledger.gateway.people.cached_directory import REPLY_TIMEOUT_S
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.precheck.chart import Request
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.health.access.emergency import sign_opening
from p2pledger.primitives.errors import Code, PeerFault, Rejected, StoreError, Unavailable
from p2pledger.primitives.ids import Bytes16, Millis
from p2pledger.records.wire.custodian_wire import PID_SYSTEM, PreparedReply
from p2pledger.records.wire.discovery_wire import EmergencyNotesReply
from p2pledger.records.wire.judge_wire import ServerPatients
from p2pledger.service.http.errors import Fault, RequestError

_log = structlog.get_logger()
_TRIES = 3
"""How often a reader tries to sign. If two readers open summaries at the same time, one of them must sign again."""
_LINKS_S = changed_links.DELAY_MAX_S + 1.0
"""How long an opening waits to learn of a merge that only the FHIR server knows."""
_LINK_FAILURES = RequestError, Rejected, Unavailable, PeerFault, StoreError
"""A summary must open while the FHIR server is down."""
_CONSENTS_UNKNOWN = Fault(
    503,
    "transient",
    "The gateway cannot check whether this patient allows emergency access. Try again, or ask your administrator to "
    "open the emergency note with `p2pledger access emergency open`.",
    retry_s=10,
)


@dataclass(frozen=True, slots=True)
class FoundSummary:
    """What a reader gets of a patient's emergency summaries."""

    released: Released | None = None
    has_further: bool = False
    """Whether another of her identities has a summary that the reader could open too."""
    made_ms: int | None = None
    """When she wrote the released one. A vault service of release 0.4.0 does not say."""
    may_be_replaced: bool = False
    """Whether a restore may have lost a newer one."""
    has_none: bool = False
    """Whether none of her recorded identities has a summary."""


@dataclass(frozen=True, slots=True)
class EmergencySummaries:
    """Opens the emergency summaries that patients have deposited with the organisation."""

    directory: MemberDirectory
    decisions: Decisions
    timing: DecisionTiming = field(default_factory=DecisionTiming)

    async def open(self, query: RecordQuery, patient: str) -> FoundSummary:
        """Open the patient's newest emergency summary, if there is one. Raises RequestError."""
        member = await self.directory.member(query.caller)
        if not member.reader.may_break_glass:
            raise refusal(query, member)
        requester = requester_for(query, member, self.directory, ACCESS_MS)
        pid = await self.directory.pid_for(patient, requester.purpose) if query.is_about(patient) else None
        if pid is None:
            await self.timing.wait()
            is_lost = self.directory.enrolment is None and await self.directory.lacks_patients()
            raise RequestError(LOST_PATIENT if is_lost else NOT_FOUND)
        if not (notes := await self._with_summaries(query, requester, pid)).pids:
            return FoundSummary(has_none=True)
        found = await self._follow_links(patient, pid)
        if found is not None and [*notes.pids] != [pid]:  # A link may just have turned out to be gone.
            notes = await self._with_summaries(query, requester, pid)
        plans = await self._plans(requester, pid, notes.pids, found)
        allowed = [one for one in notes.pids if any(request.should_allow for request in plans[one])]
        # A merge must not widen a token that names one patient.
        chosen = next((one for one in allowed if one == pid or query.caller.patient is None), pid)
        released = await self._open(query, requester, chosen, plans[chosen]) if chosen in plans else None
        made_ms = next((made for one, made in zip(notes.pids, notes.made_ms, strict=False) if one == chosen), None)
        may_be_replaced = made_ms is not None and made_ms < notes.restored_ms
        made_ms = made_ms and min(made_ms, Millis(query.now_ms))  # Her own device has dated it, perhaps in the future.
        return FoundSummary(released, any(one != chosen for one in allowed), made_ms, may_be_replaced)

    async def could_open(self, query: RecordQuery, patient: str) -> bool | None:
        """Return whether the reader could open a summary after all, once reading the chart has recorded new merges.

        The chart may have come from another hospital alone, so it does not show that she allows this. Return None if
        the check fails. Her consents are checked even if she has no summary, so that a failure reveals none.
        """
        directory = self.directory
        with trio.move_on_after(REPLY_TIMEOUT_S), suppress(*_LINK_FAILURES):  # The chart is ready, and must be sent.
            pid = await directory.pid_for(patient, "BTG")
            noted = None if pid is None else await directory.custodian.emergency_notes(pid)
            if pid is None or noted is None:
                return False
            requester = requester_for(query, await directory.member(query.caller), directory, ACCESS_MS)
            plans = await self._plans(requester, pid, noted.pids or [pid], None)
            return any(request.should_allow for one in noted.pids for request in plans[one])
        return None

    async def _with_summaries(self, query: RecordQuery, requester: Requester, pid: bytes) -> EmergencyNotesReply:
        """Return those of a patient's identities that have a summary, newest first."""
        if (noted := await self.directory.custodian.emergency_notes(pid)) is not None:
            return noted
        try:  # A vault service of release 0.4.0 can only be asked about one identity.
            await self._prepare_offline(query, requester, pid)
        except RequestError as failure:
            if failure.fault is not NOT_FOUND:
                raise
            return EmergencyNotesReply(())
        return EmergencyNotesReply((Bytes16(pid),))

    async def _open(
        self, query: RecordQuery, requester: Requester, pid: bytes, requests: Sequence[Request]
    ) -> Released:
        """Open one identity's summary, by the chain's decision or else by a journal entry."""
        try:
            grant, content = await self._open_with_decision(requester, pid, requests)
        except (Unavailable, PeerFault, RequestError) as failure:
            is_outage = not isinstance(failure, RequestError) or failure.fault in (NO_LEDGER, NO_SERVICE)
            if not (is_outage and (await judged_without_quorum(requests[0], requester)).should_allow):
                raise
            grant = Grant(Basis.JOURNAL, pid, requester.purpose)
            content = await self._open_offline(query, requester, pid)
        return await gate.release_document(query, LogEntry("operation"), grant, content)

    async def _follow_links(self, patient: str, pid: bytes) -> ServerPatients | None:
        """Look for duplicates, whose bans hold too. Return their Patients, because recording them can fail or hang."""
        directory, found = self.directory, None
        if directory.enrolment is None:
            return None

        async def record() -> None:
            with suppress(*_LINK_FAILURES):
                await directory.merged(patient)

        with trio.move_on_after(_LINKS_S):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(record)
                with suppress(*_LINK_FAILURES):
                    merged = (await directory.chart(pid)).judge.rule.held.merged
                    others = [await directory.custodian.identifiers(PID_SYSTEM, one.pid.hex()) for _, one in merged]
                    found = await directory.enrolment.linked([[(directory.people, patient)], *others])
        if found is None:
            _log.warning("links_not_followed", reason="the search for linked Patients fails or takes long")
        return found

    async def _plans(
        self, requester: Requester, pid: bytes, noted: Sequence[bytes], found: ServerPatients | None
    ) -> dict[bytes, list[Request]]:
        """Return each identity's access requests, which say what the chain should decide. Raises RequestError."""
        directory, plans = self.directory, dict[bytes, list[Request]]()
        try:
            linked = None if found is None else await directory.custodian.preview_links(pid, found)
            for one in noted:
                chart = await directory.chart(one, [other for other in (pid, *(linked or ())) if other != one])
                plans[one] = chart.plan(requester, await directory.ordinary(one, "Patient"))
        except (Unavailable, PeerFault) as error:
            raise RequestError(_CONSENTS_UNKNOWN, str(error)) from error
        return plans

    async def _open_with_decision(
        self, requester: Requester, pid: bytes, requests: Sequence[Request]
    ) -> tuple[Grant, bytes]:
        """Ask the chain, and return the summary. Raise DENIED, or NO_LEDGER or Unavailable if it cannot decide."""
        is_refused = not any(one.should_allow for one in requests)  # A refusal can wait in the gateway's journal.
        outcome = await self.decisions.decide(requester, requests, may_wait=is_refused)
        if not outcome.places:
            raise RequestError(DENIED)
        content = await self.directory.custodian.summary(requests[0].operation.access_id, requester.keys.account)
        return Grant(Basis.DECISION, pid, requester.purpose, outcome.access_ids), content

    async def _prepare_offline(self, query: RecordQuery, requester: Requester, pid: bytes) -> PreparedReply | None:
        """Have the custodian service prepare the journal entry that the reader signs for an offline opening.

        Return None if the custodian cannot log an offline opening. Raise NOT_FOUND if there is no summary.
        """
        try:
            return await self.directory.custodian.prepare_opening(
                query.caller.subject, pid, (requester.reason or b"").decode()
            )
        except Rejected as error:
            if error.code is Code.E_OFFLINE_UNANCHORED:
                return None
            if error.code is Code.E_ROLE and requester.is_waiting:
                raise RequestError(NOT_REGISTERED_YET) from error
            raise (RequestError(NOT_FOUND) if error.code is Code.E_NOT_FOUND else error) from error

    async def _open_offline(self, query: RecordQuery, requester: Requester, pid: bytes) -> bytes:
        """Sign the journal entry and open the summary, while the chain cannot decide. Raise NO_LEDGER if that fails."""
        chain, reason = self.directory.ledger.founding.chain, (requester.reason or b"").decode()
        for _ in range(_TRIES):
            if (prepared := await self._prepare_offline(query, requester, pid)) is None:
                break
            signature = sign_opening(requester.keys.signing, chain, prepared.opening)
            try:
                return await self.directory.custodian.open_summary(query.caller.subject, prepared, signature, reason)
            except Rejected as error:
                if error.code is not Code.E_STATE:
                    raise
        raise RequestError(NO_LEDGER)
