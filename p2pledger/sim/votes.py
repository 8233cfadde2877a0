"""Have the simulated members vote for a later protocol version, and for a deeper state tree."""

from collections.abc import Collection
from typing import TYPE_CHECKING

from msgspec.structs import replace

from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.chain.epoch_config import NextEpochConfig
from p2pledger.chain.genesis import EXTENDED_RULES_FIRST
from p2pledger.engine.executor import Executor
from p2pledger.execution import epoch_configs, proposals
from p2pledger.execution.governance import CastVote, Periods, Propose, ProposeParameters, Ready
from p2pledger.execution.proposals import RulesChange
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import Height
from p2pledger.state.tree_shape import DEPTH_MAX

if TYPE_CHECKING:
    from p2pledger.sim.world import World

_AGAIN_EVERY = 8
"""The number of rounds after which a step that has had no effect is taken again."""
_TREE_STEPS = (20_001, 70_001)
"""A change of depth takes 14 blocks or 4, and its steps end inside groups of buckets."""
_DEEPENINGS = 2
_MINUTE_MS = 60_000


class Voters:
    """The founding members, who take one proposal after another through its vote and its notice period."""

    def __init__(self, *, upgrades: bool) -> None:
        self._upgrades = upgrades
        self._last: tuple[object, int] = (None, 0)
        """The last step, and the round in which it was taken."""

    def step(self, world: "World", executor: Executor, round_: int) -> None:
        """Take the step that this node's state calls for."""
        if executor.last.version < 2 or executor.next_charter is not None:
            return
        present, periods = epoch_configs.present(Height(executor.executed + 1), executor.state), Periods()
        waiting = proposals.open_proposals(executor.state)
        proposal = next((one for one in waiting if world.wall_ms < periods.until_ms(one, present)), None)
        due_ms = None if proposal is None else periods.due_ms(proposal, present)
        step = present.epoch, proposal and proposal.number, due_ms
        if step == self._last[0] and round_ < self._last[1] + _AGAIN_EVERY:
            return
        self._last = step, round_
        if proposal is None:
            self._propose(world, present, proposals.board_of(executor.state).newest + 1)
        elif due_ms is None:
            self._vote(world, world.random.choice(world.seated), proposal.number, proposal.agree)
        else:
            world.pass_time(max(0, due_ms + _MINUTE_MS - world.wall_ms))
            for index in world.seated:
                world.submit_signed(index, world.consortium.nodes[index], [Ready(proposal.number)])

    def _propose(self, world: "World", present: NextEpochConfig, number: int) -> None:
        """Propose the next change, if there is one. The votes follow at once, through the same node."""
        chance, parameters = world.random, present.parameters.extended
        operation: Record
        if self._upgrades and present.rules < PROTOCOL_VERSION:
            operation = Propose(RulesChange(present.rules + 1))
        elif (
            present.rules >= EXTENDED_RULES_FIRST and parameters.tree_depth < DEPTH_MAX and present.epoch < _DEEPENINGS
        ):
            depth = chance.randint(parameters.tree_depth + 1, DEPTH_MAX)
            operation = ProposeParameters(replace(parameters, tree_depth=depth, tree_step=chance.choice(_TREE_STEPS)))
        else:
            return
        at = chance.choice(world.seated)
        world.submit_operations(at, [operation], 0)
        self._vote(world, at, number, [world.consortium.founding.genesis.cards[0].organisation])

    def _vote(self, world: "World", at: int, number: int, agreed: Collection[bytes]) -> None:
        for member, card in enumerate(world.consortium.founding.genesis.cards):
            if card.organisation not in agreed:
                world.submit_operations(at, [CastVote(number, True)], member)
