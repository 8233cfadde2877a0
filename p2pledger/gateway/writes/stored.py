"""Define what the writers of both modes share: their interface, requests and results, and the parsing of bodies."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Literal, Protocol, TypeAlias

from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.errors import NO_METHOD
from p2pledger.gateway.files.binary import NO_FILES, Files
from p2pledger.gateway.r4 import Interface
from p2pledger.health.fhir.inheritance import sources
from p2pledger.health.fhir.spans import ExtractedResource, read
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.text import text_of
from p2pledger.service.http.errors import Fault, RequestError

Method: TypeAlias = Literal["POST", "PUT", "PATCH", "DELETE"]
RESOURCE_BYTES_MAX = 16 * 1024 * 1024
ETAG = re.compile(r'(?:W/)?"([A-Za-z0-9.-]{1,64})"')
MALFORMED = Fault(400, "invalid", "The body is not a resource with the type and id that the URL names.")
BAD_REFERENCE = Fault(422, "not-found", "The record refers to something that does not exist or that you may not see.")
ONLY_A_NUMBER = Fault(
    422, "invalid", "The record names its patient only by an identifier. Add a reference to her Patient resource."
)
OTHERS_NUMBER = Fault(
    422,
    "invalid",
    "The identifier in the reference to the patient belongs to another patient. Correct the reference or the "
    "identifier, or merge the two if they are one person. Nothing was stored.",
)
OTHERS_VISIT = Fault(
    422,
    "invalid",
    "The record names a visit of another patient. Correct the patient or the visit. If both are right, as for a donor, "
    "give this patient an Encounter that is 'partOf' that visit. Nothing was stored.",
)
VERSION_CONFLICT = Fault(
    412, "conflict", "The record may have changed. Read it again, and send its version in If-Match."
)


@dataclass(frozen=True, slots=True)
class WriteRequest:
    """One change that a client asks for, alone or as an entry of a transaction."""

    method: Method
    resource_type: str
    identifier: str | None = None
    data: bytes = b""
    """The resource or the patch, in JSON."""
    match: str | None = None
    """The value of `If-Match`."""
    condition: str | None = None
    """The query of a conditional request: the one in its URL, or for a create `If-None-Exist`."""
    full_url: str = ""
    """The name by which the other entries of a transaction refer to the record."""
    is_as_sent: bool = True
    """False once the gateway has resolved a reference in `data`."""


@dataclass(frozen=True, slots=True)
class Stored:
    """The result of a write."""

    identifier: str | None
    tag: str | None
    """The ETag of the stored version."""
    is_new: bool = True
    """False if a conditional create found that the record exists."""
    is_created_by_put: bool = False
    is_as_sent: bool = True
    """False if the record is not the request's body, as after a patch or with conditional references."""
    has_kept_labels: bool = False
    """Whether the record has labels of its earlier version that the request's body lacks."""
    chart: str | None = None
    """The patient in whose chart to read the record back, if its id does not tell."""


class RecordWriter(Protocol):
    """Changes records. All methods raise RequestError."""

    async def offered(self, interface: Interface) -> Interface:
        """Return the part of the interface that works at the moment."""

    async def write(self, query: RecordQuery, request: WriteRequest, files: Files = NO_FILES) -> Stored:
        """Create, update, patch or delete one record."""

    async def transact(self, query: RecordQuery, data: bytes, files: Files = NO_FILES) -> Sequence[Mapping[str, str]]:
        """Carry out a transaction, and return each entry's status, location and version."""


class ReadOnly:
    """Refuses every change to records. The interface normally refuses these first."""

    async def offered(self, interface: Interface) -> Interface:
        """Return the interface unchanged."""
        return interface

    async def write(self, query: RecordQuery, request: WriteRequest, files: Files = NO_FILES) -> Stored:
        raise RequestError(NO_METHOD)

    async def transact(self, query: RecordQuery, data: bytes, files: Files = NO_FILES) -> Sequence[Mapping[str, str]]:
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


def is_outdated(version: str, match: str | None, item: ExtractedResource | None) -> bool:
    """Return whether the caller has read another version, by `If-Match` or else by the `meta` of what it sends.

    A caller that names no version means whichever is the latest.
    """
    if match is None:
        return item is not None and meta_version(item) not in (None, version)
    found = ETAG.fullmatch(match.strip())
    return match.strip() != "*" and (found is None or found[1] != version)


def meta_version(item: ExtractedResource) -> str | None:
    """Return the version in a resource's `meta`."""
    meta = item.resource.get("meta")
    version = meta.get("versionId") if isinstance(meta, dict) else None
    return version if isinstance(version, str) else None


def checked_sources(item: ExtractedResource) -> frozenset[tuple[str | None, str]]:
    """Return a record's `sources`. Its `encounter` names a visit even if it states no type."""
    visit = item.resource.get("encounter")
    if not isinstance(visit, dict) or "type" in visit or "identifier" not in visit:
        return sources(item)
    typed = {**item.resource, "encounter": visit | {"type": "Encounter"}}
    with_type = {name for _, name in sources(ExtractedResource(0, item.data, typed))}
    return frozenset(one for one in sources(item) if one[1] in with_type)
