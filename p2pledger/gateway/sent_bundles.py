"""Bundles that clients send: several requests in one, together (`transaction`) or each by itself (`batch`)."""

import json
from collections.abc import Sequence
from typing import Any, Literal

import msgspec

from p2pledger.gateway.http.errors import Ended, Fault
from p2pledger.primitives.codec import prepared

ENTRIES_MAX = 1_000
MALFORMED_BUNDLE = Fault(400, "invalid", f"This is no Bundle of 1 to {ENTRIES_MAX} requests that can be carried out.")
NO_CONDITIONS = Fault(
    400, "not-supported", "A conditional create is not supported in a transaction, or for records in vaults."
)


class EntryRequest(msgspec.Struct, omit_defaults=True):
    """What one entry wants."""

    method: Literal["GET", "POST", "PUT", "DELETE"]
    url: str
    if_match: str | None = msgspec.field(default=None, name="ifMatch")
    if_none_exist: str | None = msgspec.field(default=None, name="ifNoneExist")
    if_none_match: str | None = msgspec.field(default=None, name="ifNoneMatch")
    if_modified_since: str | None = msgspec.field(default=None, name="ifModifiedSince")


class SentEntry(msgspec.Struct):
    """One request."""

    request: EntryRequest
    resource: msgspec.Raw = msgspec.Raw()
    """As it was written; empty where there is none."""
    full_url: str = msgspec.field(default="", name="fullUrl")


class SentBundle(msgspec.Struct, tag_field="resourceType", tag="Bundle"):
    """All of them."""

    type: Literal["transaction", "batch"]
    entry: list[SentEntry]

    @staticmethod
    def parse(data: bytes) -> "SentBundle":
        """Parse a Bundle. Raises Ended, also for a conditional create in a transaction."""
        try:
            found = msgspec.json.decode(data, type=prepared(SentBundle))
        except (msgspec.DecodeError, RecursionError) as error:
            raise Ended(MALFORMED_BUNDLE) from error
        if not 0 < len(found.entry) <= ENTRIES_MAX:
            raise Ended(MALFORMED_BUNDLE)
        if found.type == "transaction" and any(one.request.if_none_exist for one in found.entry):
            raise Ended(NO_CONDITIONS)
        return found


def kind_of(data: bytes) -> str:
    """The type of a Bundle. Raises Ended."""
    try:
        return msgspec.json.decode(data, type=prepared(_Kind)).type
    except (msgspec.DecodeError, RecursionError) as error:
        raise Ended(MALFORMED_BUNDLE) from error


class _Kind(msgspec.Struct, tag_field="resourceType", tag="Bundle"):
    type: str


def answered(kind: str, responses: Sequence[dict[str, Any]]) -> bytes:
    """The Bundle that says what became of each request, and nothing else."""
    entries = [{"response": one} for one in responses]
    return json.dumps({"resourceType": "Bundle", "type": kind, "entry": entries}).encode()
