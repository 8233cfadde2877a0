"""Whole consortia whose members decide who they are, while clients go on: no transaction is lost on the way."""

from collections.abc import Iterable, Sequence
from random import Random

import pytest
from msgspec.structs import replace

from p2pledger.chain.genesis import Card, Parameters, sign_card
from p2pledger.chain.new_member import CandidateValidator
from p2pledger.execution import proposals, readiness
from p2pledger.execution.contract import Call
from p2pledger.execution.governance import CastVote, Periods, Propose
from p2pledger.execution.proposals import Change, ParametersChange, SeatsChange
from p2pledger.health.protocol_versions import two
from p2pledger.network.certificates import make_certificate
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import AccountKey, Bytes16, Height, Millis, NodeId, TransactionId
from p2pledger.sim.campaign import demand_progress, go_through_faults
from p2pledger.sim.consortium import organisation
from p2pledger.sim.faults import Faults
from p2pledger.sim.workload import Workload
from p2pledger.sim.world import World
from tests.simulation.clinic import Clinic
from tests.simulation.sampling import one_in

pytestmark = pytest.mark.slow

PERIODS = Periods(notice_ms=300, own_ms=1_000)
PARAMETERS = Parameters(window=2, timeout_ms=300, timeout_cap_ms=2_400, checkpoint_interval=5)


class Members(Workload):
    """Members of a chain with rules 2; their clients commit to records."""

    def __init__(self) -> None:
        super().__init__(two.rules_with(PERIODS))
        self._clinic = Clinic()

    def operations(self, random: Random, round_: int) -> Sequence[Record]:
        return self._clinic.operations(random, round_)

    def submit(self, world: World, round_: int) -> None:
        """Clients go on; now and then somebody proposes, and most agree."""
        chance, accounts = world.random, world.consortium.accounts
        super().submit(world, round_)
        voter = chance.choice(world.seated)
        engine = world.nodes[voter].engine
        if engine is not None and round_ % 3 == 0:
            world.submit_signed(voter, accounts[voter], [Propose(self._some_change(world, voter))])
            for number in proposals.board_of(engine.executor.state).open:
                for other in world.seated:
                    world.submit_signed(voter, accounts[other], [CastVote(number, chance.random() < 0.9)])
        self.be_ready(world)

    def _some_change(self, world: World, by: int) -> Change:
        """Somebody comes, or another one goes while there are more than four; or other parameters."""
        if world.random.random() < 0.3:
            window, interval = world.random.choice([1, 2, 4, 8]), world.random.choice([3, 5, 100])
            return ParametersChange(replace(PARAMETERS, window=window, checkpoint_interval=interval))
        others = [index for index in range(len(world.nodes)) if index not in world.seated]
        if len(world.seated) > 4:
            leaver = world.random.choice([index for index in world.seated if index != by])
            return SeatsChange((world.consortium.validator(leaver),), ())
        return SeatsChange((), newcomers(world, [world.random.choice(others)]))

    def propose(self, world: World, by: int, change: Change) -> None:
        """All others agree, where they may."""
        world.submit_signed(by, world.consortium.accounts[by], [Propose(change)])
        world.run_until(world.now + 300)
        number = proposals.board_of(world.nodes[by].engine.executor.state).newest  # type: ignore[union-attr]
        for other in world.seated:
            if other != by:
                world.submit_signed(other, world.consortium.accounts[other], [CastVote(number, agrees=True)])

    def be_ready(self, world: World) -> None:
        """Every node says what it owes; those without a seat through another's."""
        for node in world.nodes:
            if node.engine is None:
                continue
            executor, key = node.engine.executor, world.consortium.nodes[node.index]
            is_seated = node.index in world.seated
            cosigners = [] if is_seated else [world.consortium.consensus[node.index]]
            call = Call(
                world.consortium.founding.chain,
                Height(executor.executed + 1),
                Millis(executor.last.time_ms),
                TransactionId(bytes(32)),
                AccountKey(key.public),
                tuple(AccountKey(one.public) for one in cosigners),
            )
            for word in readiness.owed(self.application, call, executor.state, rules_known=2):
                world.submit_signed(node.index if is_seated else world.seated[0], key, [word], cosigners)


def newcomers(world: World, members: Iterable[int]) -> tuple[CandidateValidator, ...]:
    """The cards of candidates."""
    consortium = world.consortium
    cards = [
        Card(
            Bytes16(organisation(i)),
            f"Member {i}",
            "hospital",
            AccountKey(consortium.accounts[i].public),
            bytes(32),
            consortium.validator(i),
            NodeId(consortium.nodes[i].public),
            make_certificate(consortium.nodes[i]),
        )
        for i in members
    ]
    return tuple(
        CandidateValidator.of(sign_card(card, consortium.accounts[i])) for card, i in zip(cards, members, strict=True)
    )


UNKIND = Faults(loss=0.02, partition=0.05, crash=0.0003, skew_ms=50, delay_ms=(1, 30))


@pytest.mark.parametrize("seed", one_in(3, range(3)))
def test_members_come_and_go_by_votes_amid_faults(seed: int) -> None:
    """Whatever is decided, all follow it, and the chain goes on once the world is kind again."""
    world = World(seed, faults=UNKIND, candidates=3, parameters=PARAMETERS, workload=Members())
    go_through_faults(world, rounds=90, heights=10_000)
    world.heal()
    demand_progress(world)
    assert world.observer.terms.newest_epoch > 0, "nothing was decided"


@pytest.mark.long
def test_four_members_admit_three_and_remove_three() -> None:
    """F-70: under load, the first primary among those who leave; all nodes end with one state."""
    members = Members()
    world = World(1, candidates=3, parameters=PARAMETERS, workload=members)
    submitted = set()

    def work(rounds: int) -> None:
        for round_ in range(rounds):  # at one who stays: a client of a node that leaves asks another
            submitted.add(world.submit_operations(3, members.operations(world.random, round_)))
            members.be_ready(world)
            world.run_until(world.now + 50)

    work(5)
    members.propose(world, 3, SeatsChange((), newcomers(world, (4, 5, 6))))
    work(40)
    assert world.seated == list(range(7))
    for leaver in (0, 1, 2):
        members.propose(world, 3, SeatsChange((world.consortium.validator(leaver),), ()))
        work(25)
    assert world.seated == [3, 4, 5, 6]
    world.run_until(world.now + 1_000)
    assert all(transaction is not None and world.observer.is_executed(transaction) for transaction in submitted)
    engines = [node.engine for node in world.nodes if node.engine is not None]
    assert len(engines) == 7 and {engine.replica.epoch for engine in engines} == {4}
    world.observer.concluded(world.now)
