"""Client protocol: subscribe to the feed of events on the chain. See `api`."""

from typing import Annotated

from msgspec import Meta

from p2pledger.chain.receipt import Executed, ReceiptProof
from p2pledger.consensus.anchor import Anchor
from p2pledger.health.event_topics import Topic
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64, Bytes16, Height

START_AHEAD_MAX = 1_000
"""How far beyond its tip a node accepts a subscription's start. The client may come from a node that was ahead."""


class Cursor(Record, frozen=True):
    """A position in the chain: transaction `index` of block `height`."""

    height: Height
    index: U64

    def __str__(self) -> str:
        return f"{self.height}:{self.index}"


class Subscribe(Record, frozen=True, tag=22):
    """Subscribe to events from a position on, including future ones. Replies: FeedReply, until the session ends.

    Patients get the events about themselves. Organisations get all events, or those about `pid`. A reader of all
    contracts may ask for the topic `contract` alone. Others get Failure(E_ROLE). A Failure ends the subscription; for a
    slow reader, it names the position to resume from.
    """

    id: U64
    start: Cursor
    """The first position to report. Start one block above the tip to get only future events."""
    topics: Annotated[tuple[Topic, ...], Meta(min_length=1, max_length=32)]
    pid: Bytes16 | None
    """None means everything that the requesting key may see."""


class FeedItem(Record, frozen=True):
    """A transaction that matches a subscription."""

    executed: Executed
    """The transaction's receipt, with only the events that the requesting key may see."""
    is_whole: bool
    """Whether all the transaction's events are included, so that they match the receipt's hash. If not, the transaction
    also concerned other people, or has an event that the subscriber's release cannot read.
    """
    proof: ReceiptProof


class FeedReply(Record, frozen=True, tag=52):
    """Matching transactions of one height, in order. An empty reply means that nothing matched before `next`.

    A reply is sent at least every 15 s and every 1,000 heights. Permissions are checked again for each reply.
    """

    id: U64
    items: tuple[FeedItem, ...]
    anchor: Anchor | None
    """The finality proof for the receipts in `items`. None if there are no items."""
    next: Cursor
    """Where the next reply starts. A client that loses its node can resume from here at any other node."""
