"""Client protocol: a member's services copy the state rows that decide accesses, and follow their changes."""

from typing import Annotated, TypeAlias

from msgspec import Meta

from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.crypto import Domain, signed_bytes
from p2pledger.primitives.ids import U64, AccountKey, Bytes16, ChainId, Height, Millis, Signature

WAIT_MS_MAX = 5_000
Row: TypeAlias = tuple[bytes, bytes | None]
"""A state key with its value, which is None if it was deleted."""


class FeedPass(Record, frozen=True):
    """An organisation's signed permission for one of its gateways to copy its rows."""

    organisation: Bytes16
    until_ms: Millis
    signature: Signature

    @staticmethod
    def to_sign(chain: ChainId, gateway: AccountKey, until_ms: int) -> bytes:
        """Return what the organisation's account key signs."""
        return signed_bytes(Domain.FEED_PASS, chain, encode((gateway, until_ms)))


class FeedPlace(Record, frozen=True):
    """A block. Its time tells it from another block of that height, as after the restore of a sole validator."""

    height: Height
    time_ms: Millis


class FollowRows(Record, frozen=True, tag=260):
    """Get the changes to a member's deciding rows, waiting up to `wait_ms` for one. Reply: RowChanges.

    For members, and for gateways with a pass. A node that is behind `since` fails with E_STALE. Nodes of release 0.4.0
    and earlier end the session when they receive it.
    """

    id: U64
    since: FeedPlace | None
    """None for an empty copy."""
    fill_from: Annotated[bytes, Meta(max_length=limits.STATE_KEY_BYTES_MAX)] | None = None
    """Also send a page of the present rows, from this key on."""
    wait_ms: Annotated[int, Meta(ge=0, le=WAIT_MS_MAX)] = 0
    feed_pass: FeedPass | None = None


class RowChanges(Record, frozen=True, tag=260):
    """All changes after one block and up to another, without a proof."""

    id: U64
    since: FeedPlace | None
    until: FeedPlace
    blocks: tuple[tuple[Height, tuple[Row, ...]], ...] | None
    """The blocks that changed anything, in order. None if the node cannot list them all, which leaves a gap."""
    is_current: bool
    """False if the node has no quorum or is catching up, so that other nodes may know more."""
    page: tuple[Row, ...] = ()
    fill_from: bytes | None = None
    """Where the next page starts, or None after the last."""
