"""Put a finished response into the format that its client has asked for. Everything before this step is JSON."""

import zlib
from collections.abc import Collection
from dataclasses import replace
from functools import partial
from typing import Any

import trio
from starlette.requests import Request

from p2pledger.gateway.api.responses.reply import HttpReply
from p2pledger.gateway.formats.media_types import accepts_gzip, is_xml, negotiate
from p2pledger.gateway.search.definitions import values_at
from p2pledger.health.fhir.patching import exact_json
from p2pledger.service.http.errors import FHIR_JSON, Fault, RequestError

_QUICK_BYTES = 16 * 1024
"""A response up to this size is converted without switching to a thread."""
_PLAIN_BYTES_MAX, _QUICK_GZIP_BYTES = 256, 256 * 1024
"""A response up to the first size is not worth compressing, and one up to the second is not worth a thread."""
_NO_SCRIPTS = {"Content-Security-Policy": "sandbox; default-src 'none'"}
"""A browser would run the scripts in a narrative, with the gateway's origin."""


def media_type_for(request: Request, other_formats: Collection[str] = ()) -> str | None:
    """Return the media type for the resource in a response, or None if the client accepts none."""
    accepted = request.query_params.get("_format") or request.headers.get("accept") or "*/*"
    is_file = request.scope["path"].endswith("/Binary")  # Its XML is a document, and says nothing about the client.
    return negotiate(accepted, "" if is_file else request.headers.get("content-type", ""), other_formats)


async def formatted(request: Request, reply: HttpReply, media_type: str) -> HttpReply:
    """Return a response in this media type, if its body is a resource. Raises RequestError if XML cannot hold it."""
    if media_type == FHIR_JSON or reply.media_type != FHIR_JSON or "Content-Type" in reply.headers:
        return reply
    if not is_xml(media_type) or not reply.body:
        return replace(reply, media_type=media_type)
    from p2pledger.gateway.formats import fhir_xml  # Most gateways never need to load lxml.

    def convert() -> bytes:
        resource = exact_json.load(reply.body)
        if "_format" in request.query_params:
            _keep_format(resource)
        try:
            return fhir_xml.to_xml(resource)
        except fhir_xml.NotConvertible as error:
            if name := fhir_xml.unconvertible_entry(resource):
                raise fhir_xml.NotConvertible(f"in {name}, {error}") from error
            raise

    try:
        body = convert() if len(reply.body) <= _QUICK_BYTES else await trio.to_thread.run_sync(convert)
    except (fhir_xml.NotConvertible, ValueError) as error:
        if request.method not in ("GET", "HEAD") or reply.status >= 400:
            return reply  # Something may have been stored, and an error would make the client send it again.
        reason = str(error) if isinstance(error, fhir_xml.NotConvertible) else "its JSON is not valid"
        raise RequestError(
            Fault(406, "not-supported", f"XML cannot hold this answer: {reason}. Ask for JSON.")
        ) from error
    return replace(reply, body=body, media_type=media_type, headers={**reply.headers, **_NO_SCRIPTS})


async def compressed(request: Request, reply: HttpReply) -> HttpReply:
    """Return a response in gzip, if its body is a resource and its client accepts that. Files stay as they are."""
    is_resource = "fhir" in reply.media_type and "Content-Type" not in reply.headers and reply.stream is None
    is_worthwhile = is_resource and reply.status < 300 and len(reply.body) > _PLAIN_BYTES_MAX
    if not is_worthwhile or not accepts_gzip(request.headers.get("accept-encoding", "")):
        return reply
    compress = partial(zlib.compress, reply.body, level=1, wbits=31)
    body = compress() if len(reply.body) <= _QUICK_GZIP_BYTES else await trio.to_thread.run_sync(compress)
    return replace(reply, body=body, headers={**reply.headers, "Content-Encoding": "gzip"})


def _keep_format(resource: Any) -> None:
    """Make the links of a page lead to XML too, for a client that does not say so in `Accept`."""
    if isinstance(resource, dict) and resource.get("type") in ("searchset", "history"):
        for link in values_at(resource, ["link"]):
            link["url"] += f"{'&' if '?' in link['url'] else '?'}_format=xml"
