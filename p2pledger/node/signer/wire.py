"""The signer protocol: requests from the copies of a node to the signer of their shared key, and its replies."""

from typing import Annotated, TypeAlias

from msgspec import Meta

from p2pledger.consensus.journal import JournalRecord, KeyJournal
from p2pledger.consensus.messages import Certificate, Message
from p2pledger.consensus.recovery import HighWaterMark
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, Shape
from p2pledger.primitives.ids import U64, Bytes16, Height, Signature

FRAME_BYTES_MAX = limits.FRAME_BYTES_MAX
MESSAGES_MAX = 1_024
"""Messages per request. Any further ones go in the next request."""


class SpeakFor(Record, frozen=True, tag=1):
    """Ask to become the active copy of the node. From the active copy, this is a heartbeat. Reply: VoiceGiven.

    The reply is NotSigned(E_STATE) if another copy stays active for as long as the signer holds the request.
    """

    id: U64
    life: Bytes16
    """The run id, chosen at random each time the node starts."""


class SignStatements(Record, frozen=True, tag=2):
    """Store these journal records, then sign these messages. Only the active copy may ask. Reply: SignedReply."""

    id: U64
    life: Bytes16
    settled: Height
    """The node has committed up to this height, and will sign nothing more at or below it."""
    certificate: Certificate | None
    """The commit certificate of the height `settled`."""
    records: tuple[JournalRecord, ...]
    """The journal records that are new since the last request. The first request has all of them."""
    messages: Annotated[tuple[Message, ...], Meta(max_length=MESSAGES_MAX)]


class AwaitTurn(Record, frozen=True, tag=3):
    """Wait until no copy is active, without changing anything. Reply: TurnFree, or NotSigned as for SpeakFor."""

    id: U64


class VoiceGiven(Record, frozen=True, tag=11):
    """The signer's reply that the requesting copy of the node is now the active one."""

    id: U64
    journal: KeyJournal | None
    """The key's journal, if another copy of the node has been active since the requesting copy last was."""
    lost: HighWaterMark | None
    """The height and view up to which the key may have signed without any journal still recording it (P20)."""


class SignedReply(Record, frozen=True, tag=12):
    """The signatures, in the order of the messages."""

    id: U64
    signatures: tuple[Signature | None, ...]
    """None for a statement that is not, or is no longer, in the journal."""


class TurnFree(Record, frozen=True, tag=13):
    """The signer's reply that no copy of the node is active. The first copy to send SpeakFor becomes active."""

    id: U64


class NotSigned(Record, frozen=True, tag=20):
    """A refusal: its code, and text that names the offending value and the rule."""

    id: U64
    code: int
    detail: str


SignerQuestion: TypeAlias = SpeakFor | SignStatements | AwaitTurn
SignerReply: TypeAlias = VoiceGiven | SignedReply | TurnFree | NotSigned
QUESTION: Shape[SignerQuestion] = Shape(SignerQuestion)
REPLY: Shape[SignerReply] = Shape(SignerReply)
