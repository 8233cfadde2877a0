"""The consensus messages and certificates, and the exact bytes that validators sign.

Every signature covers purpose ‖ chain ‖ epoch ‖ canonical bytes. The certificates attached to a VIEW-CHANGE and the
headers attached to a NEW-VIEW can be verified by themselves, so they are not signed.
"""

from typing import Annotated, Literal, TypeAlias

from msgspec import Meta

from p2pledger.chain.block import Header
from p2pledger.chain.statement import (
    BlockStatement,
    Claim,
    NewViewStatement,
    Statement,
    ViewChangeStatement,
    contradict,
    signing_bytes,
)
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.ids import BlockHash, ChainId, Epoch, Height, Signature, ValidatorId, View

Kind = Literal["prepare", "commit"]
"""The kind of vote that a certificate contains."""


class Vote(Record, frozen=True):
    """One vote in a certificate: the voter's index in the validator set, and its signature."""

    seat: Annotated[int, Meta(ge=0, lt=limits.VALIDATORS_MAX)]
    signature: Signature


class Certificate(Record, frozen=True):
    """A quorum of validators' signatures on the same (epoch, view, height, block hash, kind)."""

    kind: Kind
    epoch: Epoch
    view: View
    height: Height
    block_hash: BlockHash
    votes: Annotated[tuple[Vote, ...], Meta(max_length=limits.VALIDATORS_MAX)]
    """The votes, in strictly ascending order of validator index."""

    @property
    def rank(self) -> tuple[int, int]:
        """The sort key of certificates when choosing a lock: view first, then height, never the other way round."""
        return (self.view, self.height)


class PrePrepare(Record, frozen=True, tag=1):
    """The primary's proposal of a block."""

    epoch: Epoch
    view: View
    header: Header
    author: ValidatorId

    @property
    def height(self) -> Height:
        return self.header.height

    @property
    def block_hash(self) -> BlockHash:
        return self.header.hash


class Prepare(Record, frozen=True, tag=2):
    """A validator's vote that it accepts this block in this view."""

    epoch: Epoch
    view: View
    height: Height
    block_hash: BlockHash
    author: ValidatorId


class Commit(Record, frozen=True, tag=3):
    """A validator's vote that a quorum has accepted this block in this view, and that it holds the block."""

    epoch: Epoch
    view: View
    height: Height
    block_hash: BlockHash
    author: ValidatorId


class ViewChange(Record, frozen=True, tag=4):
    """A validator's request to move to a later view, with the block on which it is locked."""

    epoch: Epoch
    view: View
    claim: Claim | None
    """The view, height and hash of the block on which the sender is locked, or None if it has seen nothing prepared in
    this epoch.
    """
    author: ValidatorId
    lock: Certificate | None
    """The certificate that proves the sender's claimed lock. It is attached to the message, not covered by its
    signature.
    """
    committed: Certificate | None
    """The sender's highest commit certificate. It is attached, not signed."""


class SignedClaim(Record, frozen=True):
    """The signed part of a VIEW-CHANGE, with the sender's claimed lock, in the form that a NEW-VIEW includes."""

    author: ValidatorId
    claim: Claim | None
    signature: Signature


class NewView(Record, frozen=True, tag=5):
    """A new primary's proof that a quorum wants its view, with the block on which the view must build (the tip)."""

    epoch: Epoch
    view: View
    claims: Annotated[tuple[SignedClaim, ...], Meta(max_length=limits.VALIDATORS_MAX)]
    certificate: Certificate | None
    """The certificate of the highest lock claimed in the VIEW-CHANGEs, or None if no validator claims a lock."""
    headers: Annotated[tuple[Header, ...], Meta(max_length=limits.WINDOW_MAX)]
    """The headers from the primary's committed height up to the tip. They are attached, not signed."""
    author: ValidatorId

    @property
    def tip(self) -> Claim | None:
        """The block on which the view must build: the highest claimed lock by (view, height), as P12 requires."""
        claims = [signed.claim for signed in self.claims if signed.claim is not None]
        return max(claims, key=lambda claim: claim.rank, default=None)


Ballot: TypeAlias = Prepare | Commit
Message: TypeAlias = PrePrepare | Prepare | Commit | ViewChange | NewView


class Signed(Record, frozen=True):
    """A consensus message with its author's signature.

    Validators send these, and evidence of equivocation consists of them.
    """

    message: Message
    signature: Signature


def statement_of(message: Message) -> Statement:
    """Return the signed content of a message, without its attachments."""
    match message:
        case Prepare():
            return BlockStatement("prepare", message.epoch, message.view, message.height, message.block_hash)
        case Commit():
            return BlockStatement("commit", message.epoch, message.view, message.height, message.block_hash)
        case PrePrepare():
            return BlockStatement("pre-prepare", message.epoch, message.view, message.height, message.block_hash)
        case ViewChange():
            return ViewChangeStatement(message.epoch, message.view, message.claim)
        case NewView():
            return NewViewStatement(message.epoch, message.view, sha256(encode(message.claims)))


def statement(chain: ChainId, message: Message) -> bytes:
    """Return the bytes that the author of `message` signs."""
    return signing_bytes(statement_of(message), chain, message.author)


def view_change_statement(chain: ChainId, epoch: Epoch, view: View, claim: Claim | None, author: ValidatorId) -> bytes:
    """Return the bytes that a validator signed for one of the VIEW-CHANGE claims in a NEW-VIEW."""
    return statement(chain, ViewChange(epoch, view, claim, author, None, None))


def ballot_statement(chain: ChainId, certificate: Certificate, author: ValidatorId) -> bytes:
    """Return the bytes that one voter in a certificate signed."""
    kind = Prepare if certificate.kind == "prepare" else Commit
    return statement(
        chain,
        kind(certificate.epoch, certificate.view, certificate.height, certificate.block_hash, author),
    )


def slot(message: Message) -> tuple[int, int, int, int]:
    """Return a message's slot: (kind, epoch, view, height). An honest validator signs one message per slot at most."""
    match message:
        case Prepare():
            return (2, message.epoch, message.view, message.height)
        case Commit():
            return (3, message.epoch, message.view, message.height)
        case PrePrepare():
            return (1, message.epoch, message.view, message.height)
        case ViewChange():
            return (4, message.epoch, message.view, 0)
        case NewView():
            return (5, message.epoch, message.view, 0)


def same_statement(first: Message, second: Message) -> bool:
    """Tell whether two messages have the same author and signed content, ignoring their attachments."""
    if first is second:
        return True
    return first.author == second.author and statement_of(first) == statement_of(second)


def contradicts(first: Message, second: Message) -> bool:
    """Tell whether two messages are an equivocation: same author and slot, but different signed content (P14)."""
    return first.author == second.author and contradict(statement_of(first), statement_of(second))
