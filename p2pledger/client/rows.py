"""Fetch a page of a contract's rows, and verify it.

Every row is proven, and so is its place in the listing. That no row is missing is proven only for one list of an
ordered table, whose tree the client walks as the node did. The state tree is sorted by hash, so it proves no range.
"""

from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import islice, pairwise

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.requests import FAULTS
from p2pledger.client.verify import Trusted, check_epoch_is_current, check_final, check_value, state_root_at
from p2pledger.contracts.listing import Listing, Row
from p2pledger.health.deployed import keys
from p2pledger.health.wire.contract_api import GetRows, RowsReply
from p2pledger.primitives.errors import ProofError, Unavailable
from p2pledger.primitives.ids import Height

__all__ = ["Row", "RowPage", "check_page", "fetch_page"]

_WITHOUT_ROWS = ("0.1.", "0.2.", "0.3.")
"""The releases that end the session on `GetRows`."""


@dataclass(frozen=True, slots=True)
class RowPage:
    """Some rows of a listing, all proven at one checkpoint."""

    height: Height
    rows: tuple[Row, ...]
    next: bytes | None
    """What to pass as `after` to get the next page, or None if this is the last one."""
    is_complete: bool
    """Whether it is also proven that no row is left out. If not, a faulty node could hide rows: ask your own node."""


async def fetch_page(ledger: LedgerClient, request: GetRows, listing: Listing, at_least: int) -> RowPage:
    """Return the first verified page that a node has from a checkpoint of the height `at_least` or later."""
    check = partial(check_page, ledger.epochs.charters, request, listing, at_least)
    try:
        return await ledger.ask(request, RowsReply, check)
    except Unavailable as error:
        version = ""
        with suppress(*FAULTS):
            version = (await ledger.status()).version
        if version.startswith(_WITHOUT_ROWS):
            raise Unavailable(f"listing rows needs a node of release 0.4.0 or later, not {version}") from error
        raise


def check_page(founding: Trusted, request: GetRows, listing: Listing, at_least: int, reply: RowsReply) -> RowPage:
    """Verify a node's reply. Raises ProofError, or Unavailable if its checkpoint is too old."""
    if reply.height < at_least:
        raise Unavailable(f"the rows are of height {reply.height}, but the chain has reached {at_least}; try again")
    check_epoch_is_current(reply.anchor, founding)
    root = state_root_at(check_final(reply.anchor, founding), reply.height)
    for one in (*reply.rows, *reply.order):
        check_value(one.proof, one.key, one.value, root)
    prefix, positions, rows = keys.rows(request.contract), list[bytes](), list[Row]()
    for one in reply.rows:
        key = one.key.removeprefix(prefix)
        if key == one.key or one.value is None or (position := listing.position_of(key, one.value)) is None:
            raise ProofError("rows: one of them is not in the listing that was asked for")
        positions.append(position)
        rows.append(listing.row(key, one.value))
    if len(rows) > request.limit or any(left >= right for left, right in pairwise([request.after, *positions])):
        raise ProofError("rows: they are too many, repeated or out of order")
    if reply.next is not None and [reply.next] != positions[-1:]:
        raise ProofError("rows: the next page would not continue after the last row")
    if listing.follows_tree:
        _check_none_missing(request, listing, positions, reply)
    return RowPage(reply.height, tuple(rows), reply.next, listing.follows_tree)


def _check_none_missing(request: GetRows, listing: Listing, positions: list[bytes], reply: RowsReply) -> None:
    prefix, nodes = keys.rows(request.contract), {one.key: one.value for one in reply.order}

    def read(key: bytes) -> bytes | None:
        if prefix + key not in nodes:
            raise ProofError("rows: the proof of their order is incomplete")
        return nodes[prefix + key]

    expected = [position for position, _ in islice(listing.tree_entries(read, request.after), len(positions) + 1)]
    if expected[: len(positions)] != positions or (len(expected) > len(positions)) != (reply.next is not None):
        raise ProofError("rows: one of them is left out")
