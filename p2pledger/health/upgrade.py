"""Upgrade a chain from protocol version 1 to version 2 (docs/reference/versions.md, A1).

Protocol version 1 has no upgrade operation, and nodes of release 0.1.0 refuse operations that they do not know. The
upgrade therefore uses a special `Prune` as a marker. Every node executes it and stores its 16-byte subject in the
state, and it removes nothing, because it names a kind that no operation has. The state records the transaction that
carried the marker, and the ledger knows who signed that transaction.
"""

from functools import lru_cache

from p2pledger.chain.epoch_config import NextEpochConfig
from p2pledger.execution.contract import LedgerHistory
from p2pledger.health import pruning
from p2pledger.health.pruning import ApprovedPruning, Prune
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.ids import ChainId, Epoch, Height, NodeId
from p2pledger.state.memory import remembered
from p2pledger.state.view import StateView

_NO_OPERATION = 127


@lru_cache(maxsize=8)
def marker(chain: ChainId, rules: int) -> Prune:
    """Return the special `Prune` operation that marks an upgrade to protocol version `rules`.

    A majority of the organisations approves it. A node signs it to promise that it will not go on voting under an older
    version.
    """
    return Prune(Height(1), (_NO_OPERATION,), sha256(b"p2pl/rules" + chain + bytes([rules]))[:16])


@remembered
def _approvals(wanted: Prune, state: StateView) -> tuple[ApprovedPruning, ...]:
    """Return all approved prunings that match this marker, in order."""
    found = (pruning.approved(number, state) for number in range(1, pruning.count(state) + 1))
    return tuple(
        one
        for one in found
        if one and (one.horizon, one.kinds, one.subject) == (wanted.horizon, wanted.kinds, wanted.subject)
    )


def quoted(state: StateView) -> frozenset[Height]:
    """Return the heights of the blocks that contain approved markers for a protocol upgrade (see `marker`)."""
    found = (pruning.approved(number, state) for number in range(1, pruning.count(state) + 1))
    return frozenset(one.height for one in found if one is not None and one.kinds == (_NO_OPERATION,))


def next_charter(state: StateView, past: LedgerHistory) -> NextEpochConfig | None:
    """Return the epoch configuration for the next protocol version, or None if too few nodes have signed for it.

    The new epoch starts 2 * `window` + 1 blocks after the approval that brought the signing nodes to a quorum of
    validators. `window` is a chain parameter.
    """
    present = past.charter
    rules, validators = present.rules + 1, present.validators
    signers: set[NodeId] = set()
    for approved in _approvals(marker(present.boundary.chain, rules), state):
        signers.update(map(NodeId, past.signers(approved.height, approved.transaction)))
        if sum(seat.node in signers for seat in validators.members) >= validators.q:
            first = Height(approved.height + 2 * present.parameters.window + 1)
            return NextEpochConfig(rules, Epoch(present.epoch + 1), first, validators.members, present.parameters)
    return None
