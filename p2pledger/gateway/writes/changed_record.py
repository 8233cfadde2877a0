"""Read the record that a patch changes. In a vault, only its version may tell it from another with the same id."""

from p2pledger.gateway.disclosure.gate import Page
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.sources.same_ids import SeveralRecords
from p2pledger.gateway.sources.source import RecordSource
from p2pledger.gateway.writes.stored import ETAG, VERSION_CONFLICT
from p2pledger.service.http.errors import RequestError


async def read_changed(records: RecordSource, query: RecordQuery, name: tuple[str, str], tag: str | None) -> Page:
    """Return the record with this type and id, and among several, the one with this ETag. Raises RequestError."""
    try:
        return await records.read(query, *name)
    except SeveralRecords as several:
        version = ETAG.fullmatch((tag or "").strip())
        if version is None:
            raise
        if version[1] not in several.versions:
            raise RequestError(VERSION_CONFLICT) from several
        return await records.read(query, *name, "_history", version[1])
