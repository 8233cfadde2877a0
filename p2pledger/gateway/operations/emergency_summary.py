"""Open the emergency summary that a patient has left with us, for staff who break the glass.

It can be opened even while the chain cannot decide, if the chain's last known state allows it: the reader signs for it
first, and the log gets the entry later.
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
from p2pledger.gateway.errors import DENIED, NO_LEDGER, NO_SERVICE, NOT_FOUND
from p2pledger.gateway.people import changed_links
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.precheck.chart import Request
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.health.access.emergency import sign_opening
from p2pledger.primitives.errors import Code, PeerFault, Rejected, StoreError, Unavailable
from p2pledger.records.wire.custodian_wire import PID_SYSTEM, PreparedReply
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
class EmergencySummaries:
    """Opens the emergency summaries that patients have deposited with the organisation."""

    directory: MemberDirectory
    decisions: Decisions
    timing: DecisionTiming = field(default_factory=DecisionTiming)

    async def open(self, query: RecordQuery, patient: str) -> Released | None:
        """Return the patient's emergency summary, or None if there is none. Raises RequestError."""
        member = await self.directory.member(query.caller)
        if not member.reader.may_break_glass:
            raise refusal(query, member)
        requester = requester_for(query, member, self.directory, ACCESS_MS)
        pid = await self.directory.pid_for(patient, requester.purpose) if query.is_about(patient) else None
        if pid is None:
            await self.timing.wait()
            raise RequestError(NOT_FOUND)
        try:
            prepared = await self._prepare_offline(query, requester, pid)
        except RequestError as failure:
            if failure.fault is not NOT_FOUND:
                raise
            return None
        requests = await self._plan(requester, pid, await self._follow_links(patient, pid))
        try:
            grant, content = await self._open_with_decision(requester, pid, requests)
        except (Unavailable, PeerFault, RequestError) as failure:
            is_outage = not isinstance(failure, RequestError) or failure.fault in (NO_LEDGER, NO_SERVICE)
            if not (is_outage and (await judged_without_quorum(requests[0], requester)).should_allow):
                raise
            grant = Grant(Basis.JOURNAL, pid, requester.purpose)
            content = await self._open_offline(query, requester, pid, prepared)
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

    async def _plan(self, requester: Requester, pid: bytes, found: ServerPatients | None) -> list[Request]:
        """Return the access requests, which say what the chain should decide. Raises RequestError."""
        directory = self.directory
        try:
            linked = None if found is None else await directory.custodian.preview_links(pid, found)
            chart, ordinary = await directory.chart(pid, linked or ()), await directory.ordinary(pid, "Patient")
        except (Unavailable, PeerFault) as error:
            raise RequestError(_CONSENTS_UNKNOWN, str(error)) from error
        return chart.plan(requester, ordinary)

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

    async def _open_offline(
        self, query: RecordQuery, requester: Requester, pid: bytes, prepared: PreparedReply | None
    ) -> bytes:
        """Sign the journal entry and open the summary, while the chain cannot decide. Raise NO_LEDGER if that fails."""
        chain, reason = self.directory.ledger.founding.chain, (requester.reason or b"").decode()
        for _ in range(_TRIES):
            if prepared is None:
                break
            signature = sign_opening(requester.keys.signing, chain, prepared.opening)
            try:
                return await self.directory.custodian.open_summary(query.caller.subject, prepared, signature, reason)
            except Rejected as error:
                if error.code is not Code.E_STATE:
                    raise
            prepared = await self._prepare_offline(query, requester, pid)
        raise RequestError(NO_LEDGER)
