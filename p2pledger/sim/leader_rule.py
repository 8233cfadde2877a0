"""Give the checker the nodes' leader rule, so that an experiment with another rule changes only `ValidatorSet.primary`.

Any rule is safe if all nodes agree on it, so the checker loses nothing by being told. It checks everything else itself.
"""

from functools import lru_cache

from p2pledger.chain.validators import Validator, ValidatorSet
from p2pledger.primitives.ids import Epoch, NodeId, ValidatorId, View
from p2pledger.sim.checker.blocks import Seat


def nodes_leader_rule(seats: tuple[Seat, ...], epoch: int, view: int) -> bytes:
    """Return the key of the validator that the nodes' code makes the primary of a view."""
    return _validators(seats).primary(Epoch(epoch), View(view))


@lru_cache(maxsize=32)
def _validators(seats: tuple[Seat, ...]) -> ValidatorSet:
    return ValidatorSet(tuple(Validator(ValidatorId(one.key), NodeId(one.node), one.organisation) for one in seats))
