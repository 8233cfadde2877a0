"""Send a write to the upstream server, and work out from its reply what it has stored.

A status alone is never trusted. A server may answer 200 to a transaction of which it has refused an entry, and a proxy
may answer 200 with its sign-in page. A record counts as stored only if the whole reply says so. The server's texts may
mention other records, so they are never passed on.
"""

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import httpx2

from p2pledger.gateway.errors import NO_METHOD, NO_UPSTREAM
from p2pledger.gateway.files.content import MIB, PREPARATION_S
from p2pledger.gateway.files.large_json import TextWithFiles
from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.upstream.client import CONSISTENT, Upstream, upstream_fault
from p2pledger.gateway.writes.sent_bundles import EntryRequest
from p2pledger.gateway.writes.stored import ETAG, VERSION_CONFLICT, Stored
from p2pledger.service.http.errors import FHIR_JSON, Fault, RequestError
from p2pledger.service.http.transport import WAIT_S

_HEADERS = {"Content-Type": FHIR_JSON, "Accept": FHIR_JSON, "Prefer": "return=minimal", **CONSISTENT}
_REPLY_BYTES_MAX = 64 * 1024 * 1024
"""A server may send back all that was written, which is at most a quarter of this."""
_ID = re.compile(r"[A-Za-z0-9.-]{1,256}")
_LOCATION = re.compile(rf"(?:^|/)([A-Z][A-Za-z]+)/({_ID.pattern})(?:/_history/{_ID.pattern})?/?(?:\?.*)?$")
_STATUS = re.compile(r"\s*([1-5][0-9][0-9])(?![0-9])")
_REFUSED = Fault(422, "invalid", "The upstream server has rejected this resource.")
_FORBIDDEN = Fault(403, "forbidden", "The upstream server does not allow the gateway to write this resource.")
_UNCONFIRMED = Fault(
    502,
    "exception",
    "The upstream server has not confirmed this write. Look for the record before you send it again.",
)
_REFERRED_TO = Fault(
    409, "conflict", "The upstream server has refused to delete this, because it has changed or records refer to it."
)
_FAULTS = {403: _FORBIDDEN, 405: NO_METHOD, 409: VERSION_CONFLICT, 412: VERSION_CONFLICT, 501: NO_METHOD}
_PARTLY_STORED = Fault(
    422,
    "invalid",
    "This transaction was not processed as a whole. The following issues say which entries are stored; do not send "
    "those again.",
)


@dataclass(frozen=True, slots=True)
class EntryResult:
    """What became of one entry of a transaction."""

    fault: Fault | None
    """None if the entry was stored. With a status of 500 or more, it may have been."""
    location: str | None = None
    """The stored record's `Type/id`."""
    tag: str | None = None
    is_created: bool = False

    @property
    def response(self) -> dict[str, str]:
        """The `response` element of a stored entry."""
        elements = {"status": "201 Created" if self.is_created else "200 OK", "location": self.location}
        return {name: value for name, value in (elements | {"etag": self.tag}).items() if value is not None}


@dataclass(frozen=True, slots=True)
class _FailedTransaction(Fault):
    """An error response that also says what became of each entry."""

    results: tuple[EntryResult, ...] = ()

    @property
    def body(self) -> bytes:
        whole = {"severity": "error", "code": self.issue, "details": {"text": self.text}}
        issues = [whole, *(_issue(place, one) for place, one in enumerate(self.results))]
        return json.dumps({"resourceType": "OperationOutcome", "issue": issues}).encode()


async def send_record(upstream: Upstream, request: EntryRequest, data: TextWithFiles) -> Stored:
    """Create, update or delete one record. Raises RequestError unless the server confirms that it has."""
    condition = {} if request.if_match is None else {"If-Match": request.if_match}
    status, headers, body = await _send(upstream, request.method, f"{upstream.base}/{request.url}", data, condition)
    _require_success(status, headers, [request])
    location, resource = headers.get("location") or headers.get("content-location", ""), _parsed(body)
    tag = headers.get("etag", "")
    if body.strip() and resource is None and not _LOCATION.search(location):
        raise RequestError(_UNCONFIRMED)
    result = _judged(request, status, location, tag, [resource])
    if result.fault is not None:
        raise RequestError(result.fault)
    return Stored(result.location and result.location.partition("/")[2], result.tag)


async def send_transaction(
    upstream: Upstream, requests: Sequence[EntryRequest], data: TextWithFiles
) -> list[EntryResult]:
    """Send a transaction, and return what became of each entry. Raises RequestError if it has failed as a whole."""
    status, headers, body = await _send(upstream, "POST", upstream.base, data, {})
    _require_success(status, headers, requests)
    entries = (_parsed(body) or {}).get("entry")
    if status != 200 or not isinstance(entries, list) or len(entries) != len(requests):
        raise RequestError(_UNCONFIRMED)
    return [_entry_result(request, entry) for request, entry in zip(requests, entries, strict=True)]


def require_all_stored(results: Sequence[EntryResult]) -> None:
    """Raise RequestError, with an issue for each entry, unless all were stored.

    A client takes status 200 for the success of a whole transaction. It may also repeat one after a server error, so a
    transaction of which a part is stored gets 422.
    """
    faults = [one.fault for one in results if one.fault is not None]
    if not faults:
        return
    whole = _PARTLY_STORED if len(faults) < len(results) else max(faults, key=lambda one: one.status)
    raise RequestError(_FailedTransaction(whole.status, whole.issue, whole.text, whole.retry_s, results=(*results,)))


def _require_success(status: int, headers: Mapping[str, str], requests: Sequence[EntryRequest]) -> None:
    if status == 409 and any(one.method == "DELETE" for one in requests):
        raise RequestError(_REFERRED_TO)
    if status >= 300:
        raise RequestError(_fault_of(status, headers))


def _issue(place: int, result: EntryResult) -> Mapping[str, object]:
    where = {"expression": [f"Bundle.entry[{place}]"]}
    if result.fault is not None:
        return {"severity": "error", "code": result.fault.issue, "details": {"text": result.fault.text}, **where}
    text = "This entry is stored." if result.location is None else f"This entry is stored as {result.location}."
    return {"severity": "information", "code": "informational", "details": {"text": text}, **where}


def _entry_result(request: EntryRequest, entry: object) -> EntryResult:
    def element(*path: str) -> Any:
        return next(values_at(entry, path), "")

    stated = _STATUS.match(str(element("response", "status")))
    if stated is None:
        return EntryResult(_UNCONFIRMED)
    if int(stated[1]) >= 300:
        fault = _fault_of(int(stated[1]), {})
        # The whole transaction may get 422, so only this text can tell the writer that the entry may be stored.
        return EntryResult(fault if fault.status < 500 else _UNCONFIRMED)
    resources = [element("response", "outcome"), element("resource")]
    location, tag = str(element("response", "location")), str(element("response", "etag"))
    return _judged(request, int(stated[1]), location, tag, resources)


def _judged(request: EntryRequest, status: int, location: str, tag: str, resources: Sequence[object]) -> EntryResult:
    """Check that the rest of a reply agrees with its successful status."""
    kind, _, chosen = request.url.partition("/")
    returned = [one for one in resources if isinstance(one, dict)]
    severities = [value for one in returned for value in values_at(one, ["issue", "severity"])]
    if status not in (200, 201, 204) or "error" in severities or "fatal" in severities:
        return EntryResult(_UNCONFIRMED)
    names = [(str(one["resourceType"]), str(one["id"])) for one in returned if _is_record(one)]
    names = [(found[1], found[2])] if (found := _LOCATION.search(location)) else names
    if any(one != kind or (chosen and identifier != chosen) for one, identifier in names):
        return EntryResult(_UNCONFIRMED)
    identifier = chosen or next((one for _, one in names), None)
    if identifier is None and status != 201:
        return EntryResult(_UNCONFIRMED)
    return EntryResult(None, identifier and f"{kind}/{identifier}", tag if ETAG.fullmatch(tag) else None, status == 201)


def _is_record(resource: Mapping[str, Any]) -> bool:
    has_id = isinstance(resource.get("id"), str) and _ID.fullmatch(resource["id"]) is not None
    return has_id and resource.get("resourceType") not in (None, "OperationOutcome")


def _fault_of(status: int, headers: Mapping[str, str]) -> Fault:
    """Return the gateway's answer to an error status. It is below 500 only if nothing can have been stored."""
    if status in (429, 503):
        return upstream_fault(status, headers)
    return _FAULTS.get(status, _REFUSED if 400 <= status < 500 and status not in (401, 408) else NO_UPSTREAM)


def _parsed(body: bytes) -> dict[str, Any] | None:
    """Return the resource in a body, or None if it has something else."""
    try:
        value = json.loads(body)
    except ValueError, RecursionError:
        return None
    return value if isinstance(value, dict) else None


async def _send(
    upstream: Upstream, method: str, url: str, data: TextWithFiles, headers: Mapping[str, str]
) -> tuple[int, Mapping[str, str], bytes]:
    """Return a reply's status, headers and body. The request's memory limit does not apply, since it is too late."""
    body, headers = bytearray(), {**_HEADERS, **headers}
    if data.size > MIB and data.files:
        headers["Content-Length"], patience = str(data.size), {WAIT_S: PREPARATION_S}
        sending = upstream.http.stream(method, url, content=data, headers=headers, extensions=patience)
    else:
        sending = upstream.http.stream(method, url, content=b"".join(data.chunks()), headers=headers)
    try:
        async with sending as reply:
            async for part in reply.aiter_bytes():
                body += part
                if len(body) > _REPLY_BYTES_MAX:
                    raise RequestError(_UNCONFIRMED)
            return int(reply.status_code), reply.headers, bytes(body)
    except (httpx2.HTTPError, OSError) as error:
        raise RequestError(NO_UPSTREAM) from error
