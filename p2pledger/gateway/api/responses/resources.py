"""Write the response to a read: version headers, conditional reads, and the raw content of a Binary."""

import re
from base64 import b64decode
from contextlib import suppress
from datetime import UTC, datetime
from email.utils import format_datetime, parsedate_to_datetime

from starlette.requests import Request

from p2pledger.gateway.api.middleware import HttpReply
from p2pledger.gateway.api.responses.bundles import Writer
from p2pledger.gateway.disclosure.query import Visible
from p2pledger.gateway.errors import LATER, NO_FORMAT, NO_UPSTREAM
from p2pledger.gateway.search.definitions import values_at
from p2pledger.http.errors import RequestError

_VERSION = re.compile(r"[A-Za-z0-9.-]{1,64}")
_MEDIA_TYPE = re.compile(r"[\w.+-]+/[\w.+-]+(?:;[ -~]*)?", re.ASCII)
_NO_SCRIPTS = {"Content-Security-Policy": "sandbox; default-src 'none'"}
"""An HTML or SVG attachment must not run scripts with the gateway's origin."""


def resource_reply(request: Request, shown: Visible, body: bytes) -> HttpReply:
    """Return a resource that the reader may see, or 304 if the reader already has this version."""
    resource, headers = shown.items[0].resource, dict(LATER if shown.is_journalled else {})
    version = next(values_at(resource, ["meta", "versionId"]), None)
    updated = _time(next(values_at(resource, ["meta", "lastUpdated"]), ""))
    if isinstance(version, str) and _VERSION.fullmatch(version):
        headers["ETag"] = f'W/"{version}"'
    if updated is not None:
        headers["Last-Modified"] = format_datetime(updated, usegmt=True)
    if "if-none-match" in request.headers:
        known = {one.strip().removeprefix("W/") for one in request.headers["if-none-match"].split(",")}
        is_known = "*" in known or ("ETag" in headers and f'"{version}"' in known)
    else:
        since = _time(request.headers.get("if-modified-since", ""))
        is_known = since is not None and updated is not None and updated <= since
    return HttpReply(b"", headers, status=304) if is_known else HttpReply(body, headers)


def binary_reply(request: Request, shown: Visible, writer: Writer) -> HttpReply:
    """Return a Binary as a resource if the request names a FHIR format, and otherwise as its own content."""
    binary, accepted, named = shown.items[0], request.headers.get("accept", ""), request.query_params.get("_format")
    if "json" in (named or "") or (named is None and "fhir+json" in accepted):
        return resource_reply(request, shown, writer.resource(binary))
    if named is not None or "fhir+xml" in accepted:
        raise RequestError(NO_FORMAT)
    try:
        content = b64decode(binary.resource["data"])
    except (KeyError, TypeError, ValueError) as error:
        raise RequestError(NO_UPSTREAM) from error
    stated, reply = str(binary.resource.get("contentType")), resource_reply(request, shown, content)
    media_type = stated if _MEDIA_TYPE.fullmatch(stated) else "application/octet-stream"
    return HttpReply(reply.body, {**reply.headers, **_NO_SCRIPTS, "Content-Type": media_type}, status=reply.status)


def _time(text: object) -> datetime | None:
    """Parse a FHIR instant or an HTTP date, to the second. Return None for anything else."""
    for parse in (datetime.fromisoformat, parsedate_to_datetime):
        with suppress(ValueError, OverflowError):
            found = parse(str(text))
            return found.replace(tzinfo=found.tzinfo or UTC, microsecond=0).astimezone(UTC)
    return None
