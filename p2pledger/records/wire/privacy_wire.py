"""Requests that connect a patient with the privacy officers: the details of log entries, complaints, erasure letters.

All of this is personal, so it goes to the custodian service and stays off the chain.
"""

from typing import Annotated, TypeAlias

from msgspec import Meta

from p2pledger.health.records.commitments import RecordRef
from p2pledger.health.vocabulary import Role, Verdict
from p2pledger.health.wire.api import LineNumber
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64, Bytes16, Bytes32, Signature

NAME_CHARACTERS_MAX = 100
NAMES_AT_ONCE = 1_000
LINES_AT_ONCE = 50
Message = Annotated[str, Meta(max_length=4_000)]
"""A complaint or its answer: about a page."""


class StaffName(Record, frozen=True):
    """The name of a member of staff, signed by the employer."""

    organisation: Bytes16
    did: Bytes16
    name: Annotated[str, Meta(min_length=1, max_length=NAME_CHARACTERS_MAX)]
    signature: Signature


class LineRef(Record, frozen=True):
    """One entry of an access log."""

    pid: Bytes16
    sequence: LineNumber


class ComplaintAnswer(Record, frozen=True):
    """A privacy officer's answer to a complaint."""

    verdict: Verdict
    text: Message
    officer: str
    time_ms: U64


class Complaint(Record, frozen=True):
    """A patient's report that they do not recognise an access."""

    line: LineRef
    text: Message
    time_ms: U64
    answer: ComplaintAnswer | None = None


class KeepStaffNames(Record, frozen=True, tag=190):
    """Store staff names. Partners may send this too. Reply: Done, or Failed(E_ROLE) if a signature is wrong."""

    names: Annotated[tuple[StaffName, ...], Meta(max_length=NAMES_AT_ONCE)]


class ExplainLines(Record, frozen=True, tag=191):
    """Get the details of entries in a patient's log or a merged duplicate's. Reply: ExplainedReply."""

    pid: Bytes16
    lines: Annotated[tuple[LineRef, ...], Meta(max_length=LINES_AT_ONCE)]


class ExplainShown(Record, frozen=True, tag=195):
    """Like ExplainLines, but with the classes that gateways report to have shown, also under a lease.

    Release 0.4.0 and earlier refuse it with E_FORMAT.
    """

    pid: Bytes16
    lines: Annotated[tuple[LineRef, ...], Meta(max_length=LINES_AT_ONCE)]


class Complain(Record, frozen=True, tag=192):
    """Report an access to the privacy officers. Reply: Done, or Failed(E_DUP) if it was reported in other words."""

    pid: Bytes16
    line: LineRef
    text: Message


class KeepErasureLetter(Record, frozen=True, tag=193):
    """Hand over the encrypted list of the records that an undecided erasure request is about. Reply: Done."""

    pid: Bytes16
    erase_id: Bytes16
    letter: bytes


class GetScope(Record, frozen=True, tag=194):
    """Get the list of records that one entry in a patient's log covers. Reply: ScopeReply."""

    pid: Bytes16
    line: LineRef


class AccessScope(Record, frozen=True):
    """What opens the `scope_commit` of a log entry."""

    salt: Bytes32
    records: tuple[RecordRef, ...]


class ScopeReply(Record, frozen=True, tag=191):
    """The scope of an access, or None if this vault has not recorded a fetch under it."""

    scope: AccessScope | None


class Explanation(Record, frozen=True):
    """What the custodian knows about one log entry."""

    name: StaffName | None
    roles: tuple[Role, ...]
    classes: tuple[str, ...]
    """The classes of the requested records, such as `allergy`."""
    complaint: Complaint | None


class ExplainedReply(Record, frozen=True, tag=190):
    """An explanation for each log entry, in the order of the request."""

    lines: tuple[Explanation, ...]


PatientPrivacyRequest: TypeAlias = ExplainLines | ExplainShown | GetScope | Complain | KeepErasureLetter
PrivacyRequest: TypeAlias = KeepStaffNames | PatientPrivacyRequest
