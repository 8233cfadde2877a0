"""Answer requests for a page of a deployed contract's rows (`health.wire.contract_api`)."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any

from p2pledger.consensus.anchor import Anchor
from p2pledger.contracts.checker import check
from p2pledger.contracts.listing import Listing
from p2pledger.contracts.words import require_words
from p2pledger.engine.ports import StateSnapshot
from p2pledger.health.deployed import catalogue, keys
from p2pledger.health.wire.bulk_read_api import ProvenValue
from p2pledger.health.wire.contract_api import GetRows, RowsReply
from p2pledger.network.ledger_api import DETAIL_CHARS_MAX
from p2pledger.node.client_port.bulk_reads import VALUE_BYTES_MAX, VALUES_MAX
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.state import tree
from p2pledger.state.view import StateView


@dataclass(slots=True)
class _Prover:
    """Reads a contract's keys at a checkpoint, and keeps each value with its proof."""

    snapshot: StateSnapshot
    prefix: bytes
    proven: list[ProvenValue] = field(default_factory=list)
    size: int = 0

    def read(self, key: bytes) -> bytes | None:
        key = self.prefix + key
        value = self.snapshot.get(key)
        self.proven.append(ProvenValue(key, value, tree.prove(self.snapshot.tree, key)))
        self.size += len(value or b"")
        return value


def page_of_rows(
    request: GetRows,
    state: StateView,
    demand: Callable[[bytes], None],
    checkpoint: Callable[[], tuple[StateSnapshot, Anchor]],
) -> RowsReply:
    """Return a page. `demand` raises Rejected for a state key that the client may not read. Raises Unavailable too."""
    listing, prefix = _listing(request, state), keys.rows(request.contract)
    demand(prefix + listing.row_prefix)  # Whoever may read a key may read all keys that begin with it.
    snapshot, anchor = checkpoint()
    rows, order = _Prover(snapshot, prefix), _Prover(snapshot, prefix)
    entries: Iterator[tuple[bytes, bytes]] = (
        listing.tree_entries(order.read, request.after)
        if listing.follows_tree
        else listing.entries(snapshot, prefix, request.after)
    )
    last, has_more = None, False
    for position, key in entries:
        count = len(rows.proven)
        if count and (count == request.limit or count + len(order.proven) >= VALUES_MAX or rows.size > VALUE_BYTES_MAX):
            has_more = True
            break
        rows.read(key)
        last = position
    return RowsReply(
        request.id, snapshot.height, tuple(rows.proven), tuple(order.proven), anchor, last if has_more else None
    )


def _listing(request: GetRows, state: StateView) -> Listing:
    """Use the newest program, which can read the rows of all former ones."""
    deployment = catalogue.deployment_of(request.contract, state)
    if deployment is None:
        raise Rejected(Code.E_NOT_FOUND, f"nothing is deployed under the name {request.contract}")
    if deployment.status == "retired":  # Not cached, or listings could evict the programs that are in use.
        program = check(state.get(keys.program(deployment.program)) or b"")
    else:
        program = catalogue.program_of(deployment.program, state)
    try:
        equal = decode(tuple[Any, ...], request.equal, limits.STATE_KEY_BYTES_MAX)
        listing = Listing(program, request.source, equal)
        listing.require_position(request.after)
        may_inherit = deployment.version > 1 or bool(program.foreign)
        require_words(listing.words, program, lambda word: may_inherit and _is_in_any_program(word, state))
    except InvalidInput as error:
        raise Rejected(Code.E_FORMAT, str(error)[:DETAIL_CHARS_MAX]) from error
    return listing


def _is_in_any_program(word: str, state: StateView) -> bool:
    """Search all programs that were ever deployed, because the state does not say whose earlier versions they are."""
    literal = encode("str") + encode(word)  # Checking each program instead would take milliseconds.
    return any(literal in data for _, data in state.scan(keys.PROGRAM))
