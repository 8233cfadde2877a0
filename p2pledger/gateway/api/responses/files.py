"""Write the responses about files. A released file is sent as its content or as a Binary, and streamed if large."""

import json
import re
from collections.abc import Iterable
from dataclasses import replace

from starlette.requests import Request

from p2pledger.gateway.api.responses.reply import HttpReply, with_unknown_label
from p2pledger.gateway.api.responses.resources import conditional_reply
from p2pledger.gateway.api.responses.writes import WriteReply
from p2pledger.gateway.api.streaming import TOO_LARGE_TO_EMBED
from p2pledger.gateway.disclosure.gate import Released
from p2pledger.gateway.disclosure.grants import GrantedRecord
from p2pledger.gateway.errors import NO_FORMAT
from p2pledger.gateway.files.binary import BinaryFile
from p2pledger.gateway.files.content import IN_MEMORY_MAX
from p2pledger.gateway.files.large_json import TextWithFiles, new_token
from p2pledger.gateway.files.uploader import without_uploader
from p2pledger.gateway.formats.media_types import is_xml, negotiate
from p2pledger.gateway.urls import BaseUrls
from p2pledger.gateway.writes.documents import Submission
from p2pledger.health.fhir.file_contents import without_content
from p2pledger.health.fhir.patching import exact_json
from p2pledger.health.fhir.spans import Resource
from p2pledger.service.http.errors import Fault, RequestError
from p2pledger.service.http.memory import reserve
from p2pledger.service.http.portal_wire import VERIFIED_CALLER

EXAMINED_HEADER = "Content-Examined"
"""Says whether the file's own codes have gone into its labels: `yes` or `no`."""
NOT_EXAMINED = {
    "resourceType": "OperationOutcome",
    "issue": [
        {
            "severity": "information",
            "code": "informational",
            "details": {
                "text": "The file is stored, but its content cannot be examined for sensitive information. "
                "If it is sensitive, say so in the securityLabel of its DocumentReference."
            },
        }
    ],
}
_UNLINKED = {
    "resourceType": "OperationOutcome",
    "issue": [
        {
            "severity": "warning",
            "code": "not-found",
            "details": {
                "text": "The record is stored, but its references to other servers are kept only as text. "
                "It inherits no labels from those records, and replaces none of them."
            },
        }
    ],
}
_MEDIA_TYPE = re.compile(r"[\w.+-]+/[\w.+-]+(?: *;[ -~]*)?", re.ASCII)
_FHIR_FORMAT = re.compile(r"fhir\+(json|xml)|(json|xml)\+fhir", re.IGNORECASE)
_NO_SCRIPTS = {"Content-Security-Policy": "sandbox; default-src 'none'"}
"""An HTML or SVG attachment must not run scripts with the gateway's origin."""
_TOO_LARGE = Fault(413, "too-costly", "This file is larger than its gateway allows (limits.document_mib).")
_NO_DATA = Fault(502, "exception", "This Binary is stored without its data.")


def binary_reply(request: Request, urls: BaseUrls, released: Released) -> HttpReply:
    """Return a Binary as a resource if the request names a FHIR format, and otherwise as its own content."""
    record = released.matches[0]
    file, resource_type = record.file, _format_of_resource(request)
    assert file is not None, "every source returns a Binary with its file"
    if file.is_too_large:
        raise RequestError(_TOO_LARGE)
    reply = conditional_reply(request, released, b"")
    headers = {**reply.headers, **_examined(file)}
    is_large = file.content is not None and file.content.size > IN_MEMORY_MAX
    if resource_type is not None:
        text = binary_text(record, with_data=True)
        text = replace(text, text=urls.rewritten(text.text))
        if is_large:  # The middleware converts only what is in memory.
            text, headers["Content-Type"] = _in_format(text, resource_type), resource_type
        size, chunks = text.size, text.chunks()
    elif file.content is None:
        raise RequestError(_NO_DATA)
    else:
        stated = str(record.item.resource.get("contentType"))
        headers |= {
            **_NO_SCRIPTS,
            "Content-Type": stated if _MEDIA_TYPE.fullmatch(stated) else "application/octet-stream",
        }
        size, chunks = file.content.size, file.content.chunks()
    if reply.status == 304:
        return replace(reply, headers=headers)
    if not is_large:
        reserve(size)
        return HttpReply(b"".join(chunks), headers)
    if VERIFIED_CALLER in request.scope:  # An answer to the portal is one message.
        raise RequestError(TOO_LARGE_TO_EMBED)
    return HttpReply(b"", {**headers, "Content-Length": str(size)}, stream=chunks)


def stored_file_reply(reply: WriteReply, sent: Resource, file: BinaryFile, preferred: str | None) -> HttpReply:
    """Return the response to the upload of a file, which never repeats its data."""
    if preferred == "minimal":
        answer = reply.minimal()
    elif preferred == "operationoutcome":
        answer = reply.outcome(None if file.findings.is_examined else NOT_EXAMINED)
    else:
        answer = reply.echo(json.dumps(without_content(sent)).encode())
    return replace(answer, headers={**answer.headers, **_examined(file)})


def outcomes_of(sent: Submission, with_unknown_labels: Iterable[int]) -> dict[int, Resource]:
    """Return what the sender of a transaction should know about its entries, by their positions."""
    found: dict[int, Resource] = dict.fromkeys(sent.unexamined, NOT_EXAMINED)
    found |= dict.fromkeys(sent.unlinked, _UNLINKED)
    return found | {place: with_unknown_label(found.get(place)) for place in with_unknown_labels}


def _examined(file: BinaryFile) -> dict[str, str]:
    return {EXAMINED_HEADER: "yes" if file.findings.is_examined else "no"}


def binary_text(record: GrantedRecord, *, with_data: bool) -> TextWithFiles:
    """Return a Binary in JSON, without what the gateway has added to it."""
    resource, token = without_uploader(without_content(record.item.resource)), new_token()
    content = record.file.content if record.file is not None and with_data else None
    if content is None or not content.size:
        return TextWithFiles(json.dumps(resource).encode())
    return TextWithFiles(json.dumps(resource | {"data": token}).encode(), {token: content})


def _format_of_resource(request: Request) -> str | None:
    """Return the format in which the Binary is wanted, or None for its content. Plain XML or JSON means the content."""
    accepted, named = request.headers.get("accept", ""), request.query_params.get("_format")
    if named is None and not _FHIR_FORMAT.search(accepted):
        return None
    if (found := negotiate(named or accepted)) is None:
        raise RequestError(NO_FORMAT)
    return found


def _in_format(text: TextWithFiles, media_type: str) -> TextWithFiles:
    if not is_xml(media_type):
        return text
    from p2pledger.gateway.formats import fhir_xml  # Most gateways never need to load lxml.

    try:
        return replace(text, text=fhir_xml.to_xml(exact_json.load(text.text)))
    except fhir_xml.NotConvertible as error:
        raise RequestError(NO_FORMAT) from error
