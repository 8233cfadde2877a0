"""Client protocol: list the rows of a deployed contract, and follow its events. See `api`.

Nodes before release 0.4.0 do not know these requests and end the session.
"""

from typing import Annotated

from msgspec import Meta

from p2pledger.consensus.anchor import Anchor
from p2pledger.health.deployed.catalogue import Identifier, Name
from p2pledger.health_wire.bulk_read_api import ProvenValue
from p2pledger.health_wire.feed_api import Subscribe
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64, Height

ROWS_MAX = 256
"""The most rows in a page. Their proofs are built on the thread that runs consensus."""
_Short = Annotated[bytes, Meta(max_length=limits.STATE_KEY_BYTES_MAX)]


class GetRows(Record, frozen=True, tag=190):
    """Get a page of a contract's table at the last checkpoint (`contracts.listing`). Reply: RowsReply.

    For members and their readers. Anybody else may list the rows whose key begins with their own id.
    """

    id: U64
    contract: Name
    source: Identifier
    """The name of a table, or of an index."""
    equal: _Short
    """A MessagePack array with values for the first parts of the table's key, or the first fields of the index."""
    after: _Short
    """The `next` of the page before, or empty."""
    limit: Annotated[int, Meta(ge=1, le=ROWS_MAX)]


class RowsReply(Record, frozen=True, tag=191):
    """Proven rows from one checkpoint, whose state root is in the first header of `anchor`."""

    id: U64
    height: Height
    rows: tuple[ProvenValue, ...]
    """The rows in order. There may be fewer than the limit although more follow."""
    order: tuple[ProvenValue, ...]
    """For one list of an ordered table, the nodes of its tree that prove that no row is left out. Otherwise empty."""
    anchor: Anchor
    next: bytes | None
    """The position of the last row, or None if no more rows follow."""


class FollowContract(Subscribe, frozen=True, tag=192):
    """Subscribe like `Subscribe`, to one contract's events. A reader of only some contracts must use this."""

    contract: Name
