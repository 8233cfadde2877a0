"""Access details: which records a gateway showed or wrote, for which request and application.

Queries and record ids are personal, so they stay off the chain. Gateways send them to the custodian service, which
keeps them in order for each patient. They are the custodian's statement, but the close of a lease fixes the times and
records of its answers on the chain (`audit/leases.py`).
"""

from typing import Annotated, Literal, TypeAlias

from msgspec import Meta

from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64, Bytes16, Millis

RECORDS_MAX = 1_000
"""The most records in one detail. A longer answer gets several details."""
TEXT_MAX = 8_192
"""The longest text in a detail. A longer request is cut off, and ends with an ellipsis."""
REMAINING_BYTES = 1024 * 1024
"""A page of `ListRemainingLines` ends with the line that reaches this size."""
DETAILS_BYTES = 512 * 1024
"""A message with details is full once it has this size."""

Text = Annotated[str, Meta(max_length=TEXT_MAX)]
Action: TypeAlias = Literal["read", "vread", "history-instance", "search-type", "operation", "create", "update"]
"""FHIR's code for the kind of request. Released programs decode no others, so a deletion is an `update` whose request
has the method DELETE. `audit.access_details.action_of` tells them apart.
"""
Result: TypeAlias = Literal["done", "refused", "unknown"]
"""A write is recorded as `unknown` before it is attempted, and again once its result is known."""


class Requestor(Record, frozen=True):
    """The person or program behind a request."""

    organisation: Bytes16
    did: Bytes16 | None
    """The reader's id on the ledger. None if the patient asked."""
    issuer: Text
    subject: Text
    """The account at the identity provider. Patients are not told it."""
    application: Text
    """The OAuth client in the token, or else the User-Agent header."""
    address: Text
    """The network address that the request came from. Patients are not told it."""


class AccessDetail(Record, frozen=True):
    """What one request showed or changed in one patient's chart."""

    id: Bytes16
    """Of several details with the same id, the last one counts."""
    pid: Bytes16
    time_ms: Millis
    action: Action
    result: Result
    requestor: Requestor
    purpose: Text
    server: Text
    """The gateway's base URL."""
    request: Text
    """The method and the path with its query, as they were sent."""
    search: Text
    """The search as the gateway understood it, also on later pages. Empty for other requests."""
    may_name_others: bool
    """Whether the request was not limited to this patient. Patients are then not told its values."""
    records: Annotated[tuple[Text, ...], Meta(max_length=RECORDS_MAX)]
    """Each as `Type/id`, followed by `/_history/version` if the version is known."""
    access_ids: tuple[Bytes16, ...]
    """The accesses on the chain that this request used."""
    is_journalled: bool
    """Whether the answer left before the chain had decided."""


class KeepDetails(Record, frozen=True, tag=100):
    """Append details to their patients' lists. Reply: Done, once they are durable. Repeating it changes nothing."""

    details: tuple[AccessDetail, ...]


class ListDetails(Record, frozen=True, tag=101):
    """List a patient's access details, oldest first. Reply: DetailsReply."""

    pid: Bytes16
    start: U64
    """How many to skip."""


class DetailsReply(Record, frozen=True, tag=100):
    """Some of a patient's access details."""

    details: tuple[AccessDetail, ...]
    total: U64


class ListGaps(Record, frozen=True, tag=381):
    """Ask for which periods a patient's details may be lost. Reply: GapsReply. Vaults of release 0.4.0 refuse it."""

    pid: Bytes16


class DetailGap(Record, frozen=True):
    """A period whose details the custodian's database may have lost in a restore or a failover."""

    since_ms: U64
    """0 if the beginning is not known."""
    until_ms: U64


class GapsReply(Record, frozen=True, tag=381):
    """The periods, oldest first."""

    gaps: tuple[DetailGap, ...]


class ListRemainingLines(Record, frozen=True, tag=382):
    """Fetch a page of a patient's log that has gaps. Vaults of release 0.4.0 refuse it.

    Reply: NodeReply, with a LogReply in which the lost lines are empty. A page that is not full is the last. The reply
    is empty if no line is known to be lost.
    """

    pid: Bytes16
    lines: U64
    """How many lines to skip."""
    releases: U64
    """How many reports of released keys to skip."""
