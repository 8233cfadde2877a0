"""Define the documents that the network API returns. The OpenAPI description is generated from these types.

Anybody may read them, so no field can hold a person's id or key, an event's content, an address or a file's path.
"""

from datetime import datetime
from typing import Annotated, Literal

from msgspec import Meta, Struct

Hash = Annotated[str, Meta(pattern="^[0-9a-f]{64}$")]
Instant = Annotated[datetime, Meta(tz=True)]
TransactionKind = Literal[
    "access", "consent", "identity", "records", "erasure", "keys", "governance", "medicines", "vitals", "trials",
    "failed", "other",
]  # fmt: skip
_NEEDS_KEY = "Null if the server has no member's key."


class Member(Struct, frozen=True):
    """An organisation and its node."""

    name: str
    state: Annotated[
        Literal["voting", "not-voting", "down", "unknown"], Meta(description="Whether its node answers and votes.")
    ]
    is_primary: Annotated[bool, Meta(description="Whether its node proposes the blocks.")]
    height: int | None
    version: str | None


class VaultHealth(Struct, frozen=True):
    """Whether a vault service accepts a reader's connection."""

    member: str
    is_up: bool


class CertificateHealth(Struct, frozen=True):
    """The expiry of a TLS certificate."""

    name: str
    state: Literal["valid", "expiring", "expired", "unchecked"]
    expires: Instant | None


class Status(Struct, frozen=True):
    """The consortium as its nodes describe it."""

    name: str
    chain: Hash
    state: Literal["running", "stalled", "unreachable"]
    height: int | None
    quorum: Annotated[int, Meta(description="How many validators must sign a block.")]
    spare: Annotated[int, Meta(description="How many more validators may fail before the chain stalls.")]
    members: list[Member]
    vaults: list[VaultHealth]
    certificates: list[CertificateHealth]


class Proposal(Struct, frozen=True):
    """A change that the members have yet to decide or to start."""

    number: int
    change: str
    proposed_by: str
    waits_for: str


class Proposals(Struct, frozen=True):
    """The open proposals."""

    proposals: Annotated[list[Proposal] | None, Meta(description=_NEEDS_KEY)]


class Block(Struct, frozen=True):
    """A committed block."""

    height: int
    hash: Hash
    parent: Hash
    time: Instant
    signers: Annotated[
        list[str], Meta(description="The members in its commit certificate. Empty if a later block's covers it.")
    ]
    transaction_count: int
    kinds: Annotated[dict[str, int] | None, Meta(description=f"Transactions by kind. {_NEEDS_KEY}")]


class Blocks(Struct, frozen=True):
    """Consecutive blocks, newest first."""

    blocks: list[Block]
    next: Annotated[int | None, Meta(description="`before` for the next page. Null after the first block.")]


class Transaction(Struct, frozen=True):
    """A transaction, without its sender and its content."""

    hash: Hash
    height: int
    index: int
    kind: TransactionKind


class BlockDetail(Struct, frozen=True):
    """A block with its transactions."""

    block: Block
    transactions: Annotated[list[Transaction] | None, Meta(description=_NEEDS_KEY)]


class Match(Struct, frozen=True):
    """The block that a search has found, and the transaction if the hash was a transaction's."""

    block: Block
    transaction: Transaction | None


class Activity(Struct, frozen=True):
    """Totals over the blocks that the server has indexed. It works backwards from the newest block."""

    first_height: int
    last_height: int
    transaction_count: int
    kinds: Annotated[dict[str, int] | None, Meta(description=f"Transactions by kind. {_NEEDS_KEY}")]
    recent: Annotated[list[Transaction], Meta(description="The newest transactions, newest first.")]


class Problem(Struct, frozen=True):
    """An error (RFC 9457)."""

    status: int
    title: str
    detail: str
