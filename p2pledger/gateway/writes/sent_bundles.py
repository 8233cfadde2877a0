"""Parse the `transaction` and `batch` Bundles that clients send."""

from collections.abc import Mapping
from typing import Literal
from uuid import NAMESPACE_URL, uuid5

import msgspec

from p2pledger.health.fhir.resources import objects_in
from p2pledger.primitives.codec import prepared
from p2pledger.service.http.errors import Fault, RequestError

ENTRIES_MAX = 1_000
MALFORMED_BUNDLE = Fault(400, "invalid", f"The body is not a Bundle of 1 to {ENTRIES_MAX} supported requests.")


class EntryRequest(msgspec.Struct, omit_defaults=True):
    """The `request` element of an entry."""

    method: Literal["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE"]
    url: str
    if_match: str | None = msgspec.field(default=None, name="ifMatch")
    if_none_exist: str | None = msgspec.field(default=None, name="ifNoneExist")
    if_none_match: str | None = msgspec.field(default=None, name="ifNoneMatch")
    if_modified_since: str | None = msgspec.field(default=None, name="ifModifiedSince")

    @property
    def is_read(self) -> bool:
        """Whether this is a read or a search, which may be sent by POST."""
        is_search = self.method == "POST" and self.url.partition("?")[0].endswith("/_search")
        return is_search or self.method in ("GET", "HEAD")


class SentEntry(msgspec.Struct, omit_defaults=True):
    """One entry of a Bundle."""

    request: EntryRequest
    resource: msgspec.Raw = msgspec.Raw()
    """The resource's exact text; empty if the entry has none."""
    full_url: str = msgspec.field(default="", name="fullUrl")


class SentBundle(msgspec.Struct, tag_field="resourceType", tag="Bundle"):
    """A transaction or a batch."""

    type: Literal["transaction", "batch"]
    entry: list[SentEntry]

    @staticmethod
    def parse(data: bytes) -> "SentBundle":
        """Parse a Bundle. Raises RequestError."""
        found = _decoded(data)
        if not 0 < len(found.entry) <= ENTRIES_MAX:
            raise RequestError(MALFORMED_BUNDLE)
        return found


def split_transaction(data: bytes) -> tuple[list[SentEntry], bytes | None]:
    """Return a transaction's entries, and the transaction of those that write, if any. Raises RequestError.

    The number of writes is for the writer to limit, because a vault takes whole charts.
    """
    entries = _decoded(data).entry
    writes = [one for one in entries if not one.request.is_read]
    if not entries or len(entries) - len(writes) > ENTRIES_MAX:
        raise RequestError(MALFORMED_BUNDLE)
    if len(writes) == len(entries):
        return entries, data
    return entries, msgspec.json.encode(SentBundle("transaction", writes)) if writes else None


def with_temporary_ids(data: bytes) -> bytes:
    """Return a transaction whose entries refer to its new records by `urn:uuid:` only. Raises RequestError.

    A new record may also be named like `Encounter/1`. A reference to that must not reach the stored record with this
    id. The ids depend only on the request, so that a vault recognises a retry.
    """
    entries = _decoded(data).entry
    names = [plain_names(one.full_url, _head(one)) if _may_create(one) else [] for one in entries]
    ids = {name: uuid5(NAMESPACE_URL, some[0]).urn for some in names for name in some}
    named = set[str]()
    for entry, own in zip(entries, names, strict=True) if ids else ():
        try:
            resource = msgspec.json.Decoder(float_hook=msgspec.Raw).decode(entry.resource or b"{}")
            objects = objects_in(resource)
        except (msgspec.DecodeError, RecursionError) as error:
            raise RequestError(MALFORMED_BUNDLE) from error
        base = "".join(part + "/" for part in entry.full_url.split("/")[:-2])  # Relative references start from here.
        for one, _ in objects:
            address = one.get("reference")
            if not entry.full_url and address in own:  # A copy refers to the stored record whose id it still has.
                continue
            if url := isinstance(address, str) and next((x for x in (base + address, address) if x in ids), None):
                one["reference"], entry.resource = ids[url], msgspec.Raw()
                named.add(ids[url])
        if resource and not entry.resource:
            entry.resource = msgspec.Raw(msgspec.json.encode(resource))
    for entry, own in zip(entries, names, strict=True):
        entry.full_url = ids[own[0]] if own and ids[own[0]] in named else entry.full_url
    return msgspec.json.encode(SentBundle("transaction", entries)) if named else data


def plain_names(full_url: str, resource: Mapping[str, object]) -> list[str]:
    """Return the references that name a new record with no `urn:` URL. As at HAPI, they include its `Type/id`."""
    by_id = f"{resource.get('resourceType')}/{resource['id']}" if "id" in resource else ""
    names = () if full_url.startswith("urn:") else (full_url, "/".join(full_url.split("/")[-2:]), by_id)
    return [*filter(None, names)]


def _may_create(entry: SentEntry) -> bool:
    return entry.request.method == "POST" or (entry.request.method == "PUT" and "?" in entry.request.url)


def _head(entry: SentEntry) -> dict[str, object]:
    """Return the type and id of an entry's resource. Raises RequestError."""
    try:
        members = msgspec.json.decode(entry.resource or b"{}", type=dict[str, msgspec.Raw])
        return {name: msgspec.json.decode(members[name]) for name in ("resourceType", "id") if name in members}
    except (msgspec.DecodeError, RecursionError) as error:
        raise RequestError(MALFORMED_BUNDLE) from error


def _decoded(data: bytes) -> SentBundle:
    try:
        return msgspec.json.decode(data, type=prepared(SentBundle))
    except (msgspec.DecodeError, RecursionError) as error:
        raise RequestError(MALFORMED_BUNDLE) from error


def kind_of(data: bytes) -> str:
    """Return a Bundle's type. Raises RequestError."""
    try:
        return msgspec.json.decode(data, type=prepared(_Kind)).type
    except (msgspec.DecodeError, RecursionError) as error:
        raise RequestError(MALFORMED_BUNDLE) from error


class _Kind(msgspec.Struct, tag_field="resourceType", tag="Bundle"):
    type: str
