"""Answer `Patient/ID/$summary` with an International Patient Summary of what the reader may see.

Staff who break the glass get the patient's own emergency summary instead, if the patient has left one with us. That one
can be opened even while the chain cannot decide: the reader signs for it first, and the log gets the entry later.
"""

import json
from dataclasses import dataclass, field

from starlette.requests import Request as HttpRequest
from starlette.routing import Route

from p2pledger.gateway.api.middleware import HttpReply, Middleware
from p2pledger.gateway.api.responses.ips import BUNDLE_PROFILE, COMPOSITION_PROFILE
from p2pledger.gateway.api.routes import Fhir
from p2pledger.gateway.api.write import Authenticate
from p2pledger.gateway.disclosure.break_glass import refusal, requester_for
from p2pledger.gateway.disclosure.decisions import Decisions
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.disclosure.timing import DecisionTiming
from p2pledger.gateway.errors import DENIED, LATER, NO_LEDGER, NOT_FOUND
from p2pledger.gateway.operations.summary import SummaryRecords
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.gateway.requests import name_in, unsupported
from p2pledger.gateway.sources.provenance import custodian_reference
from p2pledger.health.access.emergency import sign_opening
from p2pledger.http.errors import FHIR_JSON, RequestError
from p2pledger.primitives.errors import Code, PeerFault, Rejected, Unavailable
from p2pledger.vault.custodian_wire import PreparedReply

_ACCESS_MS = 60_000
_TRIES = 3
"""Two may open summaries at the same time; one of them signs again."""


@dataclass(frozen=True, slots=True)
class SummaryHandler:
    """The `$summary` operation of one gateway."""

    directory: MemberDirectory
    decisions: Decisions
    pace: DecisionTiming = field(default_factory=DecisionTiming)
    fhir: Fhir | None = None
    """The interface whose records are summarised. Without it, only emergency summaries are served."""
    organisation: str = ""
    """The name of our organisation, which is the summary's author."""

    def routes(self, path: str, middleware: Middleware, authenticate: Authenticate) -> list[Route]:
        """Return the operation's route."""
        where = "/Patient/{id}/$summary"

        async def answer(request: HttpRequest) -> HttpReply:
            query, patient = await authenticate(request, "Patient", "r"), name_in(request.path_params["id"])
            if not _asks_for_ips(request) and query.named_purpose == "BTG" and not query.caller.is_patient:
                deposited = await self._deposited(query, patient)
                if deposited is not None:
                    return deposited
            return await self._generated(query, patient)

        return [Route(path + where, middleware.wrap(answer, where), methods=["GET"])]

    async def _generated(self, query: RecordQuery, patient: str) -> HttpReply:
        """Return a summary of the records. Raises RequestError as a search of the patient's chart does."""
        fhir = self.fhir
        if fhir is None:
            raise RequestError(NOT_FOUND)
        records = SummaryRecords(fhir.interface, fhir.records, query, patient, fhir.writer.upstream)
        summary, is_journalled = await records.collect(
            custodian_reference(self.directory.custodian.organisation, self.organisation)
        )
        document = summary.document(fhir.writer)
        await query.trail.shown("operation", summary.records)
        return HttpReply(document, LATER if is_journalled else {})

    async def _deposited(self, query: RecordQuery, patient: str) -> HttpReply | None:
        """Return the patient's emergency summary, or None if there is none. Raises RequestError."""
        member = await self.directory.member(query.caller)
        if not member.reader.may_break_glass:
            raise refusal(query, member)
        requester = requester_for(query, member, self.directory, _ACCESS_MS)
        pid = await self.directory.pid(patient) if query.is_about(patient) else None
        if pid is None:
            await self.pace.wait()
            raise RequestError(NOT_FOUND)
        try:
            prepared = await self._prepared(query, requester, pid)
        except RequestError as failure:
            if failure.fault is not NOT_FOUND:
                raise
            return None
        try:
            content = await self._allowed(requester, pid)
        except (Unavailable, PeerFault):
            content = None
        except RequestError as failure:
            if failure.fault is not NO_LEDGER:
                raise
            content = None
        is_late = content is None
        if content is None:
            content = await self._opened(query, requester, pid, prepared)
        query.trail.purpose = requester.purpose
        query.trail.opened(pid, (), is_journalled=is_late)
        await query.trail.shown("operation", ())
        return _reply(content, LATER if is_late else {})

    async def _allowed(self, requester: Requester, pid: bytes) -> bytes:
        """After the chain has decided. Raises DENIED, and NO_LEDGER or Unavailable where it cannot."""
        chart, ordinary = await self.directory.chart(pid), await self.directory.ordinary(pid, "Patient")
        requests = chart.plan(requester, ordinary)
        if not (await self.decisions.on(requester, requests, may_wait=False)).places:
            raise RequestError(DENIED)
        return await self.directory.custodian.summary(requests[0].operation.access_id, requester.keys.account)

    async def _prepared(self, query: RecordQuery, requester: Requester, pid: bytes) -> PreparedReply | None:
        """None while an earlier opening should have been on the chain long ago. Raises NOT_FOUND without a summary."""
        try:
            return await self.directory.custodian.prepare_opening(
                query.caller.subject, pid, (requester.reason or b"").decode()
            )
        except Rejected as error:
            if error.code is Code.E_OFFLINE_UNANCHORED:
                return None
            raise (RequestError(NOT_FOUND) if error.code is Code.E_NOT_FOUND else error) from error

    async def _opened(
        self, query: RecordQuery, requester: Requester, pid: bytes, prepared: PreparedReply | None
    ) -> bytes:
        """While the chain cannot decide."""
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
            prepared = await self._prepared(query, requester, pid)
        raise RequestError(NO_LEDGER)


def _asks_for_ips(request: HttpRequest) -> bool:
    """Return whether the request names the IPS profile. Raises RequestError for any other profile or parameter."""
    for name, value in request.query_params.multi_items():
        is_ips = name == "profile" and value.partition("|")[0] in (COMPOSITION_PROFILE, BUNDLE_PROFILE)
        if not is_ips and name not in ("_format", "_pretty"):
            raise unsupported(name)
    return "profile" in request.query_params


def _reply(content: bytes, headers: dict[str, str]) -> HttpReply:
    """As the patient has written it: mostly a document of FHIR, else a text."""
    try:
        is_fhir = "resourceType" in json.loads(content)
    except (ValueError, TypeError, RecursionError):
        is_fhir = False
    return HttpReply(content, headers, FHIR_JSON if is_fhir else "text/plain; charset=utf-8")
