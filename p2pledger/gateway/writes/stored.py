"""Define what the writers of both modes share: their interface, their result, and the parsing of request bodies."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

from p2pledger.fhir.spans import ExtractedResource, read
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.errors import NO_METHOD
from p2pledger.gateway.r4 import Interface
from p2pledger.http.errors import Fault, RequestError
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.text import text_of

RESOURCE_BYTES_MAX = 16 * 1024 * 1024
ETAG = re.compile(r'(?:W/)?"([A-Za-z0-9.-]{1,64})"')
MALFORMED = Fault(400, "invalid", "The body is not a resource with the type and id that the URL names.")
BAD_REFERENCE = Fault(422, "not-found", "The record refers to something that does not exist or that you may not see.")
VERSION_CONFLICT = Fault(
    412, "conflict", "The record may have changed. Read it again, and send its version in If-Match."
)


@dataclass(frozen=True, slots=True)
class Stored:
    """The result of a write."""

    identifier: str | None
    tag: str | None
    """The ETag of the stored version."""
    is_new: bool = True
    """False if a conditional create found that the record exists."""
    is_created_by_put: bool = False


class RecordWriter(Protocol):
    """Creates and updates records. All methods raise RequestError."""

    async def offered(self, interface: Interface) -> Interface:
        """Return the part of the interface that works at the moment."""

    async def create(self, query: RecordQuery, resource_type: str, data: bytes) -> Stored:
        """Create a record."""

    async def create_unless_exists(self, query: RecordQuery, resource_type: str, data: bytes, condition: str) -> Stored:
        """Create a record unless the writer can see one that matches an `If-None-Exist` query."""

    async def update(
        self, query: RecordQuery, resource_type: str, identifier: str, data: bytes, match: str | None
    ) -> Stored:
        """Replace a record, provided that the caller has read its latest version."""

    async def transact(self, query: RecordQuery, data: bytes) -> Sequence[Mapping[str, str]]:
        """Carry out a transaction, and return each entry's status, location and version."""


class ReadOnly:
    """Refuses every change to records. The interface normally refuses these first."""

    async def offered(self, interface: Interface) -> Interface:
        """Return the interface unchanged."""
        return interface

    async def create(self, query: RecordQuery, resource_type: str, data: bytes) -> Stored:
        raise RequestError(NO_METHOD)

    async def create_unless_exists(self, query: RecordQuery, resource_type: str, data: bytes, condition: str) -> Stored:
        raise RequestError(NO_METHOD)

    async def update(
        self, query: RecordQuery, resource_type: str, identifier: str, data: bytes, match: str | None
    ) -> Stored:
        raise RequestError(NO_METHOD)

    async def transact(self, query: RecordQuery, data: bytes) -> Sequence[Mapping[str, str]]:
        raise RequestError(NO_METHOD)


def parse_resource(data: bytes, resource_type: str) -> ExtractedResource:
    """Parse one resource of this type. Raises MALFORMED."""
    try:
        found = list(read([text_of(data, "resource", 2 * RESOURCE_BYTES_MAX)]))
    except InvalidInput as error:
        raise RequestError(MALFORMED) from error
    if len(found) != 1 or not isinstance(found[0], ExtractedResource) or found[0].resource_type != resource_type:
        raise RequestError(MALFORMED)
    return found[0]


def version_read(match: str | None, item: ExtractedResource) -> str | None:
    """Return the version that the caller has read, from `If-Match` or else from the resource's `meta`."""
    if match is None:
        return meta_version(item)
    found = ETAG.fullmatch(match.strip())
    return None if found is None else found[1]


def meta_version(item: ExtractedResource) -> str | None:
    """Return the version in a resource's `meta`."""
    meta = item.resource.get("meta")
    version = meta.get("versionId") if isinstance(meta, dict) else None
    return version if isinstance(version, str) else None
