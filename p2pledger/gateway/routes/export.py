"""Bulk export over HTTP, as FHIR's asynchronous requests are: asked for, waited for, and then fetched file by file."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from email.utils import formatdate
from typing import Any

import msgspec
from starlette.requests import Request
from starlette.routing import Route

from p2pledger.client.times import instant
from p2pledger.gateway.access.query import RecordQuery
from p2pledger.gateway.bundles import Writer
from p2pledger.gateway.http.errors import NO_SCOPE, NOT_FOUND, Ended, Fault
from p2pledger.gateway.http.middleware import Gate, Handler, HttpReply
from p2pledger.gateway.r4 import Interface
from p2pledger.gateway.requests import name_in, types_of
from p2pledger.gateway.routes.export_files import ExportFile, ExportManifest
from p2pledger.gateway.routes.export_jobs import OUTCOMES, PROOFS, Exports, Order, owner_of
from p2pledger.gateway.routes.write import Enquire, body_of
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.json_text import read_json

PATIENTS_MAX = 50
"""Of one export: who asks for too many charts that are closed to them is shut out by the chain."""
_NDJSON = ("application/fhir+ndjson", "application/ndjson", "application/x-ndjson", "ndjson")
_FORM_BYTES_MAX = 64 * 1024
_AGAIN_S = 2
_NO_PARAMETERS = Fault(400, "invalid", f"An export names 1 to {PATIENTS_MAX} patients in a resource Parameters.")
_UNKNOWN = Fault(400, "not-supported", "An export takes _type and _outputFormat=application/fhir+ndjson only.")
_NO_GLASS = Fault(400, "not-supported", "Whoever breaks the glass reads, and exports nothing.")


@dataclass(frozen=True, slots=True)
class ExportHandler:
    """Takes orders, and hands out what is ready."""

    exports: Exports
    interface: Interface
    writer: Writer

    def routes(self, path: str, door: Gate, enquire: Enquire) -> list[Route]:
        """Beside those of the records."""

        async def one(request: Request) -> HttpReply:
            return await self._begun(request, await enquire(request, "Patient", "r"), [request.path_params["id"]])

        async def some(request: Request) -> HttpReply:
            return await self._begun(request, await enquire(request, "Patient", "r"), [])

        async def status(request: Request) -> HttpReply:
            return await self._status(await enquire(request, "Patient", "r"), request.path_params["job"])

        async def file(request: Request) -> HttpReply:
            return await self._file(await enquire(request, "Patient", "r"), request)

        async def delete(request: Request) -> HttpReply:
            await self.exports.delete(owner_of(await enquire(request, "Patient", "r")), request.path_params["job"])
            return HttpReply(b"", status=202)

        handlers: list[tuple[str, str, Handler]] = [
            ("GET", "/Patient/{id}/$export", one),
            ("POST", "/Patient/$export", some),
            ("GET", "/$export/{job}", status),
            ("DELETE", "/$export/{job}", delete),
            ("GET", "/$export/{job}/{file}", file),
        ]
        return [Route(path + at, door.to(handler, at, _NDJSON), methods=[method]) for method, at, handler in handlers]

    async def _begun(self, request: Request, enquiry: RecordQuery, patients: Sequence[str]) -> HttpReply:
        given = request.query_params.multi_items()
        if not patients:
            named = _parameters(await body_of(request, _FORM_BYTES_MAX))
            patients = [value.removeprefix("Patient/") for name, value in named if name == "patient"]
            given += [(name, value) for name, value in named if name != "patient"]
        patients = tuple(dict.fromkeys(map(name_in, patients)))
        if not 0 < len(patients) <= PATIENTS_MAX:
            raise Ended(_NO_PARAMETERS)
        if enquiry.named_purpose == "BTG":
            raise Ended(_NO_GLASS)
        kinds = self._kinds(enquiry, given, is_lenient="handling=lenient" in request.headers.get("prefer", ""))
        asked = ("Patient", *request.path_params.values(), "$export")
        order = Order(enquiry, kinds, patients, self.writer.url(asked, request.query_params.multi_items()))
        job = await self.exports.start(order)
        return HttpReply(b"", {"Content-Location": self.writer.url(("$export", job))}, status=202)

    def _kinds(self, enquiry: RecordQuery, given: Iterable[tuple[str, str]], *, is_lenient: bool) -> tuple[str, ...]:
        """The types that are exported. Raises Ended for parameters that would be passed over in silence."""
        given = list(given)
        is_understood = all(
            name in ("_type", "_format") or (name == "_outputFormat" and value.replace(" ", "+") in _NDJSON)
            for name, value in given
        )
        if not is_understood and not is_lenient:
            raise Ended(_UNKNOWN)
        asked = types_of(given, self.interface.chart_types)
        kinds = tuple(kind for kind in asked if enquiry.caller.scopes.cover(kind, "s"))
        if not kinds:
            raise Ended(NO_SCOPE if asked else _UNKNOWN)
        return kinds

    async def _status(self, enquiry: RecordQuery, job: str) -> HttpReply:
        found = await self.exports.finished(owner_of(enquiry), job)
        if found is None:
            return HttpReply(b"", {"Retry-After": str(_AGAIN_S), "X-Progress": "in progress"}, status=202)
        manifest, end_s = found
        headers = {"Expires": formatdate(end_s, usegmt=True)}
        return HttpReply(self._listed(manifest, job), headers, media_type="application/json")

    def _listed(self, manifest: ExportManifest, job: str) -> bytes:
        def rows(files: Iterable[ExportFile]) -> list[dict[str, Any]]:
            return [
                {"type": one.type, "url": self.writer.url(("$export", job, one.name)), "count": one.count}
                for one in files
            ]

        proofs = [{"url": row["url"], "count": row["count"]} for row in rows(_of(manifest, PROOFS))]
        return msgspec.json.encode(
            {
                "transactionTime": instant(manifest.started_ms),
                "request": manifest.request,
                "requiresAccessToken": True,
                "output": rows(one for one in manifest.files if one.type not in (PROOFS, OUTCOMES)),
                "error": rows(_of(manifest, OUTCOMES)),
                **({"extension": {"proofs": proofs}} if proofs else {}),
            }
        )

    async def _file(self, enquiry: RecordQuery, request: Request) -> HttpReply:
        owner, job, name = owner_of(enquiry), request.path_params["job"], request.path_params["file"]
        found = await self.exports.finished(owner, job)
        if found is None or all(one.name != name for one in found[0].files):
            raise Ended(NOT_FOUND)
        return HttpReply(await self.exports.read(owner, job, name), media_type=_NDJSON[0])


def _of(manifest: ExportManifest, kind: str) -> list[ExportFile]:
    return [one for one in manifest.files if one.type == kind]


def _parameters(data: bytes) -> list[tuple[str, str]]:
    """Names and values of a resource Parameters. Raises Ended."""
    try:
        found = read_json(data.decode(), "Parameters")
        if found["resourceType"] != "Parameters":
            raise Ended(_NO_PARAMETERS)
        return [(str(one["name"]), _value(one)) for one in found["parameter"]]
    except (UnicodeDecodeError, InvalidInput, KeyError, TypeError) as error:
        raise Ended(_NO_PARAMETERS) from error


def _value(parameter: dict[str, Any]) -> str:
    """Whatever its type is; raises KeyError where it has none."""
    if "valueReference" in parameter:
        return str(parameter["valueReference"]["reference"])
    return next((str(value) for name, value in parameter.items() if name.startswith("value")), "")
