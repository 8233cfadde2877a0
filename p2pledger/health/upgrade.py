"""How a chain of rules 1 goes on to rules 2 (A1).

Rules 1 have no operation for it, and nodes of release 0.1.0 refuse what they do not know. But each of them carries out
a `Prune`, keeps 16 free bytes of it in the state, and takes nothing out for a kind that no operation has. The state
names the transaction that brought it; who signed that, the ledger knows.
"""

from functools import lru_cache

from p2pledger.chain.epoch_config import NextCharter
from p2pledger.execution.contract import Past
from p2pledger.health import pruning
from p2pledger.health.pruning import Approved, Prune
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.ids import ChainId, Epoch, Height, NodeId
from p2pledger.state.memory import remembered
from p2pledger.state.view import StateView

_NO_OPERATION = 127


@lru_cache(maxsize=8)
def marker(chain: ChainId, rules: int) -> Prune:
    """What a majority of the organisations approves, and the nodes sign that will never vote by older rules."""
    return Prune(Height(1), (_NO_OPERATION,), sha256(b"p2pl/rules" + chain + bytes([rules]))[:16])


@remembered
def _approvals(wanted: Prune, state: StateView) -> tuple[Approved, ...]:
    """All that were approved, in their order."""
    found = (pruning.approved(number, state) for number in range(1, pruning.count(state) + 1))
    return tuple(
        one
        for one in found
        if one and (one.horizon, one.kinds, one.subject) == (wanted.horizon, wanted.kinds, wanted.subject)
    )


def quoted(state: StateView) -> frozenset[Height]:
    """Where such approvals stand."""
    found = (pruning.approved(number, state) for number in range(1, pruning.count(state) + 1))
    return frozenset(one.height for one in found if one is not None and one.kinds == (_NO_OPERATION,))


def next_charter(state: StateView, past: Past) -> NextCharter | None:
    """That of the next rules, from the height on at which the nodes of a quorum of seats had signed."""
    present = past.charter
    rules, validators = present.rules + 1, present.validators
    signers: set[NodeId] = set()
    for approved in _approvals(marker(present.boundary.chain, rules), state):
        signers.update(map(NodeId, past.signers(approved.height, approved.transaction)))
        if sum(seat.node in signers for seat in validators.members) >= validators.q:
            first = Height(approved.height + 2 * present.parameters.window + 1)
            return NextCharter(rules, Epoch(present.epoch + 1), first, validators.members, present.parameters)
    return None
