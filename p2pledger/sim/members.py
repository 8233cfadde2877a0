"""Draw validator set changes for a simulation, and submit them to its chain."""

from collections.abc import Collection, Iterable
from random import Random
from typing import TYPE_CHECKING

from p2pledger.chain.validators import Validator, faults
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Bytes16, NodeId
from p2pledger.sim.application import Adopt
from p2pledger.sim.consortium import organisation
from p2pledger.sim.script_runner import ScriptError

if TYPE_CHECKING:
    from p2pledger.sim.world import World

PROFILE = "members"
CANDIDATES = 3
"""The number of extra nodes that may become validators."""
_SEATS = (4, 4, 5, 7)
"""The sizes from which that of the next validator set is drawn, capped at the number of nodes."""

Members = tuple[int, ...]
"""A validator set, as node indices."""


def draw_members(chance: Random, everybody: int, liars: Collection[int]) -> Members:
    """Draw a validator set with no more Byzantine members than it can tolerate."""
    while True:
        members = chance.sample(range(everybody), min(everybody, chance.choice(_SEATS)))
        if len(set(members) & set(liars)) <= faults(len(members)):
            return tuple(sorted(members))


def seats_of(world: "World", members: Iterable[int]) -> tuple[Validator, ...]:
    """Return the validator entries for these nodes, each with its own organisation."""
    consortium = world.consortium
    return tuple(
        Validator(consortium.validator(i), NodeId(consortium.nodes[i].public), Bytes16(organisation(i)))
        for i in members
    )


def adopt(world: "World", members: Members, by: int) -> None:
    """Submit a change of validator set to node `by`. Every second change also raises the protocol version."""
    rules = min(1 + (world.observer.terms.newest_epoch + 1) // 2, max(world.workload.rulebook))
    operation = Adopt(seats_of(world, members), world.parameters, rules)
    try:
        world.decode(encode((operation,)))
    except InvalidInput as error:
        raise ScriptError(
            "cannot change the validator set: the workload's application does not know the simulator's operation "
            "Adopt. Use a profile other than `members`, and a plan without `changes`"
        ) from error
    world.submit_operations(by, [operation])
