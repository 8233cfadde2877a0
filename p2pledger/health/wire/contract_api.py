"""Client protocol: list the rows of a deployed contract, follow its events, and try a call. See `api`.

Nodes before release 0.4.0 do not know these requests and end the session.
"""

from typing import Annotated

from msgspec import Meta

from p2pledger.consensus.anchor import Anchor
from p2pledger.health.deployed.calls import ContractCall
from p2pledger.health.deployed.catalogue import Identifier, Name
from p2pledger.health.wire.bulk_read_api import ProvenValue
from p2pledger.health.wire.feed_api import Subscribe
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


class TryCall(Record, frozen=True, tag=193):
    """Ask whether to sign and send a call, given the sender's limit of refusals. Reply: TrialReply.

    It fails with E_QUOTA or E_SUSPENDED if the call would not be admitted. Nodes of release 0.4.0 end the session, so
    first ask with `GetCurrent` for the sender's own count of refusals, which they show only to organisations.
    """

    id: U64
    call: ContractCall
    at_least: Height
    """The height of the sender's latest receipt. A node that is behind it tries nothing."""


class TrialReply(Record, frozen=True, tag=194):
    """What a node advises about a call. It has no proof."""

    id: U64
    code: U64
    """The code with which the call would be refused now, or 0 if it would succeed or was not tried."""
    at_once: Annotated[int, Meta(ge=1)]
    """How many calls the client should have in flight at most."""
