"""Members that come and go: which validators a run has one after the other, and how its world is told."""

from collections.abc import Collection, Iterable
from random import Random
from typing import TYPE_CHECKING

from p2pledger.chain.validators import Validator, faults
from p2pledger.primitives.ids import Bytes16, NodeId
from p2pledger.sim.application import Adopt
from p2pledger.sim.consortium import organisation

if TYPE_CHECKING:
    from p2pledger.sim.world import World

PROFILE = "members"
CANDIDATES = 3
"""So many more than the founders may get a seat."""
_SEATS = (4, 4, 5, 7)
"""Of the next validators, as far as there are so many."""

Members = tuple[int, ...]
"""The nodes of one set of validators, by index."""


def draw_members(chance: Random, everybody: int, liars: Collection[int]) -> Members:
    """Some nodes, among which no more are liars than they bear."""
    while True:
        members = chance.sample(range(everybody), min(everybody, chance.choice(_SEATS)))
        if len(set(members) & set(liars)) <= faults(len(members)):
            return tuple(sorted(members))


def seats_of(world: "World", members: Iterable[int]) -> tuple[Validator, ...]:
    """The seats of these nodes, each with an organisation of its own."""
    consortium = world.consortium
    return tuple(
        Validator(consortium.validator(i), NodeId(consortium.nodes[i].public), Bytes16(organisation(i)))
        for i in members
    )


def adopt(world: "World", members: Members, by: int) -> None:
    """Hand a node the transaction after which these are the next validators; every second one brings newer rules."""
    rules = min(1 + (world.observer.terms.newest_epoch + 1) // 2, max(world.workload.rulebook))
    world.submit_operations(by, [Adopt(seats_of(world, members), world.parameters, rules)])
