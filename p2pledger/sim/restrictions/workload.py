"""Choose what happens in each round. Every change is followed by requests that it could affect."""

import dataclasses
from collections.abc import Iterator, Sequence
from functools import partial
from random import Random
from typing import TYPE_CHECKING

from msgspec.structs import replace

from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.chain.genesis import Parameters
from p2pledger.health.consent import proxies
from p2pledger.health.consent.proxy_rules import ConfidentialAge
from p2pledger.health.consent.restrictions import Restrict
from p2pledger.health.deployed import catalogue
from p2pledger.health.deployed.changes import Close, Retire
from p2pledger.health.enrolment.contracts import PatientEnrol
from p2pledger.health.identity import credentials, directory
from p2pledger.health.identity.directory import IdentityResume
from p2pledger.health.policies.conditions import conditions_of
from p2pledger.health.protocol_versions import KNOWN
from p2pledger.health.records.batches import RecordBatch
from p2pledger.primitives.codec import Record
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.ids import Millis
from p2pledger.sim.checker.consents.policies import CONDITIONS_MAX, POLICY, TEMPLATE
from p2pledger.sim.checker.consents.registry import RESTRICTIONS_FROM
from p2pledger.sim.clinic import HOUR_MS, Person
from p2pledger.sim.restrictions import earlier_consents, members, patients, programs
from p2pledger.sim.restrictions.cast import Cast
from p2pledger.sim.restrictions.drawing import Drawer
from p2pledger.sim.restrictions.turn import Turn
from p2pledger.sim.votes import Voters
from p2pledger.sim.workload import Workload

if TYPE_CHECKING:
    from p2pledger.sim.world import World

_POLICIES_FROM = 3
"""The first protocol version that has policies, blocks, paper forms and merges."""
_AGAIN_EVERY = 6
"""The number of rounds after which a step of the setup that has had no effect is taken again."""
_JUMPS_MS = (2 * HOUR_MS, 4 * DAY_MS, 8 * DAY_MS, 15 * DAY_MS, 15 * DAY_MS)
_JUMP_EVERY = 12
_ROUNDS_PER_BLOCK = 2
_OLD_ROUNDS = 3
"""The number of rounds before the members begin to vote for an upgrade."""
_RUSH_ROUND, _RETIREMENT_ROUND = 7, 26
_RUSH_REQUESTS = (32, 8)
"""The requests for the cautious patient that two nodes get at once. A block has steps for 29."""
_NAMES = (POLICY, TEMPLATE)
_EARLIER_AGE = ConfidentialAge(13, 18)


class Restrictions(Workload):
    """A hospital whose patients and their proxies keep changing who may read, under a policy."""

    first_rules = PROTOCOL_VERSION
    setup_heights = 10
    is_modelled = True

    def __init__(self) -> None:
        super().__init__(KNOWN[PROTOCOL_VERSION])
        self.rulebook = KNOWN
        self._tried: dict[object, int] = {}
        """The round in which each step of the setup was last taken."""
        self._round = self._old_rounds = self._new_rounds = 0
        """The current round, and how many people have acted in before protocol version 4 and under it."""
        self._voters: Voters | None = None
        self._waiting = 0, 0
        """The newest height, and the number of rounds since it was reached."""

    def chain_parameters(self, drawn: Parameters) -> Parameters:
        """Give the chain a default policy that permits something, so that it matters when a patient turns it off."""
        return replace(drawn, default_policy="basic-normal")

    def begin(self, world: "World") -> None:
        self._cast = Cast(world)
        self._draw = Drawer(self._cast, world.random, lambda: world.wall_ms)

    def operations(self, random: Random, round_: int) -> Sequence[Record]:
        """Return an operation that any member may send: a commitment to a patient's records."""
        pid, period = self._cast.adult.did, (202601, 202612)
        return [RecordBatch(self._draw.fresh(), pid, bytes(16), bytes(16), 1, bytes(32), (), (), (), period, 1)]

    def submit(self, world: "World", round_: int) -> None:
        running = {at: engine.executor for at in world.seated if (engine := world.nodes[at].engine) is not None}
        if not running:
            return
        newest = max(running.values(), key=lambda executor: executor.executed)
        current = [at for at, executor in running.items() if executor.executed + 2 >= newest.executed]
        turn = Turn(world, world.random.choice(current), newest.state, newest.last.version, self._cast, self._draw)
        self._round = round_
        if not self._register(turn) or self._is_stalled(newest.executed):
            return
        self._restore(turn)
        if turn.rules >= RESTRICTIONS_FROM:
            self._new_rounds += 1
            self._follow_schedule(turn, current)
        else:
            self._old_rounds += 1
            if self._old_rounds == 2:
                earlier_consents.sign(turn)
            if self._old_rounds % 3 == 0:
                earlier_consents.read(turn)
            if self._voters is not None and self._old_rounds > _OLD_ROUNDS:
                self._voters.step(world, newest, round_)
        self._change_consents(turn)
        self._change_surroundings(turn)

    def _follow_schedule(self, turn: Turn, nodes: Sequence[int]) -> None:
        """Take the steps that have their own round, counted from the first one under protocol version 4."""
        number, chance, voters = self._new_rounds, turn.world.random, turn.cast.members
        if number == 1:
            members.vote(turn, members.AGE, voters[: len(voters) // 2 + 1])
        if number == 3 and self._old_rounds:
            earlier_consents.probe(turn)
        if number == _RUSH_ROUND:
            self._rush(turn, nodes)
        if number == _RETIREMENT_ROUND:
            members.adopt(turn, {TEMPLATE: Close()} if turn.draw.rarely(0.3) else {chance.choice(_NAMES): Retire()})
        # Half of the members vote before time passes. The last vote makes a majority unless theirs have lapsed.
        if number % _JUMP_EVERY == _JUMP_EVERY - 3:
            members.vote(turn, _EARLIER_AGE, voters[: len(voters) // 2])
        if number % _JUMP_EVERY == 0:
            turn.world.pass_time(chance.choice(_JUMPS_MS))
            members.vote(turn, _EARLIER_AGE, voters[-1:])

    def _is_stalled(self, height: int) -> bool:
        """Return whether enough rounds are waiting for the next block. More would act on an outdated state."""
        self._waiting = height, self._waiting[1] + 1 if self._waiting[0] == height else 1
        return self._waiting[1] > _ROUNDS_PER_BLOCK

    # Setting up

    def _is_due(self, *step: object) -> bool:
        if self._round < self._tried.get(step, -_AGAIN_EVERY) + _AGAIN_EVERY:
            return False
        self._tried[step] = self._round
        return True

    def _register(self, turn: Turn) -> bool:
        """Register whoever is missing, deploy the programs, and return whether everybody is there."""
        cast, has_policies = turn.cast, turn.rules >= _POLICIES_FROM
        everybody = [*cast.with_keys, cast.on_paper] if has_policies else cast.with_keys
        missing = [one for one in everybody if not directory.identity_of(one.did, turn.state)]
        for person in missing if missing and self._is_due("register") else ():
            if person is cast.on_paper:
                turn.send(cast.members[0], PatientEnrol(((person.did, bytes(32)),)))
            else:
                turn.send(person.key, cast.registration(person), [cast.employer(person)])
        lacking = [name for name in programs.deployments() if not catalogue.deployment_of(name, turn.state)]
        if has_policies and lacking and self._is_due("deploy"):
            members.adopt(turn, {name: programs.deployments()[name] for name in lacking})
        return not missing

    def _restore(self, turn: Turn) -> None:
        """Give the staff their credentials and the patients their proxies, again if they have lost them."""
        cast, state, now_ms = turn.cast, turn.state, turn.world.wall_ms
        for person in cast.staff:
            identity, held = directory.identity_of(person.did, state), credentials.credentials_of(person.did, state)
            if identity is not None and identity.is_suspended and self._is_due("resume", person.did):
                turn.send(cast.employer(person), IdentityResume(person.did))
            if not any(one.is_valid(now_ms) for one in held) and self._is_due("credential", person.did):
                turn.send(cast.employer(person), members.credential(turn, person))
        for patient, person in self._appointments():
            proxy = proxies.proxy_of(patient.did, person.did, state)
            if (proxy is None or proxy.ended) and self._is_due("appoint", patient.did, person.did):
                members.appoint(turn, patient, person)
        is_ready = turn.rules >= RESTRICTIONS_FROM and catalogue.deployment_of(TEMPLATE, state)
        if is_ready and not conditions_of(cast.cautious.did, state) and self._is_due("conditions"):
            for _ in range(CONDITIONS_MAX + 1):
                restriction = Restrict(turn.draw.fresh(), cast.cautious.did, "patient", Millis(0), Millis(2 * now_ms))
                turn.send(cast.cautious.key, replace(restriction, condition=turn.draw.condition()))

    def _appointments(self) -> Iterator[tuple[Person, Person]]:
        cast = self._cast
        yield from ((cast.child, proxy) for proxy in cast.proxies)
        yield from ((cast.duplicate, cast.father), (cast.adult, cast.nurse))

    # What people do

    def _change_consents(self, turn: Turn) -> None:
        cast, chance = turn.cast, turn.world.random
        patient = chance.choice([cast.child, cast.child, cast.adult, cast.adult, cast.duplicate])
        if turn.rules >= RESTRICTIONS_FROM:
            patients.sign_malformed(turn, patient)
            if turn.draw.rarely(0.4):  # The father has no other consents, which could hide the denial's effect.
                patients.probe_denial(turn, chance.choice([patient, cast.father, cast.father]))
                return
        for one in patient, chance.choice([cast.child, cast.adult, cast.on_paper]):
            patients.change_consents(turn, one)
            for _ in range(2):
                patients.read(turn, one)

    def _change_surroundings(self, turn: Turn) -> None:
        cast, chance = turn.cast, turn.world.random
        patient, proxy = chance.choice(list(self._appointments()))
        reader = chance.choice(cast.staff)
        steps = [partial(members.withdraw_staff, turn, reader, patient), partial(members.merge_or_separate, turn)]
        if turn.rules >= RESTRICTIONS_FROM:
            steps += [
                partial(members.vote_on_proxies, turn),
                *[partial(members.change_proxy, turn, patient, proxy)] * 2,
            ]
        chance.choice(steps)()
        turn.ask(proxy, turn.draw.by_proxy(proxy, patient))
        if turn.rules >= RESTRICTIONS_FROM and patient is cast.child and turn.draw.rarely(0.4):
            members.limit_alone(turn, patient, proxy)
        patients.act_as_proxy(turn, patient, proxy)
        turn.ask_for_lease(reader, turn.draw.plain_request(reader, patient))

    def _rush(self, turn: Turn, nodes: Sequence[int]) -> None:
        """Send more requests at once than a block can judge, and then two that cost nothing."""
        cast, patient = turn.cast, turn.cast.cautious
        for at, count in zip((nodes[0], nodes[-1]), _RUSH_REQUESTS, strict=True):
            for reader in turn.world.random.choices(cast.staff, k=count):
                dataclasses.replace(turn, at=at).ask(reader, turn.draw.request(reader, patient))
        emergency = replace(turn.draw.request(cast.nurse, patient), purpose="BTG", reason_commit=b"\5" * 32)
        turn.ask(cast.nurse, emergency, cast.members[:1])
        turn.ask(patient, replace(turn.draw.request(patient, patient), purpose="PATRQT"))


class UpgradingRestrictions(Restrictions):
    """The same on a chain that gets its policy and its first consents under protocol version 3, and then upgrades."""

    first_rules = _POLICIES_FROM
    setup_heights = 25

    def __init__(self) -> None:
        super().__init__()
        self._voters = Voters(upgrades=True)
