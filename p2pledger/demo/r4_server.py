"""A small FHIR R4 server that stands in for a hospital's own, in the gateway's demo and tests.

It supports reads, search, paging and writes, and has no authentication. It refuses search parameters that it cannot
evaluate. `python -m p2pledger.demo.r4_server FOLDER PORT SECONDS` serves the Bundles in a folder, and
delays each response by SECONDS.
"""

import json
import re
import sys
from collections.abc import Iterable, Sequence
from importlib.resources import files
from pathlib import Path
from typing import Any

import trio
from anycorn.config import Config
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from p2pledger.gateway.search.matching import LocalSearch
from p2pledger.health.fhir.resources import local_id
from p2pledger.health.fhir.spans import ExtractedResource, extract_bundle
from p2pledger.health.fhir.subjects import subjects_of
from p2pledger.service.http.errors import RequestError
from p2pledger.service.http.server import serve_at

BASE = "/fhir"
CONTROLS = ("_count", "_start", "_total")
"""The parameters of a search that are no filters."""
_JSON = "application/fhir+json"
_PAGE = 20
_LINK = re.compile(r'"(urn:uuid:[^"]+)"')
_TEMPORARY = re.compile(r'("reference": ?")urn:uuid:([^"]+)')


def sample(name: str) -> bytes:
    """Return the sample Bundle whose file name starts with `name`."""
    folder = files("p2pledger") / "samples" / "bundles"
    return next(path for path in folder.iterdir() if path.name.startswith(name)).read_bytes()


class R4Server:
    """An in-memory FHIR server that keeps only the latest version of each resource."""

    def __init__(self, bundles: Iterable[bytes] = ()) -> None:
        self.records: dict[tuple[str, str], ExtractedResource] = {}
        """The resources by type and id. Tests may change them directly."""
        self.asked: list[str] = []
        """The path and query of each request."""
        self.headers: list[dict[str, str]] = []
        self.statement: dict[str, Any] = {
            "resourceType": "CapabilityStatement",
            "status": "active",
            "kind": "instance",
            "rest": [{"mode": "server", "interaction": [{"code": "transaction"}]}],
        }
        for bundle in bundles:
            self.load(bundle)

    def load(self, bundle: bytes) -> str | None:
        """Load a Bundle, resolving its internal references as a transaction would. Return its patient's id."""
        types = {local_id(one.full_url or ""): one.resource_type for one in extract_bundle(bundle)}
        text = _TEMPORARY.sub(lambda found: f"{found[1]}{types[found[2]]}/{found[2]}", bundle.decode())
        for one in extract_bundle(text.encode()):
            self.records[one.resource_type, str(one.resource["id"])] = one
        return next((name for name, kind in types.items() if kind == "Patient"), None)

    def put(self, resource: dict[str, Any]) -> None:
        """Store a resource, replacing any that has the same type and id."""
        data = json.dumps(resource).encode()
        self.records[resource["resourceType"], resource["id"]] = ExtractedResource(0, data, resource)

    def collection(self) -> bytes:
        """Return all resources as one Bundle, to be loaded into another server."""
        entries = b",".join(b'{"resource":%s}' % one.data for one in self.records.values())
        return b'{"resourceType":"Bundle","type":"collection","entry":[%s]}' % entries

    def app(self) -> Starlette:
        """Return the web application, which serves under `/fhir`."""
        routes = {
            "/metadata": self._metadata,
            "/{type}/{id}/_history/{version}": self._read,
            "/{type}/{id}/_history": self._history,
            "/{type}/{id}": self._read,
            "/{type}": self._search,
        }
        changing = [
            Route(BASE, self._transact, methods=["POST"]),
            Route(BASE + "/{type}", self._create, methods=["POST"]),
        ]
        changing.append(Route(BASE + "/{type}/{id}", self._update, methods=["PUT"]))
        changing.append(Route(BASE + "/{type}/{id}", self._delete, methods=["DELETE"]))
        return Starlette(routes=[*changing, *(Route(BASE + path, handler) for path, handler in routes.items())])

    async def _metadata(self, request: Request) -> Response:
        return _response(json.dumps(self.statement).encode())

    async def _read(self, request: Request) -> Response:
        self._note(request)
        found = self.records.get((request.path_params["type"], request.path_params["id"]))
        if found is None or request.path_params.get("version", "1") != "1":
            return _response(b'{"resourceType":"OperationOutcome","issue":[]}', 404)
        return _response(found.data)

    async def _history(self, request: Request) -> Response:
        self._note(request)
        found = self.records.get((request.path_params["type"], request.path_params["id"]))
        return _response(_bundle("history", [] if found is None else [found], request, 0, _PAGE))

    async def _create(self, request: Request) -> Response:
        self._note(request)
        return self._stored(request, json.loads(await request.body()), None, None)

    async def _update(self, request: Request) -> Response:
        """Update a resource if If-Match names its current version, or create one with this id."""
        self._note(request)
        match = request.headers.get("if-match", "")
        return self._stored(request, json.loads(await request.body()), request.path_params["id"], match)

    async def _delete(self, request: Request) -> Response:
        self._note(request)
        return self._deleted(request.path_params["type"], request.path_params["id"])

    def _deleted(self, kind: str, identifier: str) -> Response:
        """Delete a resource, unless another one refers to it."""
        if any(f'"{kind}/{identifier}"'.encode() in one.data for one in self.records.values()):
            return _response(b'{"resourceType":"OperationOutcome","issue":[]}', 409)
        self.records.pop((kind, identifier), None)
        return Response(status_code=204)

    async def _transact(self, request: Request) -> Response:
        """Apply a transaction Bundle atomically, and resolve its internal references."""
        self._note(request)
        before, found, places = dict(self.records), list[dict[str, Any]](), dict[str, str]()
        for entry in json.loads(await request.body())["entry"]:
            kind, _, identifier = entry["request"]["url"].partition("/")
            if entry["request"]["method"] == "DELETE":
                done = self._deleted(kind, identifier)
            else:
                done = self._stored(request, entry["resource"], identifier or None, entry["request"].get("ifMatch", ""))
            if done.status_code >= 400:
                self.records = before
                return done
            if done.status_code == 204:
                found.append({"response": {"status": "204"}})
                continue
            where = done.headers["location"]
            places[entry.get("fullUrl", "")] = f"{kind}/{where.split('/')[-3]}"
            told = {"status": str(done.status_code), "location": where, "etag": done.headers["etag"]}
            found.append({"response": told, "resource": entry["resource"]})
        for place in places.values():
            kind, _, name = place.partition("/")
            text = self.records[kind, name].data.decode()
            self.put(json.loads(_LINK.sub(lambda link: f'"{places.get(link[1], link[1])}"', text)))
        about = {"resourceType": "Bundle", "type": "transaction-response", "entry": found}
        return _response(json.dumps(about).encode())

    def _stored(
        self, request: Request, resource: dict[str, Any], identifier: str | None, match: str | None
    ) -> Response:
        """Create a resource if `identifier` is None, and otherwise store its next version."""
        found = None if identifier is None else self.records.get((resource["resourceType"], identifier))
        version = 0 if found is None else int(found.resource.get("meta", {}).get("versionId", 1))
        if (found is not None or match) and match != f'W/"{version}"':
            return _response(b'{"resourceType":"OperationOutcome","issue":[]}', 412)
        name = identifier or self._new_id()
        self.put({**resource, "id": name, "meta": {**resource.get("meta", {}), "versionId": str(version + 1)}})
        where = f"{str(request.base_url).rstrip('/')}{BASE}/{resource['resourceType']}/{name}/_history/{version + 1}"
        status = 201 if found is None else 200
        return Response(status_code=status, headers={"Location": where, "ETag": f'W/"{version + 1}"'})

    def _new_id(self) -> str:
        """Return an unused id that does not reveal how many records the server was loaded with."""
        used = {name for _, name in self.records}
        return next(name for number in range(len(used) + 1) if (name := f"new-{number}") not in used)

    async def _search(self, request: Request) -> Response:
        self._note(request)
        try:
            query, found = request.query_params, self.matches(request)
        except RequestError as ended:
            return _response(ended.fault.body, ended.fault.status)
        count, start = int(query.get("_count", _PAGE)), int(query.get("_start", 0))
        return _response(_bundle("searchset", found, request, start, count))

    def matches(self, request: Request) -> Sequence[ExtractedResource]:
        """Return the results on all pages of a search. Raise RequestError if it is not supported."""
        wanted = request.path_params["type"]
        found = [one for (kind, _), one in self.records.items() if kind == wanted and self.is_meant(one, request)]
        filters = [pair for pair in request.query_params.multi_items() if pair[0] not in ("patient", *CONTROLS)]
        return LocalSearch.of(wanted, filters).results(found, lambda one: one.resource)

    def is_meant(self, one: ExtractedResource, request: Request) -> bool:
        """Return whether a resource has the type and the patient that a search asks for."""
        query = request.query_params
        if one.resource_type != request.path_params["type"]:
            return False
        lists = ([local_id(patient) for patient in value.split(",")] for value in query.getlist("patient"))
        # Searching the raw bytes first quickly rules out most records.
        return all(
            any(patient.encode() in one.data and patient in subjects_of(one.resource).names for patient in patients)
            for patients in lists
        )

    def _note(self, request: Request) -> None:
        self.asked.append(request.url.path.removeprefix(BASE) + (f"?{request.url.query}" if request.url.query else ""))
        self.headers.append(dict(request.headers))


def _bundle(kind: str, found: Sequence[ExtractedResource], request: Request, start: int, count: int) -> bytes:
    server = str(request.base_url).rstrip("/") + BASE
    links = [{"relation": "self", "url": str(request.url)}]
    if start + count < len(found):
        following = request.url.include_query_params(_start=start + count)
        links.append({"relation": "next", "url": str(following)})
    head = json.dumps({"resourceType": "Bundle", "type": kind, "total": len(found), "link": links}).encode()
    entries = [
        b'{"fullUrl":"%s/%s/%s","resource":%s}'
        % (server.encode(), one.resource_type.encode(), str(one.resource["id"]).encode(), one.data)
        for one in found[start : start + count]
    ]
    return head[:-1] + b',"entry":[' + b",".join(entries) + b"]}"


def _response(body: bytes, status: int = 200) -> Response:
    return Response(body, status, media_type=_JSON)


async def _serve(folder: Path, port: int, delay_s: float) -> None:
    """Serve all Bundles in a folder on a local port."""
    server = R4Server(path.read_bytes() for path in sorted(folder.iterdir()))
    app = server.app()

    async def slowly(scope: Any, receive: Any, send: Any) -> None:
        await trio.sleep(delay_s)
        await app(scope, receive, send)

    config = Config()
    config.bind, config.accesslog, config.errorlog = [f"127.0.0.1:{port}"], None, None
    await serve_at(slowly, config)


if __name__ == "__main__":
    trio.run(_serve, Path(sys.argv[1]), int(sys.argv[2]), float(sys.argv[3]))
