"""Statements: the part of a consensus message that a validator signs, and its exact bytes.

The messages in `consensus/messages.py` are statements with attachments: a PRE-PREPARE carries its header, a VIEW-CHANGE
its certificates, and a NEW-VIEW its claims. A statement is always small, yet it is enough to verify a signature and to
show that two signatures contradict each other. Evidence of equivocation therefore consists of statements (P14).
"""

from typing import Literal, TypeAlias

from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.crypto import Domain, signed_bytes
from p2pledger.primitives.ids import BlockHash, Bytes32, ChainId, Epoch, Height, ValidatorId, View

BlockKind = Literal["pre-prepare", "prepare", "commit"]
StatementKind = Literal["pre-prepare", "prepare", "commit", "view-change", "new-view"]
Place: TypeAlias = tuple[StatementKind, int, int, int]
"""The slot of a statement: (kind, epoch, view, height). An honest validator signs at most one statement per slot.
VIEW-CHANGE and NEW-VIEW use height 0.
"""


class Claim(Record, frozen=True):
    """The view, height and block hash of the highest certificate that a replica has held."""

    view: View
    height: Height
    block_hash: BlockHash

    @property
    def rank(self) -> tuple[int, int]:
        return (self.view, self.height)


class BlockStatement(Record, frozen=True, tag=1):
    """The signed content of a PRE-PREPARE, PREPARE or COMMIT: one block in one view."""

    kind: BlockKind
    epoch: Epoch
    view: View
    height: Height
    block_hash: BlockHash


class ViewChangeStatement(Record, frozen=True, tag=2):
    """The signed content of a VIEW-CHANGE: the requested view and the author's lock."""

    epoch: Epoch
    view: View
    claim: Claim | None


class NewViewStatement(Record, frozen=True, tag=3):
    """The signed content of a NEW-VIEW: the view, and the SHA-256 of the signed VIEW-CHANGE claims that it includes."""

    epoch: Epoch
    view: View
    claims_hash: Bytes32


Statement: TypeAlias = BlockStatement | ViewChangeStatement | NewViewStatement

_DOMAINS: dict[StatementKind, Domain] = {
    "pre-prepare": Domain.PRE_PREPARE,
    "prepare": Domain.PREPARE,
    "commit": Domain.COMMIT,
    "view-change": Domain.VIEW_CHANGE,
    "new-view": Domain.NEW_VIEW,
}


def place_of(statement: Statement) -> Place:
    """Return a statement's kind, epoch, view and height."""
    match statement:
        case BlockStatement():
            return (statement.kind, statement.epoch, statement.view, statement.height)
        case ViewChangeStatement():
            return ("view-change", statement.epoch, statement.view, 0)
        case NewViewStatement():
            return ("new-view", statement.epoch, statement.view, 0)


def contradict(first: Statement, second: Statement) -> bool:
    """Tell whether two statements differ although they have the same kind, epoch, view and height.

    Signing both is equivocation.
    """
    return place_of(first) == place_of(second) and first != second


def signing_bytes(statement: Statement, chain: ChainId, author: ValidatorId) -> bytes:
    """Return the bytes that `author` signs for a statement: purpose ‖ chain ‖ epoch ‖ canonical content."""
    match statement:
        case BlockStatement():
            kind: StatementKind = statement.kind
            content = encode((statement.view, statement.height, statement.block_hash, author))
        case ViewChangeStatement():
            kind, content = "view-change", encode((statement.view, statement.claim, author))
        case NewViewStatement():
            kind, content = "new-view", encode((statement.view, statement.claims_hash, author))
    return signed_bytes(_DOMAINS[kind], chain, statement.epoch.to_bytes(8, "big") + content)
