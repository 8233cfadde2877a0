"""The requests and replies of the vault service. Each connection has one request in flight at a time.

Readers fetch the records of an allowed access. Custodians store replicas with each other, and can access only their
own. As at a node, many people can share one connection (`health.wire.api.InNameOf`).
"""

from typing import Annotated, Literal, TypeAlias

from msgspec import Meta

from p2pledger.health.records.commitments import RecordRef
from p2pledger.health.wire.api import InNameOf
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, Shape
from p2pledger.primitives.ids import U64, AccountKey, Bytes16, Bytes32
from p2pledger.records.wire.custodian_wire import (
    CustodianReply,
    CustodianRequest,
    FindSharedIds,
    ListAllowed,
    ListChanged,
    ListCosigned,
    ListVersions,
)
from p2pledger.records.wire.patient_wire import FetchOwn, FetchOwnPart, OwnReply
from p2pledger.records.wire.search_wire import AskListProgress

READER_FRAME_BYTES_MAX = limits.CLIENT_FRAME_BYTES_MAX
"""The largest request from a reader. A scope of 10,000 records takes 210 KB."""
MEMBER_FRAME_BYTES_MAX = 24 * 1024 * 1024
"""The largest frame between members. It fits the largest encrypted object or manifest."""
NAMES_MAX = 4_096
"""The most object names in one reply or challenge."""

Name = Annotated[bytes, Meta(min_length=16, max_length=32)]


class FetchRecords(Record, frozen=True, tag=1):
    """Fetch records of an allowed access, as its reader. Reply: RecordsReply, with as many of them as fit."""

    access_id: Bytes16
    salt: Bytes32
    """The salt of the access request's on-chain commitment to its list of records."""
    scope: Annotated[tuple[RecordRef, ...], Meta(max_length=limits.FHIR_ENTRIES_MAX)]
    wanted: Annotated[tuple[RecordRef, ...], Meta(min_length=1, max_length=limits.RELEASE_RECORDS_MAX)]


class PutObject(Record, frozen=True, tag=2):
    """Store a replica of the calling custodian's object or manifest. Reply: Done, once it is durable."""

    name: Name
    data: bytes


class GetObject(Record, frozen=True, tag=3):
    """Fetch the replica of an object or manifest. Reply: ObjectReply, or Failed(E_NOT_FOUND, E_COMMIT_MISMATCH)."""

    name: Name


class ListNames(Record, frozen=True, tag=4):
    """List the names of the caller's replicated objects after `after`, in the store's order. Reply: NamesReply."""

    after: Annotated[bytes, Meta(max_length=32)]


class Prove(Record, frozen=True, tag=5):
    """Challenge the holder to prove that it has these objects (see `possession.answer`). Reply: ProofsReply."""

    nonce: Bytes32
    names: Annotated[tuple[Name, ...], Meta(min_length=1, max_length=NAMES_MAX)]


class DeleteObject(Record, frozen=True, tag=6):
    """Delete a replica. Reply: Done, even if there was none."""

    name: Name


class EraseCopies(Record, frozen=True, tag=380):
    """Have a holder carry out an erasure. Reply: Done, or Failed(E_STATE) if it leaves that to its operator.

    Vaults of release 0.4.0 refuse it as malformed.
    """

    erase_id: Bytes16
    order: bytes
    """The signed order, as `erase run --order-to` writes it."""


IdentityTable: TypeAlias = Literal["duplicates", "merges to send", "inherited restrictions"]


class StandInTerms(Record, frozen=True, tag=70):
    """Ask the holder to act as a failover replica for the calling custodian, on these terms. Reply: TermsReply."""

    until_ms: U64
    gateways: tuple[AccountKey, ...]
    """The gateways that may send requests."""
    withheld: tuple[str, ...]
    """Records, as BATCH/INDEX, that must not be served to any reader."""


class BriefCards(Record, frozen=True, tag=71):
    """Give a failover replica consent cards, as (pid, the patient's row in the custodian's database). Reply: Done."""

    rows: tuple[tuple[Bytes16, bytes], ...]


class BriefIdentities(Record, frozen=True, tag=74):
    """Give a failover replica rows of the custodian's database that tell who may be whose duplicate. Reply: Done.

    Release 0.4.0 answers E_FORMAT.
    """

    table: IdentityTable
    rows: tuple[tuple[bytes, bytes], ...]
    is_whole: bool
    """Whether the table has no other rows."""


class BriefKeys(Record, frozen=True, tag=72):
    """Give a failover replica manifest keys, as (batch id, key).

    Reply: NamesReply, with the batches after `after` whose keys it still lacks.
    """

    keys: Annotated[tuple[tuple[Bytes16, Bytes32], ...], Meta(max_length=NAMES_MAX)]
    after: Annotated[bytes, Meta(max_length=32)]


ReaderQuestion: TypeAlias = (
    FetchRecords | ListAllowed | ListChanged | ListVersions | ListCosigned | FindSharedIds | AskListProgress
)


class AskStandIn(Record, frozen=True, tag=73):
    """Send a failover replica a reader's request about another custodian's records. Reply: that request's reply."""

    custodian: Bytes16
    question: ReaderQuestion


Briefing: TypeAlias = StandInTerms | BriefCards | BriefIdentities | BriefKeys
CopyQuestion: TypeAlias = PutObject | GetObject | ListNames | Prove | DeleteObject
"""The requests with which custodians manage their replicas."""
Question: TypeAlias = (
    FetchRecords | CopyQuestion | EraseCopies | Briefing | AskStandIn | FetchOwn | FetchOwnPart | CustodianRequest
)


class Failed(Record, frozen=True, tag=21):
    """A refusal: the code, and a message that names the value and the rule. It never contains personal data."""

    code: int
    detail: str


class RecordsReply(Record, frozen=True, tag=22):
    """As many of the requested records as fit in one reply, encoded and in order. Request the rest separately."""

    records: Annotated[tuple[bytes, ...], Meta(min_length=1)]


class Done(Record, frozen=True, tag=23):
    """The request was carried out."""


class ObjectReply(Record, frozen=True, tag=24):
    data: bytes


class NamesReply(Record, frozen=True, tag=25):
    names: tuple[Name, ...]
    """At most NAMES_MAX names. Fewer means that this is the last page."""


class ProofsReply(Record, frozen=True, tag=26):
    """A proof of possession for each challenged object, or None for an object that is missing or corrupted."""

    proofs: tuple[Bytes32 | None, ...]


class TermsReply(Record, frozen=True, tag=70):
    """When the failover replica's previous `StandInTerms` would have expired, or 0 if there were none."""

    earlier_until_ms: U64


Answer: TypeAlias = (
    Failed | RecordsReply | Done | ObjectReply | NamesReply | ProofsReply | TermsReply | OwnReply | CustodianReply
)

REQUEST: Shape[Question | InNameOf] = Shape(Question | InNameOf)
QUESTION: Shape[Question] = Shape(Question)
ANSWER: Shape[Answer] = Shape(Answer)
