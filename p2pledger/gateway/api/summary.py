"""Answer `Patient/ID/$summary` with an International Patient Summary of what the reader may see.

Staff who break the glass get the patient's own emergency summary instead, if the patient has left one with us. That one
can be opened even while the chain cannot decide: the reader signs for it first, and the log gets the entry later.
"""

import json
from dataclasses import dataclass, field

from starlette.requests import Request as HttpRequest
from starlette.routing import Route

from p2pledger.gateway.api.middleware import Gate, HttpReply
from p2pledger.gateway.api.responses.ips import BUNDLE_PROFILE, COMPOSITION_PROFILE
from p2pledger.gateway.api.routes import Fhir
from p2pledger.gateway.api.write import Enquire
from p2pledger.gateway.disclosure.break_glass import refusal, requester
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
from p2pledger.http.errors import FHIR_JSON, Ended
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

    def routes(self, path: str, door: Gate, enquire: Enquire) -> list[Route]:
        """Return the operation's route."""
        where = "/Patient/{id}/$summary"

        async def answer(request: HttpRequest) -> HttpReply:
            enquiry, patient = await enquire(request, "Patient", "r"), name_in(request.path_params["id"])
            if not _asks_for_ips(request) and enquiry.named_purpose == "BTG" and not enquiry.caller.is_patient:
                deposited = await self._deposited(enquiry, patient)
                if deposited is not None:
                    return deposited
            return await self._generated(enquiry, patient)

        return [Route(path + where, door.to(answer, where), methods=["GET"])]

    async def _generated(self, enquiry: RecordQuery, patient: str) -> HttpReply:
        """Return a summary of the records. Raises Ended as a search of the patient's chart does."""
        fhir = self.fhir
        if fhir is None:
            raise Ended(NOT_FOUND)
        records = SummaryRecords(fhir.interface, fhir.records, enquiry, patient, fhir.writer.upstream)
        summary, is_journalled = await records.collect(
            custodian_reference(self.directory.office.organisation, self.organisation)
        )
        document = summary.document(fhir.writer)
        await enquiry.trail.shown("operation", summary.records)
        return HttpReply(document, LATER if is_journalled else {})

    async def _deposited(self, enquiry: RecordQuery, patient: str) -> HttpReply | None:
        """Return the patient's emergency summary, or None if there is none. Raises Ended."""
        member = await self.directory.member(enquiry.caller)
        if not member.reader.may_break_glass:
            raise refusal(enquiry, member)
        asker = requester(enquiry, member, self.directory, _ACCESS_MS)
        pid = await self.directory.pid(patient) if enquiry.is_about(patient) else None
        if pid is None:
            await self.pace.wait()
            raise Ended(NOT_FOUND)
        try:
            prepared = await self._prepared(enquiry, asker, pid)
        except Ended as ended:
            if ended.fault is not NOT_FOUND:
                raise
            return None
        try:
            content = await self._allowed(asker, pid)
        except (Unavailable, PeerFault):
            content = None
        except Ended as ended:
            if ended.fault is not NO_LEDGER:
                raise
            content = None
        is_late = content is None
        if content is None:
            content = await self._opened(enquiry, asker, pid, prepared)
        enquiry.trail.purpose = asker.purpose
        enquiry.trail.opened(pid, (), is_journalled=is_late)
        await enquiry.trail.shown("operation", ())
        return _reply(content, LATER if is_late else {})

    async def _allowed(self, asker: Requester, pid: bytes) -> bytes:
        """After the chain has decided. Raises DENIED, and NO_LEDGER or Unavailable where it cannot."""
        chart, ordinary = await self.directory.chart(pid), await self.directory.ordinary(pid, "Patient")
        requests = chart.plan(asker, ordinary)
        if not (await self.decisions.on(asker, requests, may_wait=False)).places:
            raise Ended(DENIED)
        return await self.directory.office.summary(requests[0].operation.access_id, asker.persona.account)

    async def _prepared(self, enquiry: RecordQuery, asker: Requester, pid: bytes) -> PreparedReply | None:
        """None while an earlier opening should have been on the chain long ago. Raises NOT_FOUND without a summary."""
        try:
            return await self.directory.office.prepare_opening(
                enquiry.caller.subject, pid, (asker.reason or b"").decode()
            )
        except Rejected as error:
            if error.code is Code.E_OFFLINE_UNANCHORED:
                return None
            raise (Ended(NOT_FOUND) if error.code is Code.E_NOT_FOUND else error) from error

    async def _opened(
        self, enquiry: RecordQuery, asker: Requester, pid: bytes, prepared: PreparedReply | None
    ) -> bytes:
        """While the chain cannot decide."""
        chain, reason = self.directory.ledger.founding.chain, (asker.reason or b"").decode()
        for _ in range(_TRIES):
            if prepared is None:
                break
            signature = sign_opening(asker.persona.signing, chain, prepared.opening)
            try:
                return await self.directory.office.open_summary(enquiry.caller.subject, prepared, signature, reason)
            except Rejected as error:
                if error.code is not Code.E_STATE:
                    raise
            prepared = await self._prepared(enquiry, asker, pid)
        raise Ended(NO_LEDGER)


def _asks_for_ips(request: HttpRequest) -> bool:
    """Return whether the request names the IPS profile. Raises Ended for any other profile or parameter."""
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
