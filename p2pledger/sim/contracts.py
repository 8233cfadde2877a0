"""Run a deployed contract or policy in the simulator: the members vote it in, and then use it.

A run fails if a call ends with a fault, such as a division by zero, if an action is called but never succeeds, or if
no call is made at all. It also fails for everything that fails any other workload.
docs/research/simulator.md is the guide.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from random import Random
from typing import Any, get_args

from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.chain.genesis import OrganisationKind
from p2pledger.contracts import Id
from p2pledger.contracts.arguments import encode_arguments, with_field_names
from p2pledger.contracts.program import Program
from p2pledger.contracts.values import decoder_of, stored_decoder_of
from p2pledger.execution.governance import CastVote, Periods, Ready
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.deployed import keys, proposals
from p2pledger.health.deployed.calls import ContractCall
from p2pledger.health.deployed.changes import Deploy
from p2pledger.health.protocol_versions import four, three
from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import InvalidInput
from p2pledger.sim.consortium import organisation
from p2pledger.sim.deployed.people import People
from p2pledger.sim.deployed.programs import DEFAULT_NAME, Programs
from p2pledger.sim.deployed.report import ContractNotation
from p2pledger.sim.deployed.results import Results, has_calls
from p2pledger.sim.deployed.typed_calls import TypedCall
from p2pledger.sim.failure import CheckFailed
from p2pledger.sim.history import History, Request
from p2pledger.sim.people import AccessAttempt, Participant
from p2pledger.sim.script_runner import ScriptError
from p2pledger.sim.spelling import unknown
from p2pledger.sim.workload import CallCounts, Workload
from p2pledger.sim.world import World
from p2pledger.state.view import StateView

__all__ = ["AccessAttempt", "ContractWorkload", "Participant", "TypedCall"]

NAME = DEFAULT_NAME
NOTICE_MS = 200
CALL_ROUNDS_MIN = 20
"""The rounds of calls that a run has at least, unless every action has succeeded before."""
_SETUP_HEIGHTS = 4
"""The blocks that it takes to register the people, and again to vote in each further program."""
_AGAIN_EVERY = 4
"""The number of rounds after which a person's missing registration, credential or consent is sent again."""
_SETUP_ROUND_MS = 100
_SETUP_ROUNDS_MAX = 1_000


class ContractWorkload(Workload):
    """A workload for a deployed contract or policy. Override `calls`, and test the contract's `rows` in `check`."""

    first_rules = PROTOCOL_VERSION

    def __init__(
        self,
        source: str,
        bytes_max: int = 2**26,
        *,
        name: str = NAME,
        kinds: Sequence[OrganisationKind] = (),
        people: Mapping[str, Participant] | None = None,
        contracts: Mapping[str, str] | None = None,
        policies: Mapping[str, str] | None = None,
        expected_faults: Mapping[str, str | Collection[str]] | None = None,
        may_never_succeed: Collection[str] = (),
    ) -> None:
        """Check the workload. Raise InvalidInput if the members could not deploy a source, or a name is misspelt.

        `source` is the contract or policy to test. It is deployed under `name`, with a quota of `bytes_max`.

        `kinds` are those of the first members, such as `["hospital", "insurer"]`. The others are hospitals.

        `people` are registered before the first call. Each patient consents to everything, so that the policies alone
        decide who reads.

        `contracts` and `policies` are further sources by name, which are deployed before and after `source`. Write
        their actions and tables as `name.action` and `name.table`.

        `expected_faults` maps an action to the faults that do not fail a run, such as `"there is no such row"`.
        `may_never_succeed` lists the actions whose calls may all be refused. In both, `"access request"` stands for the
        requests that `access` makes.
        """
        periods = Periods(notice_ms=NOTICE_MS)
        super().__init__(four.rules_with(periods))
        self.rulebook = {**self.rulebook, **dict.fromkeys((1, 2, 3), three.rules_with(periods))}
        for kind in kinds:
            if kind not in get_args(OrganisationKind):
                raise InvalidInput(unknown("kind of member", kind, get_args(OrganisationKind)))
        self.founder_kinds = tuple(kinds)
        # These names are mangled, so that they cannot collide with the attributes of a subclass.
        self.__people, self.__programs = People(people or {}), Programs(name)
        for other, text in (*(contracts or {}).items(), (name, source), *(policies or {}).items()):
            self.__programs.add(other, text, bytes_max)
        self.__results = Results(self.__programs, expected_faults or {}, may_never_succeed)
        self.report_notation = self.__notation = ContractNotation(self.__programs, self.__results)
        if extra := bool(people) + len(self.__programs.deploys) - 1:
            self.setup_heights = extra * _SETUP_HEIGHTS
        self._members: list[Id] = []
        self.__expected_nodes: set[int] = set()
        self.__history = History()
        self.__reset()

    def __reset(self) -> None:
        self.__is_deployed, self.__has_people = False, not self.__people.by_name
        self.__call_rounds = self.__turned_away = 0
        self.__is_locked_out = False
        self.__sent: dict[Record, int] = {}
        """The round in which each step of the people's setup was last sent."""
        self.__results.begin()

    # For subclasses

    def calls(self, random: Random, round_: int) -> Iterable[tuple[int | str, ContractCall | AccessAttempt]]:
        """Return one round's calls and accesses, each after its sender: a member's index, or a person's name."""
        raise AssertionError(f"{type(self).__name__} must override `calls` to say what the members call")

    def call(self, action: str, /, *arguments: Any, **named: Any) -> ContractCall:
        """Build a call of an action."""
        name, action, function = self.__programs.action(action)
        encoded = encode_arguments(function, arguments, named)
        return ContractCall(name, self.__programs.digest(name), action, function.steps, encoded)

    def access(
        self,
        patient: str,
        purpose: Purpose = "TREAT",
        *,
        records: int = 1,
        is_sensitive: bool = False,
        cosigners: Sequence[str] = (),
    ) -> AccessAttempt:
        """Build a request for a patient's records, which the policies judge. Its sender must be a person."""
        if purpose not in get_args(Purpose):
            raise InvalidInput(unknown("purpose", purpose, get_args(Purpose)))
        return AccessAttempt(patient, purpose, records, is_sensitive, tuple(cosigners))

    def member(self, index: int, nodes: int = 4) -> Id:
        """Return the id of a member. Ids depend on the number of `nodes`, so pass it if the run has not begun."""
        if self._members:
            return self._members[index]
        self.__expected_nodes.add(nodes)
        return Id(sorted(map(organisation, range(nodes)))[index])

    def person(self, name: str) -> Id:
        """Return the id of a person."""
        return self.__people.id(name)

    def rows(self, table: str, state: StateView) -> dict[Any, Any]:
        """Return all rows of a table by key. Rows with fields are dictionaries, and keys with several parts tuples."""
        name, schema = self.__programs.table(table)
        prefix, decode_key = keys.rows(name) + schema.prefix, decoder_of(schema.key)
        decode = stored_decoder_of(schema.value)
        return {
            decode_key(key[len(prefix) :]): with_field_names(decode(value), schema.value)
            for key, value in state.scan(prefix)
        }

    @property
    def program(self) -> Program:
        """The checked program of `source`."""
        return self.__programs.named(self.__programs.main)

    # For the simulator

    def begin(self, world: World) -> None:
        """Note the ids of the members and people. An override must call this method."""
        if len(self.founder_kinds) > world.n:
            raise ScriptError(f"the workload has kinds for {len(self.founder_kinds)} members, the run only {world.n}")
        if self.__expected_nodes - {world.n}:
            raise ScriptError(f"this run has {world.n} nodes: before it begins, write member(index, nodes={world.n})")
        self.__reset()
        self.__history = world.history
        self.__people.begin(world)
        cards, names = world.consortium.founding.genesis.cards, self.__notation.names
        self._members = [Id(card.organisation) for card in cards]
        for index, card in enumerate(cards):
            names[card.organisation] = names[card.account] = f"member {index}"
            self.__notation.senders[card.account] = index
        for name in self.__people.by_name:
            names[self.__people.id(name)] = names[self.__people.key(name).public] = name
            self.__notation.senders[self.__people.key(name).public] = name

    def prepare_chain(self, world: World) -> None:
        """Register the people and vote the programs in, and wait until every honest node has them."""
        honest = [index for index in world.seated if world.nodes[index].is_honest]
        for round_ in range(_SETUP_ROUNDS_MAX):
            states = {at: engine.executor.state for at in honest if (engine := world.nodes[at].engine) is not None}
            lagging = [index for index, state in states.items() if not self.__is_set_up(world, state)]
            if len(states) == len(honest) and not lagging:
                self.__is_deployed = self.__has_people = True
                return
            if len(lagging) == len(honest):
                self.__set_up(world, lagging[round_ % len(lagging)], round_)
            world.run_until(world.now + _SETUP_ROUND_MS)
        raise self.__setup_failure(world.history)

    def check_reached(self, history: History, *, may_be_lost: bool) -> None:
        """Raise AssertionError if no call has reached a contract."""
        self.__results.check_reached(history, may_be_lost=may_be_lost)

    def operations(self, random: Random, round_: int) -> Sequence[Record]:
        """Return the proposal, which also serves to test progress after the faults."""
        return [self.__proposal(self.__programs.main)]

    def submit(self, world: World, round_: int) -> None:
        """Take the next step that a random node's state calls for: register, propose, vote, adopt or call."""
        index = world.random.choice(world.seated)
        if self.__is_locked_out:  # The limit of refusals must not be the reason why an action never succeeds.
            world.pass_time(world.parameters.refusals_window_ms)
        if self.__set_up(world, index, round_):
            self.__call_rounds += 1
            for sender, call in self.calls(world.random, round_):
                self.__send(world, index, sender, call)

    def check_receipt(self, request: Request, state: StateView) -> None:
        """Count a call, and raise AssertionError for a fault that is not expected. An override must call this."""
        self.__is_deployed = self.__is_deployed or self.__programs.next_to_deploy(state) is None
        match request.operations:
            case [proposals.ContractPropose(name, Deploy(_, program))] if request.is_ok:
                self.__programs.learn(name, program)
        self.__results.record(request, state)

    def needs_more_rounds(self, history: History) -> bool:
        """Return whether the setup is unfinished, nothing was called, or some action still has to succeed."""
        before, self.__turned_away = self.__turned_away, self.__results.turned_away(history).total()
        self.__is_locked_out = self.__turned_away > before
        if not (self.__is_deployed and self.__has_people and has_calls(history)) or self.__results.never_accepted(
            history
        ):
            return True
        return self.__call_rounds < CALL_ROUNDS_MIN and not self.__results.has_tried_everything()

    def check_coverage(self, history: History) -> None:
        """Raise AssertionError if the setup never finished, nothing was called, or an action never succeeded."""
        if not (self.__is_deployed and self.__has_people):
            raise self.__setup_failure(history)
        if not has_calls(history):
            raise CheckFailed(
                "The workload made no call, so the run has tested nothing",
                f"{type(self).__name__}.calls returned nothing in {self.__call_rounds} rounds",
                'return or yield each call with its sender, as in `yield 0, self.call("action", ...)`',
            )
        self.__results.check_accepted(history)

    def call_counts(self) -> CallCounts:
        """Return the counts of this run's calls by action, result and reason."""
        counts = self.__results.counts()
        counts.update(self.__results.turned_away(self.__history))
        return counts

    def __set_up(self, world: World, index: int, round_: int) -> bool:
        """Send the next step of the setup to a node. Return whether the node is running and none is left."""
        engine = world.nodes[index].engine
        if engine is None:
            return False
        state = engine.executor.state
        self.__has_people = self.__has_people or self.__set_up_people(world, index, state, round_)
        lacking = self.__programs.next_to_deploy(state)
        if lacking is not None:
            self.__deploy(world, index, lacking, state, round_)
        return lacking is None and self.__has_people

    def __is_set_up(self, world: World, state: StateView) -> bool:
        return self.__programs.next_to_deploy(state) is None and not any(self.__people.setup_steps(world, state))

    def __setup_failure(self, history: History) -> CheckFailed:
        refused = [f"{one.text} → {self.__notation.result(one)}" for one in history.executed() if not one.is_ok]
        lacking = "register the people" if self.__is_deployed else "deploy the programs"
        return CheckFailed(f"No call was made, because the members could not {lacking}", *refused[-3:])

    def __proposal(self, name: str) -> proposals.ContractPropose:
        return proposals.ContractPropose(name, self.__programs.deploys[name])

    def __deploy(self, world: World, index: int, name: str, state: StateView, round_: int) -> None:
        waiting = proposals.open_proposals(state)
        if not waiting:
            is_main = name == self.__programs.main
            operations = self.operations(world.random, round_) if is_main else [self.__proposal(name)]
            world.submit_operations(index, operations)
        elif waiting[0].agreed_ms is not None:
            world.submit_signed(index, world.consortium.nodes[index], [Ready(waiting[0].number)])
        else:
            for member, voter in enumerate(self._members):
                if voter not in waiting[0].agree and world.random.randrange(4):
                    world.submit_operations(index, [CastVote(waiting[0].number, True)], member)

    def __set_up_people(self, world: World, index: int, state: StateView, round_: int) -> bool:
        """Send what the people still lack, and return whether that is nothing."""
        steps = list(self.__people.setup_steps(world, state))
        for key, operation, cosigners in steps:
            if round_ >= self.__sent.get(operation, -_AGAIN_EVERY) + _AGAIN_EVERY:
                self.__sent[operation] = round_
                world.submit_signed(index, key, [operation], cosigners)
        return not steps

    def __send(self, world: World, index: int, sender: int | str, call: ContractCall | AccessAttempt) -> None:
        people = self.__people
        if isinstance(call, AccessAttempt):
            request = people.request(world, sender, call)
            world.submit_signed(index, people.key(str(sender)), [request], [*map(people.key, call.cosigners)])
        elif isinstance(sender, str):
            world.submit_signed(index, people.key(sender), [call])
        else:
            world.submit_operations(index, [call], sender)
