"""Serve two operations on patients: `$summary`, and IHE's PIXm query (ITI-83) for their other identifiers."""

from dataclasses import dataclass
from functools import partial

from starlette.requests import Request
from starlette.routing import Route

from p2pledger.gateway.api.handlers import Authenticate
from p2pledger.gateway.api.middleware import Middleware
from p2pledger.gateway.api.responses.ips import BUNDLE_PROFILE, COMPOSITION_PROFILE, summary_reply
from p2pledger.gateway.api.responses.reply import (
    FURTHER_NOTE,
    RESTORED_NOTE,
    UNCHECKED_NOTES,
    HttpReply,
    with_note_warning,
)
from p2pledger.gateway.api.responses.resources import document_reply, emergency_summary_reply
from p2pledger.gateway.operations.emergency_summary import EmergencySummaries, FoundSummary
from p2pledger.gateway.operations.reads import Reads
from p2pledger.gateway.requests import unsupported
from p2pledger.service.http.errors import Fault, RequestError

_NO_SOURCE = Fault(400, "invalid", "Name one sourceIdentifier=SYSTEM|VALUE.")


@dataclass(frozen=True, slots=True)
class PatientOperations:
    """The routes of `$summary` and `$ihe-pix`, which exist only for a member's own records."""

    reads: Reads
    emergency: EmergencySummaries
    organisation: str
    """The name of our organisation, which is the author of summaries."""

    def routes(self, path: str, middleware: Middleware, authenticate: Authenticate) -> list[Route]:
        """Return the routes below a path."""
        handlers = {"/Patient/{id}/$summary": self._summary, "/Patient/$ihe-pix": self._pix}
        return [
            Route(path + where, middleware.wrap(partial(handler, authenticate), where), methods=["GET"])
            for where, handler in handlers.items()
        ]

    async def _summary(self, authenticate: Authenticate, request: Request) -> HttpReply:
        """Return an International Patient Summary. Breaking the glass opens the patient's own summary, if any."""
        query = await authenticate(request, "Patient", "r")
        patient = self.reads.valid_id("Patient", request.path_params["id"])
        is_emergency = not _asks_for_ips(request) and query.named_purpose == "BTG" and not query.caller.is_patient
        found = await self.emergency.open(query, patient) if is_emergency else FoundSummary()
        if found.released is not None:
            reply = emergency_summary_reply(found.released, found.made_ms)
            reply = with_note_warning(reply, RESTORED_NOTE) if found.may_be_replaced else reply
        else:
            reply = summary_reply(self.reads.urls, await self.reads.summary(query, patient, self.organisation))
        has_further = await self.emergency.could_open(query, patient) if found.has_none else found.has_further
        if has_further is None:
            return with_note_warning(reply, UNCHECKED_NOTES)
        return with_note_warning(reply, FURTHER_NOTE) if has_further else reply

    async def _pix(self, authenticate: Authenticate, request: Request) -> HttpReply:
        query, given = await authenticate(request, "Patient", "s"), request.query_params
        sources = given.getlist("sourceIdentifier")
        if len(sources) != 1 or "|" not in sources[0]:
            raise RequestError(_NO_SOURCE)
        return document_reply(await self.reads.identifiers(query, sources[0], given.getlist("targetSystem")))


def _asks_for_ips(request: Request) -> bool:
    """Return whether the request names the IPS profile. Raises RequestError for any other profile or parameter."""
    for name, value in request.query_params.multi_items():
        is_ips = name == "profile" and value.partition("|")[0] in (COMPOSITION_PROFILE, BUNDLE_PROFILE)
        if not is_ips and name not in ("_format", "_pretty"):
            raise unsupported(name)
    return "profile" in request.query_params
