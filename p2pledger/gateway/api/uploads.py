"""Receive a request that may have large files: a Binary, or a transaction. Its files go to disk as they arrive."""

from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass
from typing import Any

import msgspec
import trio
from starlette.requests import Request

from p2pledger.gateway.api.handlers import read_resource
from p2pledger.gateway.api.streaming import declared_length
from p2pledger.gateway.files.content import FileContent, FileSpace, FileTooLarge, Scratch
from p2pledger.gateway.files.large_json import FileSplitter, new_token
from p2pledger.gateway.formats.media_types import bare, is_xml
from p2pledger.gateway.writes.documents import NOT_IN_A_BINARY
from p2pledger.gateway.writes.stored import MALFORMED, RESOURCE_BYTES_MAX
from p2pledger.primitives.errors import InvalidInput
from p2pledger.service.http.errors import Fault, RequestError
from p2pledger.service.http.memory import reserve

TOO_LARGE_FOR_A_BATCH = Fault(413, "too-costly", "A batch can have up to 16 MiB. Send large files in a transaction.")
_STALL_S = 30.0
_STALLED = Fault(408, "timeout", f"No more of the request has arrived for {_STALL_S:g} seconds.")
_TOO_LONG = Fault(413, "too-costly", "The request is too long.")
_NOT_BASE64 = Fault(400, "invalid", "The data of a large file is not base64.")
_COMPRESSED = Fault(415, "not-supported", "Send a file's own content without Content-Encoding.")
_FHIR_TYPES = ("application/fhir+json", "application/json+fhir", "application/fhir+xml", "application/xml+fhir")


@dataclass(frozen=True, slots=True)
class Upload:
    """A resource in JSON, in which tokens stand for the long files."""

    data: bytes
    long_files: Mapping[str, FileContent]
    scratch: Scratch


async def receive_resource(request: Request, space: FileSpace, *, may_have_files: bool) -> Upload:
    """Receive a resource. Only plain JSON may be longer than a record, and only by its files. Raises RequestError."""
    scratch, length = Scratch(space), declared_length(request)
    is_plain = "content-encoding" not in request.headers and not is_xml(request.headers.get("content-type", ""))
    if not may_have_files or not is_plain or (length is not None and length <= RESOURCE_BYTES_MAX):
        if length is not None and length > RESOURCE_BYTES_MAX:
            raise RequestError(_TOO_LONG)
        return Upload(await read_resource(request, RESOURCE_BYTES_MAX), {}, scratch)
    if length is not None and length > space.body_bytes_max:
        raise FileTooLarge(space.too_large)
    chunks, start = _chunks(request), bytearray()
    while length is None and len(start) <= RESOURCE_BYTES_MAX:  # A short body is read as always, whatever its data.
        if (chunk := await anext(chunks, None)) is None:
            return Upload(bytes(start), {}, scratch)
        reserve(len(chunk))
        start += chunk
    splitter, received = FileSplitter(scratch), len(start)
    try:
        while start:
            splitter.feed(bytes(start[: 2**20]))
            del start[: 2**20]
        async for chunk in chunks:
            before, received = len(splitter.rest), received + len(chunk)
            splitter.feed(chunk)
            if received > space.body_bytes_max or len(splitter.rest) > RESOURCE_BYTES_MAX:
                raise RequestError(space.too_large if received > space.body_bytes_max else NOT_IN_A_BINARY)
            reserve(len(splitter.rest) - before)
    except InvalidInput as error:
        raise RequestError(_NOT_BASE64) from error
    return Upload(bytes(splitter.rest), splitter.files, scratch)


async def receive_binary(request: Request, space: FileSpace) -> tuple[dict[str, Any], Upload]:
    """Receive a Binary: as a resource if the request has a FHIR media type, and otherwise as its content."""
    media_type = request.headers.get("content-type") or "application/octet-stream"
    if bare(media_type) in (*_FHIR_TYPES, "application/json"):
        upload = await receive_resource(request, space, may_have_files=True)
        if (resource := _object(upload.data)).get("resourceType") == "Binary":
            if not upload.long_files.keys() <= {str(resource.get("data"))}:
                raise RequestError(NOT_IN_A_BINARY)
            return resource, upload
        if upload.long_files or ("resourceType" not in resource and bare(media_type) != "application/json"):
            raise RequestError(NOT_IN_A_BINARY if upload.long_files else MALFORMED)
        # Any other resource, such as a FHIR document, is itself the content. XML has become JSON by now.
        media_type = "application/fhir+json" if is_xml(media_type) else media_type
        scratch, content = upload.scratch, FileContent(upload.scratch, upload.data)
    else:
        scratch = Scratch(space)
        content = await _content(request, space, scratch)
    token, context = new_token(), request.headers.get("x-security-context")
    resource = {"resourceType": "Binary", "contentType": media_type}
    resource |= {"securityContext": {"reference": context}} if context else {}
    return resource | {"data": token}, Upload(b"", {token: content}, scratch)


async def _content(request: Request, space: FileSpace, scratch: Scratch) -> FileContent:
    if request.headers.get("content-encoding", "identity").lower() != "identity":
        raise RequestError(_COMPRESSED)
    if (declared_length(request) or 0) > space.bytes_max:
        raise FileTooLarge(space.too_large)
    content = FileContent(scratch)
    async for chunk in _chunks(request):
        content.append(chunk)
    return content


def _object(data: bytes) -> dict[str, Any]:
    try:
        found = msgspec.json.decode(data)
    except (msgspec.DecodeError, RecursionError) as error:
        raise RequestError(MALFORMED) from error
    return found if isinstance(found, dict) else {}


async def _chunks(request: Request) -> AsyncIterator[bytes]:
    """Yield the body. Its request has a long time limit, so a sender that stalls needs a limit of its own."""
    chunks = request.stream()
    while True:
        with trio.move_on_after(_STALL_S) as waiting:
            chunk = await anext(chunks, None)
        if waiting.cancelled_caught:
            raise RequestError(_STALLED)
        if chunk is None:
            return
        yield chunk
