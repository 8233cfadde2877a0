"""Turn a patch into an ordinary update, so that the writer checks the whole new record before it is stored."""

import threading
from dataclasses import replace

import trio

from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.grants import GrantedRecord
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.disclosure.trail import LogEntry
from p2pledger.gateway.errors import NO_SCOPE, TOO_SLOW
from p2pledger.gateway.formats.patches import Patch, require_no_new_flaws
from p2pledger.gateway.sources.source import RecordSource
from p2pledger.gateway.writes.changed_record import read_changed
from p2pledger.gateway.writes.stored import (
    RESOURCE_BYTES_MAX,
    VERSION_CONFLICT,
    WriteRequest,
    is_outdated,
    meta_version,
    parse_resource,
)
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.service.http.errors import Fault, RequestError

_BAD_RESULT = Fault(400, "invalid", "A patch cannot change a record's id, or make it larger than 16 MiB.")


async def patched(
    records: RecordSource, query: RecordQuery, request: WriteRequest
) -> tuple[GrantedRecord, WriteRequest]:
    """Read the record that a patch names, and return it with the update of exactly that version. Raises RequestError.

    Whether a patch applies tells something about the record, so this is logged as a read.
    """
    assert request.identifier is not None
    patch, kind = Patch.parse(request.data), request.resource_type
    page = await read_changed(records, query, (kind, request.identifier), request.match)
    released = await gate.release(query, LogEntry("read"), page)
    (record,) = released.matches
    return record, await as_update(query, request, patch, record.item)


async def as_update(query: RecordQuery, request: WriteRequest, patch: Patch, item: ExtractedResource) -> WriteRequest:
    """Return the update that a patch makes of exactly this version. Raises RequestError."""
    if not query.caller.scopes.permit("u", item.resource):
        raise RequestError(NO_SCOPE)
    version = meta_version(item)
    if version is None or is_outdated(version, request.match, None):
        raise RequestError(VERSION_CONFLICT)
    data = await _applied(patch, item.data)
    if (
        len(data) > RESOURCE_BYTES_MAX
        or parse_resource(data, item.resource_type).resource.get("id") != request.identifier
    ):
        raise RequestError(_BAD_RESULT)
    await trio.to_thread.run_sync(require_no_new_flaws, item.data, data)
    return replace(request, method="PUT", data=data, match=f'W/"{version}"')


async def _applied(patch: Patch, data: bytes) -> bytes:
    """Apply a patch in a thread, which stops after its current operation if the request times out."""
    is_over = threading.Event()

    def checkpoint() -> None:
        if is_over.is_set():
            raise RequestError(TOO_SLOW)

    try:
        return await trio.to_thread.run_sync(patch.applied_to, data, checkpoint, abandon_on_cancel=True)
    finally:
        is_over.set()
