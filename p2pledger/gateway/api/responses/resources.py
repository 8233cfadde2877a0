"""Write one released record or document, with its version headers, and answer conditional reads."""

import json
import re
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from email.utils import format_datetime, parsedate_to_datetime

from starlette.requests import Request

from p2pledger.gateway.api.responses.reply import HttpReply, headers_of
from p2pledger.gateway.disclosure.gate import Released
from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.search.paging import Parameters
from p2pledger.gateway.search.references import name_of
from p2pledger.gateway.search.subsets import subset
from p2pledger.gateway.urls import BaseUrls
from p2pledger.service.http.errors import FHIR_JSON

_META = ("versionId", "lastUpdated", "profile", "security", "tag")
_VERSION = re.compile(r"[A-Za-z0-9.-]{1,64}")


def resource_reply(request: Request, urls: BaseUrls, released: Released, elements: Parameters = ()) -> HttpReply:
    """Return a record, with only the elements that were asked for, or 304 if the reader already has this version."""
    return conditional_reply(request, released, urls.rewritten(subset(released.matches[0].item, elements).data))


def meta_reply(urls: BaseUrls, released: Released) -> HttpReply:
    """Return the answer of `$meta`: a record's version, profiles, security labels and tags."""
    stored = released.matches[0].item.resource
    meta = {name: stored["meta"][name] for name in _META if any(values_at(stored, ["meta", name]))}
    parameters = {"parameter": [{"name": "return", "valueMeta": meta}]} if meta else {}
    body = json.dumps({"resourceType": "Parameters", **parameters}).encode()
    return HttpReply(urls.rewritten(body), headers_of(released))


def own_resource_reply(urls: BaseUrls, released: Released, status: int = 200) -> HttpReply:
    """Return a Consent or a Subscription, which has no versions."""
    item = released.matches[0].item
    headers = {"Location": urls.url(name_of(item).split("/"))} if status != 200 else {}
    return HttpReply(urls.rewritten(item.data), headers, status=status)


def document_reply(released: Released, media_type: str = FHIR_JSON) -> HttpReply:
    """Return content that is not a stored record."""
    return HttpReply(released.document, headers_of(released), media_type)


def emergency_summary_reply(released: Released, made_ms: int | None = None) -> HttpReply:
    """Return an emergency summary as the patient wrote it: usually a FHIR document, and otherwise text."""
    try:
        is_fhir = "resourceType" in json.loads(released.document)
    except ValueError, TypeError, RecursionError:
        is_fhir = False
    reply = document_reply(released, FHIR_JSON if is_fhir else "text/plain; charset=utf-8")
    if made_ms is None:
        return reply
    made = datetime.fromtimestamp(made_ms / 1000, UTC)
    return replace(reply, headers={**reply.headers, "Last-Modified": format_datetime(made, usegmt=True)})


def conditional_reply(request: Request, released: Released, body: bytes) -> HttpReply:
    """Return this body with the version headers of the released record, or 304."""
    resource, headers = released.matches[0].item.resource, headers_of(released)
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


def _time(text: object) -> datetime | None:
    """Parse a FHIR instant or an HTTP date, to the second. Return None for anything else."""
    for parse in (datetime.fromisoformat, parsedate_to_datetime):
        with suppress(ValueError, OverflowError):
            found = parse(str(text))
            return found.replace(tzinfo=found.tzinfo or UTC, microsecond=0).astimezone(UTC)
    return None
