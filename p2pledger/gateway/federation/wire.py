"""What the gateways of two houses say to each other about records that stay where they are.

1. A reader's gateway asks for records, signed by the reader: `AskHouse`.
2. The house answers with the requests that the chain has to decide first, and a sealed note of them: `Offer`.
3. The reader sends them to the chain, and asks again with that note. The house looks up what the chain has decided, and
   answers with the records, sealed to the key that the chain has for this access: `SealedPage`.

So nothing leaves before the patient's log has it, and nobody on the way can read it.
"""

from typing import Annotated, TypeAlias

from msgspec import Meta

from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.consent.purposes import Purpose
from p2pledger.primitives.codec import Record, Shape, decode, encode
from p2pledger.primitives.crypto import Domain, SigningKey, signed_bytes, verify
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import U64, AccountKey, Bytes16, Bytes32, ChainId, Millis

QUESTION_BYTES_MAX = 1024 * 1024
REPLY_BYTES_MAX = 64 * 1024 * 1024
_SIGNATURE_BYTES = 64
TEXT_MAX, PARAMETERS_MAX = 1024, 64
_Text = Annotated[str, Meta(max_length=TEXT_MAX)]


class AskHouse(Record, frozen=True, tag=1):
    """Records of one patient, for a reader of another house."""

    custodian: Bytes16
    """Whom it is for; nobody else can use it."""
    reader: AccountKey
    pid: Bytes16
    purpose: Purpose
    asked_ms: Millis
    types: Annotated[tuple[_Text, ...], Meta(min_length=1, max_length=256)]
    parameters: Annotated[tuple[tuple[_Text, _Text], ...], Meta(max_length=PARAMETERS_MAX)]
    """Of a search."""
    start: U64 = 0
    count: U64 | None = None
    """Of a page; None: all."""
    note: Annotated[bytes, Meta(max_length=QUESTION_BYTES_MAX)] = b""
    """What came with the offer; empty: the chain was not asked yet."""
    slips: Annotated[tuple[tuple[Bytes16, Annotated[str, Meta(max_length=8192)]], ...], Meta(max_length=64)] = ()
    """Of accesses that break the glass: what opens the reason, for the patient."""


class Offer(Record, frozen=True, tag=2):
    """What to ask the chain for. Ids are the house's, all that is the reader's own is for the reader to fill in."""

    requests: Annotated[tuple[AccessRequest, ...], Meta(min_length=1)]
    note: bytes


class SealedPage(Record, frozen=True, tag=3):
    """A `HousePage` that the reader alone can open."""

    data: bytes


class HousePage(Record, frozen=True):
    """Records as the house's server has them."""

    items: tuple[bytes, ...]
    """Followed by an OperationOutcome if they may be incomplete. Release 0.2.0 then reports a failure to its reader."""
    total: U64
    """How many may be seen on all pages."""


HouseReply: TypeAlias = Offer | SealedPage
HOUSE_REPLY: Shape[HouseReply] = Shape(HouseReply)


class OfferedPart(Record, frozen=True):
    """An access that was offered, and the records that it is about."""

    request: AccessRequest
    items: tuple[Bytes16, ...]
    """Hashes of their bytes."""


class OfferNote(Record, frozen=True):
    """What a house lets its own offer remember, sealed: any of its gateways can answer the second question."""

    question: Bytes32
    """Hash of the first one."""
    parts: tuple[OfferedPart, ...]
    total: U64


def signed_question(question: AskHouse, reader: SigningKey, chain: ChainId) -> bytes:
    """As it travels."""
    data = encode(question)
    return reader.sign(signed_bytes(Domain.HOUSE_QUESTION, chain, data)) + data


def read_question(data: bytes, chain: ChainId) -> AskHouse:
    """Raises InvalidInput for what is no question, or is not signed by its reader."""
    signature, rest = data[:_SIGNATURE_BYTES], data[_SIGNATURE_BYTES:]
    question = decode(AskHouse, rest, QUESTION_BYTES_MAX)
    if not verify(question.reader, signed_bytes(Domain.HOUSE_QUESTION, chain, rest), signature):
        raise InvalidInput("the question is not signed by its reader")
    return question
