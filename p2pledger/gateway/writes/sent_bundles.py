"""Parse the `transaction` and `batch` Bundles that clients send."""

from typing import Literal

import msgspec

from p2pledger.http.errors import Fault, RequestError
from p2pledger.primitives.codec import prepared

ENTRIES_MAX = 1_000
MALFORMED_BUNDLE = Fault(400, "invalid", f"The body is not a Bundle of 1 to {ENTRIES_MAX} supported requests.")
NO_CONDITIONS = Fault(
    400, "not-supported", "A conditional create is not supported in a transaction, or for records in vaults."
)


class EntryRequest(msgspec.Struct, omit_defaults=True):
    """The `request` element of an entry."""

    method: Literal["GET", "POST", "PUT", "DELETE"]
    url: str
    if_match: str | None = msgspec.field(default=None, name="ifMatch")
    if_none_exist: str | None = msgspec.field(default=None, name="ifNoneExist")
    if_none_match: str | None = msgspec.field(default=None, name="ifNoneMatch")
    if_modified_since: str | None = msgspec.field(default=None, name="ifModifiedSince")


class SentEntry(msgspec.Struct):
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
        """Parse a Bundle. Raises RequestError, also for a conditional create in a transaction."""
        try:
            found = msgspec.json.decode(data, type=prepared(SentBundle))
        except (msgspec.DecodeError, RecursionError) as error:
            raise RequestError(MALFORMED_BUNDLE) from error
        if not 0 < len(found.entry) <= ENTRIES_MAX:
            raise RequestError(MALFORMED_BUNDLE)
        if found.type == "transaction" and any(one.request.if_none_exist for one in found.entry):
            raise RequestError(NO_CONDITIONS)
        return found


def kind_of(data: bytes) -> str:
    """Return a Bundle's type. Raises RequestError."""
    try:
        return msgspec.json.decode(data, type=prepared(_Kind)).type
    except (msgspec.DecodeError, RecursionError) as error:
        raise RequestError(MALFORMED_BUNDLE) from error


class _Kind(msgspec.Struct, tag_field="resourceType", tag="Bundle"):
    type: str
