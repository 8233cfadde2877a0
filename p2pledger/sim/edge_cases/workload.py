"""The stages of the workload `edge-cases`. The checker judges their results, as it does those of any workload."""

from collections.abc import Iterator, Sequence
from random import Random
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.chain.genesis import Parameters
from p2pledger.health.access.leases import LEASE, NO_SCOPE, LeaseClose
from p2pledger.health.consent.proxy_rules import ConfidentialAge, ProxyRule, ProxyRuleVote
from p2pledger.health.consent.restrictions import PermissionGrant, Restrict
from p2pledger.health.deployed import catalogue
from p2pledger.health.protocol_versions import KNOWN
from p2pledger.health.records.batches import RecordBatch
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.ids import Millis
from p2pledger.sim.checker.consents.policies import CONDITIONS_MAX, TEMPLATE
from p2pledger.sim.checker.consents.registry import RESTRICTIONS_FROM
from p2pledger.sim.clinic import Person
from p2pledger.sim.edge_cases.restrictions import USUAL, Case, cases
from p2pledger.sim.edge_cases.stages import Send, Stages
from p2pledger.sim.history import History
from p2pledger.sim.hospital import with_pop
from p2pledger.sim.restrictions import members, programs
from p2pledger.sim.restrictions.cast import Cast
from p2pledger.sim.restrictions.drawing import YEAR_MS, Drawer
from p2pledger.sim.restrictions.turn import Turn
from p2pledger.sim.script_runner import ScriptError
from p2pledger.sim.workload import Workload

if TYPE_CHECKING:
    from p2pledger.sim.world import World

FINISHED = "all edge cases sent"
_LONG_LOG_LINES = 2 * limits.LOG_CHUNK_LINES + 1
_RUSH_REQUESTS = 60
"""A block has steps for 29 requests for the cautious patient."""
_PAUSE_ROUNDS = 8

Story = Iterator[Sequence[Send]]


class EdgeCases(Workload):
    """Every field of a restriction, full blocks, a long log, votes that lapse, and a backlog of expired accesses."""

    first_rules = PROTOCOL_VERSION
    setup_heights = 15
    is_modelled = True

    def __init__(self) -> None:
        super().__init__(KNOWN[PROTOCOL_VERSION])
        self.rulebook = KNOWN

    def chain_parameters(self, drawn: Parameters) -> Parameters:
        """Give the chain a default policy that permits something, and room for the many denials."""
        return replace(drawn, default_policy="basic-normal", refusals_max=1_000_000)

    def begin(self, world: "World") -> None:
        if (world.rules or 0) < RESTRICTIONS_FROM:
            raise ScriptError(f"the workload edge-cases needs protocol version {RESTRICTIONS_FROM} or later")
        self._world, self._cast = world, Cast(world)
        self._draw = Drawer(self._cast, world.random, lambda: world.wall_ms)
        self._cases = {Person(100 + at, True): case for at, case in enumerate(cases(self._cast, world.wall_ms))}
        self._stages = Stages(self._story())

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
        self._turn = Turn(world, current[0], newest.state, newest.last.version, self._cast, self._draw)
        self._stages.advance(world, current)
        if self._stages.is_finished and round_ % _PAUSE_ROUNDS == 0:
            world.observer.reached[FINISHED] = 1
            super().submit(world, round_)

    def check_history(self, history: History) -> None:
        self._stages.check(history)

    def _story(self) -> Story:
        """Yield all stages. The first vote is still open when it gets its majority, and the second has lapsed."""
        cast, world = self._cast, self._world
        yield from self._set_up()
        restrictions = {one: self._restriction(one, **case.restriction) for one, case in self._cases.items()}
        yield [Send(one.key, restriction) for one, restriction in restrictions.items()]
        yield [*self._probes(), *self._votes(members.AGE, slice(len(cast.members) // 2))]
        yield [Send(one.key, PermissionGrant(self._draw.everything(one))) for one in self._cases]
        yield self._probes()
        world.pass_time(4 * DAY_MS)
        yield [*self._probes(), *self._votes(members.AGE, slice(-1, None))]
        yield from self._set_aside(restrictions)
        yield from self._close_leases()
        yield [self._ask(cast.nurse, cast.cautious) for _ in range(_RUSH_REQUESTS)]
        later_age = ConfidentialAge(15, 18)
        own_reads = (self._ask(cast.adult, cast.adult, purpose="PATRQT") for _ in range(_LONG_LOG_LINES))
        yield [*own_reads, *self._votes(later_age, slice(len(cast.members) // 2))]
        world.pass_time(15 * DAY_MS)  # More accesses are now due than one block deletes.
        yield self._votes(later_age, slice(-1, None))

    def _set_up(self) -> Story:
        """Register everybody, and give the cautious patient as many conditions as she may have."""
        cast, until_ms = self._cast, self._world.wall_ms + YEAR_MS
        people = *cast.staff, cast.gateway, cast.adult, cast.cautious, *self._cases
        yield [Send(one.key, cast.registration(one), [cast.employer(one)]) for one in people]
        yield [Send(cast.employer(one), cast.credential(one, until_ms)) for one in cast.staff]
        while not catalogue.deployment_of(TEMPLATE, self._turn.state):
            members.adopt(self._turn, {TEMPLATE: programs.deployments()[TEMPLATE]})
            for _ in range(_PAUSE_ROUNDS):
                yield ()
        conditions = (self._restriction(cast.cautious, condition=self._draw.condition()) for _ in range(CONDITIONS_MAX))
        yield [Send(cast.cautious.key, one) for one in conditions]

    def _set_aside(self, restrictions: dict[Person, Restrict]) -> Story:
        """Have each patient list her restriction, after another one, in a permission that the requests then name."""
        others = {one: self._restriction(one, purposes=("HRESCH",)) for one in restrictions}
        yield [Send(one.key, other) for one, other in others.items()]
        permissions = {
            one: PermissionGrant(self._draw.everything(one), (others[one].consent_id, restriction.consent_id))
            for one, restriction in restrictions.items()
        }
        yield [Send(one.key, permission) for one, permission in permissions.items()]
        yield [
            self._ask(self._readers(case)[0], one, **case.requests[0], basis=permissions[one].terms.consent_id)
            for one, case in self._cases.items()
        ]

    def _close_leases(self) -> Story:
        """Open and close a nurse's lease and a patient's own, of which only the first counts for the alarm."""
        cast = self._cast
        ids = [LEASE + self._draw.fresh()[len(LEASE) :] for _ in range(2)]
        yield [
            self._ask(reader, cast.adult, purpose=purpose, access_id=name, scope_commit=NO_SCOPE, records=())
            for reader, purpose, name in zip((cast.nurse, cast.adult), ("TREAT", "PATRQT"), ids, strict=True)
        ]
        yield [Send(cast.gateway.key, LeaseClose(name, 5, 5, bytes(32))) for name in ids]

    def _restriction(self, patient: Person, **fields: Any) -> Restrict:
        until_ms = Millis(self._world.wall_ms + YEAR_MS)
        return replace(Restrict(self._draw.fresh(), patient.did, "patient", Millis(0), until_ms), **fields)

    def _readers(self, case: Case) -> Sequence[Person]:
        return case.readers or [self._cast.nurse]

    def _probes(self) -> list[Send]:
        return [
            self._ask(reader, patient, **fields)
            for patient, case in self._cases.items()
            for reader in self._readers(case)
            for fields in case.requests
        ]

    def _ask(self, reader: Person, patient: Person, **fields: Any) -> Send:
        request = replace(self._draw.request(reader, patient), **{**USUAL, **fields})
        return Send(reader.key, with_pop(self._world, reader, request))

    def _votes(self, rule: ProxyRule, voters: slice) -> list[Send]:
        return [Send(member, ProxyRuleVote(rule)) for member in self._cast.members[voters]]
