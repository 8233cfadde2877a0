"""IHE's PIXm query (ITI-83): returns a patient's other identifiers from the organisation's identifier table.

To a caller who may not see the patient, the patient appears unknown.
"""

import json
from dataclasses import dataclass
from typing import Any

from starlette.requests import Request
from starlette.routing import Route

from p2pledger.gateway.api.middleware import HttpReply, Middleware
from p2pledger.gateway.api.responses.bundles import Writer
from p2pledger.gateway.api.write import Authenticate
from p2pledger.gateway.disclosure.query import RecordQuery, RecordReading, Slice
from p2pledger.gateway.errors import NOT_FOUND
from p2pledger.gateway.people.directory import PeopleDirectory
from p2pledger.gateway.requests import NOBODY
from p2pledger.http.errors import Fault, RequestError

_NO_SOURCE = Fault(400, "invalid", "Name one sourceIdentifier=SYSTEM|VALUE.")


@dataclass(frozen=True, slots=True)
class PixHandler:
    """Answers `Patient/$ihe-pix`."""

    directory: PeopleDirectory
    records: RecordReading
    writer: Writer

    def routes(self, path: str, middleware: Middleware, authenticate: Authenticate) -> list[Route]:
        """Beside those of the records."""
        where = "/Patient/$ihe-pix"

        async def answer(request: Request) -> HttpReply:
            query, given = await authenticate(request, "Patient", "s"), request.query_params
            sources = given.getlist("sourceIdentifier")
            if len(sources) != 1 or "|" not in sources[0]:
                raise RequestError(_NO_SOURCE)
            return HttpReply(json.dumps(await self._found(query, sources[0], given.getlist("targetSystem"))).encode())

        return [Route(path + where, middleware.wrap(answer, where), methods=["GET"])]

    async def _found(self, query: RecordQuery, source: str, systems: list[str]) -> dict[str, Any]:
        known = await self.directory.identifiers(source)
        patient = next((value for system, value in known if system == self.directory.people), NOBODY)
        try:
            shown = await self.records.search(query, ("Patient",), patient, (), Slice(0, 1))
        except RequestError as failure:
            raise (RequestError(NOT_FOUND) if failure.fault.status == 403 else failure) from failure
        if not shown.items:
            raise RequestError(NOT_FOUND)
        await query.trail.shown("operation", shown.items)
        found: list[dict[str, Any]] = [
            {"name": "targetIdentifier", "valueIdentifier": {"system": system, "value": value}}
            for system, value in known
            if system != self.directory.people and f"{system}|{value}" != source and (not systems or system in systems)
        ]
        if not systems:
            found.append({"name": "targetId", "valueReference": {"reference": self.writer.url(("Patient", patient))}})
        return {"resourceType": "Parameters", **({"parameter": found} if found else {})}
