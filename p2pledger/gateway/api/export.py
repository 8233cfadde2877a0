"""Serve the routes of FHIR Bulk Data: start an export, poll its status, download its files, and delete it."""

from dataclasses import dataclass
from functools import partial
from typing import Literal

from starlette.requests import Request
from starlette.routing import Route

from p2pledger.gateway.api.export_request import (
    NDJSON,
    criteria_in,
    parameters_in,
    patients_in,
    require_known,
    types_in,
)
from p2pledger.gateway.api.handlers import Authenticate, preference, read_resource
from p2pledger.gateway.api.middleware import Handler, Middleware
from p2pledger.gateway.api.responses.exports import file_reply, manifest_reply
from p2pledger.gateway.api.responses.reply import HttpReply, empty
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.operations.export_jobs import ExportOrder, Exports, owner_of
from p2pledger.gateway.r4 import Interface
from p2pledger.gateway.requests import valid_id
from p2pledger.gateway.urls import BaseUrls
from p2pledger.health.fhir.directory_types import CORE_DIRECTORY
from p2pledger.service.http.errors import Fault, RequestError

_Level = Literal["Patient", "Group", ""]
"""The type in the URL of a kick-off request; empty for the whole server."""
_BODY_BYTES_MAX = 64 * 1024
_RETRY_S = 2
_DOWNLOAD_S = 120.0
"""A download checks the consents of many patients, so it may take longer than other requests."""
_NO_BREAK_GLASS = Fault(
    400, "not-supported", "Records cannot be exported by breaking the glass. Search for them instead."
)
_NO_COHORTS = Fault(
    400, "not-supported", "Vaults can be exported only for named patients. POST their ids to Patient/$export."
)
_ONE_CHART = Fault(403, "forbidden", "This token is for one patient. Use Patient/ID/$export.")
_SERVICES_ONLY = Fault(
    403, "forbidden", "Only a service client can export all patients. Export a Group, or name the patients."
)
_NAMED_TWICE = Fault(400, "invalid", "The URL names the patient, so the parameter 'patient' is not allowed.")


@dataclass(frozen=True, slots=True)
class ExportHandler:
    """Handles the requests about exports."""

    exports: Exports
    interface: Interface
    urls: BaseUrls

    def routes(self, path: str, middleware: Middleware, authenticate: Authenticate) -> list[Route]:
        """Return the routes below a path."""

        async def kick_off(level: _Level, request: Request) -> HttpReply:
            job = await self.exports.start(
                await self._parse_kick_off(await authenticate(request, None, "s"), request, level)
            )
            return empty(202, {"Content-Location": self.urls.url(("$export", job))})

        async def status(request: Request) -> HttpReply:
            return await self._status(await authenticate(request, None, "s"), request.path_params["job"])

        async def download(request: Request) -> HttpReply:
            job, name = request.path_params["job"], request.path_params["file"]
            return file_reply(self.urls, await self.exports.download(await authenticate(request, None, "s"), job, name))

        async def delete(request: Request) -> HttpReply:
            await self.exports.delete(owner_of(await authenticate(request, None, "s")), request.path_params["job"])
            return empty(202)

        handlers: list[tuple[list[str], str, Handler]] = [
            (["GET", "POST"], "/Patient/{id}/$export", partial(kick_off, "Patient")),
            (["GET", "POST"], "/Patient/$export", partial(kick_off, "Patient")),
            (["GET", "POST"], "/Group/{id}/$export", partial(kick_off, "Group")),
            (["GET", "POST"], "/$export", partial(kick_off, "")),
            (["GET"], "/$export/{job}", status),
            (["DELETE"], "/$export/{job}", delete),
        ]
        files = "/$export/{job}/{file}"
        return [
            *(
                Route(path + at, middleware.wrap(handler, at, NDJSON), methods=methods)
                for methods, at, handler in handlers
            ),
            Route(path + files, middleware.wrap(download, files, NDJSON, at_least_s=_DOWNLOAD_S), methods=["GET"]),
        ]

    async def _parse_kick_off(self, query: RecordQuery, request: Request, level: _Level) -> ExportOrder:
        """Parse and check a kick-off request. Raises RequestError."""
        in_url, is_lenient = request.query_params.multi_items(), preference(request, "handling") == "lenient"
        given = [
            *in_url,
            *parameters_in(await read_resource(request, _BODY_BYTES_MAX) if request.method == "POST" else b""),
        ]
        if query.named_purpose == "BTG":
            raise RequestError(_NO_BREAK_GLASS)
        if not is_lenient:
            require_known(given)
        named, patients = [*map(valid_id, request.path_params.values())], patients_in(given, self.urls.base)
        if level == "Patient" and named:
            if patients:
                raise RequestError(_NAMED_TWICE)
            patients = tuple(named)
        chart = self.interface.chart_types
        every = (*chart, *(name for name, one in self.interface.types.items() if one.source == "directory"))
        usual = chart if level else [name for name in every if name in chart or name in CORE_DIRECTORY]
        types = types_in(given, every, usual, query.caller.scopes, is_lenient=is_lenient)
        criteria = criteria_in(given, self.interface, named[0] if level == "Group" else None, types)
        url = self.urls.url((*filter(None, [level]), *named, "$export"), in_url)
        order = ExportOrder(query, types, patients, url, criteria)
        if order.is_for_cohort:
            self._require_cohorts(query, is_group=level == "Group")
        return order

    def _require_cohorts(self, query: RecordQuery, *, is_group: bool) -> None:
        if not self.interface.searches_across_charts:
            raise RequestError(_NO_COHORTS)
        if query.caller.patient is not None:
            raise RequestError(_ONE_CHART)
        # Under a default policy that allows treatment, any physician could otherwise copy the whole hospital.
        if not is_group and not query.caller.is_service:
            raise RequestError(_SERVICES_ONLY)

    async def _status(self, query: RecordQuery, job: str) -> HttpReply:
        status = await self.exports.status(query, job)
        if status.manifest is None:
            return empty(202, {"Retry-After": str(_RETRY_S), "X-Progress": f"{status.charts_written} charts written"})
        return manifest_reply(self.urls, job, status.manifest, status.expires_s)
