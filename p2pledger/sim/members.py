"""Draw validator set changes for a simulation, and submit them to its chain."""

from collections.abc import Collection, Iterable
from random import Random
from typing import TYPE_CHECKING

from msgspec.structs import replace

from p2pledger.chain.genesis import EXTENDED_RULES_FIRST
from p2pledger.chain.validators import Validator, faults
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Bytes16, NodeId
from p2pledger.sim.application import Adopt
from p2pledger.sim.consortium import organisation
from p2pledger.sim.script_runner import ScriptError
from p2pledger.state.tree_shape import DEPTH_MAX, DEPTH_MIN

if TYPE_CHECKING:
    from p2pledger.sim.world import World

PROFILE = "members"
CANDIDATES = 3
"""The number of extra nodes that may become validators."""
_SEATS = (4, 4, 5, 7)
"""The sizes from which that of the next validator set is drawn, capped at the number of nodes."""
_TREE_STEP = 20_001
"""A change of depth takes 14 blocks, and its steps end inside groups of buckets."""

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
    """Submit a change of validator set to node `by`. Every second change also raises the protocol version.

    From version 3 on, each change also deepens the state tree.
    """
    rules = min(1 + (world.observer.terms.newest_epoch + 1) // 2, max(world.workload.rulebook))
    parameters = world.parameters
    if max(rules, world.observer.terms.newest.rules) >= EXTENDED_RULES_FIRST:
        depth = min(DEPTH_MAX, DEPTH_MIN + world.observer.terms.newest_epoch + 1)
        parameters = replace(parameters.extended, tree_depth=depth, tree_step=_TREE_STEP)
    operation = Adopt(seats_of(world, members), parameters, rules)
    try:
        world.decode(encode((operation,)))
    except InvalidInput as error:
        raise ScriptError(
            "cannot change the validator set: the workload's application does not know the simulator's operation "
            "Adopt. Use a profile other than `members`, and a plan without `changes`"
        ) from error
    world.submit_operations(by, [operation])
