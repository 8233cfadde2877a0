"""Run a contract's file in the simulator: the members vote it in amid the faults, and then call it."""

from collections.abc import Iterable, Sequence
from random import Random
from typing import Any

from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.contracts import Id
from p2pledger.contracts.arguments import encode_arguments, with_field_names
from p2pledger.contracts.parser import translate
from p2pledger.contracts.program import Program
from p2pledger.contracts.values import decoder_of
from p2pledger.execution.governance import CastVote, Periods, Ready
from p2pledger.health.deployed import catalogue, keys, proposals
from p2pledger.health.deployed.calls import ContractCall
from p2pledger.health.deployed.changes import Deploy, check_change
from p2pledger.primitives.codec import Record
from p2pledger.rules import four, three
from p2pledger.sim.workload import Workload
from p2pledger.sim.world import World
from p2pledger.state.view import NOTHING, StateView

NAME = "simulated"
NOTICE_MS = 200


class ContractWorkload(Workload):
    """A workload for one contract. Override `calls`, and test the contract's `rows` in `check`."""

    first_rules = PROTOCOL_VERSION

    def __init__(self, source: str, bytes_max: int = 2**26) -> None:
        """Check the contract's source. Raise InvalidInput if the members could not deploy it."""
        periods = Periods(notice_ms=NOTICE_MS)
        super().__init__(four.rules_with(periods))
        self.rulebook = {**self.rulebook, **dict.fromkeys((1, 2, 3), three.rules_with(periods))}
        self._deploy = Deploy("contract", translate(source), bytes_max)
        check_change(NAME, self._deploy, NOTHING)
        self._digest = catalogue.program_hash(self._deploy.program)
        self._members: list[Id] = []

    def begin(self, world: World) -> None:
        """Note the founders' ids."""
        self._members = [Id(card.organisation) for card in world.consortium.founding.genesis.cards]

    @property
    def program(self) -> Program:
        """The checked program. It is not stored, because the simulator compares and copies workloads."""
        return catalogue.program_of(self._digest, {keys.program(self._digest): self._deploy.program})

    def calls(self, random: Random, round_: int) -> Iterable[tuple[int, ContractCall]]:
        """Return one round's calls, each with the index of the member that sends it. Every member is a hospital."""
        raise AssertionError(f"{type(self).__name__} must override `calls` to say what the members call")

    def call(self, action: str, /, *arguments: Any, **named: Any) -> ContractCall:
        """Build a call of an action."""
        function = self.program.actions[action]
        return ContractCall(NAME, self._digest, action, function.steps, encode_arguments(function, arguments, named))

    def member(self, index: int) -> Id:
        """Return the id of a member."""
        return self._members[index]

    def rows(self, table: str, state: StateView) -> dict[Any, Any]:
        """Return all rows of a table by key. Rows with fields are dictionaries."""
        schema = self.program.tables[table]
        prefix, decode_key = keys.rows(NAME) + schema.prefix, decoder_of(schema.key)
        return {
            decode_key(key[len(prefix) :]): with_field_names(schema.decode(value), schema.value)
            for key, value in state.scan(prefix)
        }

    def operations(self, random: Random, round_: int) -> Sequence[Record]:
        """Return the proposal, which also serves to test progress after the faults."""
        return [proposals.ContractPropose(NAME, self._deploy)]

    def submit(self, world: World, round_: int) -> None:
        """Take the next step that a random node's state calls for: propose, vote, adopt or call."""
        index = world.random.choice(world.seated)
        engine = world.nodes[index].engine
        if engine is None:
            return
        state = engine.executor.state
        if catalogue.deployment_of(NAME, state) is not None:
            for sender, call in self.calls(world.random, round_):
                world.submit_operations(index, [call], sender)
        elif waiting := proposals.open_proposals(state):
            self._vote(world, index, waiting[0])
        else:
            world.submit_operations(index, self.operations(world.random, round_))

    def _vote(self, world: World, index: int, proposal: proposals.ContractProposal) -> None:
        if proposal.agreed_ms is not None:
            world.submit_signed(index, world.consortium.nodes[index], [Ready(proposal.number)])
            return
        for member, organisation in enumerate(self._members):
            if organisation not in proposal.agree and world.random.randrange(4):
                world.submit_operations(index, [CastVote(proposal.number, True)], member)
