"""A workload of leases: readers open them, gateways and impostors close them, and weeks pass so that they expire.

Like the clinic's, its invariants never call the contracts. They compare the logs with what the clients have sent.
"""

from typing import TYPE_CHECKING

from msgspec.structs import replace

from p2pledger.health import state_keys
from p2pledger.health.access.leases import CLOSE, LEASE, NO_SCOPE, LeaseClose
from p2pledger.health.access.log import LogLine
from p2pledger.health.consent.contracts import AccessRequest, ActorOpening, ConsentGrant, sign_pop
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.ids import Millis
from p2pledger.sim.clinic import COMPARTMENTS, HOUR_MS, KEPT_MS, PATIENTS, READERS, Clinic, Person, hospital_of

if TYPE_CHECKING:
    from p2pledger.sim.world import World
    from p2pledger.state.view import StateView

_LEASE_MS = 300_000
_LASTING_MS = 50 * KEPT_MS
_WEEK_EVERY = 40
"""After this many rounds, enough time passes for every lease to expire."""


class LeaseClinic(Clinic):
    """The clinic under the newest protocol version, with the first two members' keys as its gateways."""

    def __init__(self) -> None:
        super().__init__()
        self.opened: dict[bytes, LogLine] = {}
        """The line that allowed or denied each lease, by its id."""
        self.closed: set[bytes] = set()
        self.expired: set[bytes] = set()
        self._requested: list[tuple[bytes, SigningKey]] = []
        self._rightful: set[tuple[bytes, int, bytes]] = set()
        """The id, number of records and hash in each close that a lease's own gateway has sent."""

    def submit(self, world: "World", round_: int) -> None:
        if round_ % _WEEK_EVERY == _WEEK_EVERY - 1:
            world.pass_time(KEPT_MS + 3 * HOUR_MS)
        super().submit(world, round_)
        if round_ >= len(self.people) + READERS:
            for step in self._close, self._ask if self._grants else self._grant:
                step(world, world.random.randrange(world.n))

    # What people do

    def _credential(self, world: "World", at: int, reader: Person | None = None, valid_ms: int | None = None) -> None:
        super()._credential(world, at, reader, _LASTING_MS)

    def _terms(self, world: "World", patient: Person, reader: Person) -> tuple[ActorOpening, ConsentGrant]:
        opening, grant = super()._terms(world, patient, reader)
        ends_ms = Millis(world.wall_ms + world.random.choice([3_000, _LASTING_MS, _LASTING_MS]))
        return opening, replace(grant, compartments=tuple(sorted(COMPARTMENTS[:3])), valid_to_ms=ends_ms, max_uses=0)

    def _ask(self, world: "World", at: int) -> None:
        if not self._grants:
            return
        chance = world.random
        patient, grant, opening = chance.choice(self._grants[-3:])
        reader = next(person for person in self.people if person.did == opening.handle)
        lease_id, gateway = LEASE + self.fresh()[len(LEASE) :], chance.choice(world.consortium.accounts[:2])
        request = AccessRequest(
            access_id=lease_id,
            organisation=hospital_of(world),
            pid=patient.did,
            basis=grant.consent_id,
            purpose=grant.purposes[0],
            actor_opening=opening,
            scope_commit=NO_SCOPE,
            n_records=1,
            compartments=tuple(sorted(COMPARTMENTS[: chance.choice([1, 2, 3, 3, 4])])),
            labels=(),
            months=None,
            reader_eph_x25519=gateway.public,
            pop=sign_pop(reader.key, world.consortium.founding.chain, gateway.public, lease_id, NO_SCOPE),
            not_after_ms=Millis(world.wall_ms + _LEASE_MS),
        )
        self._requested.append((lease_id, gateway))
        world.submit_signed(at, reader.key, [request])

    def _close(self, world: "World", at: int) -> None:
        """Close a recent lease, which may be denied, closed or expired, with either of two counts and as any member."""
        if not self._requested:
            return
        chance = world.random
        lease_id, gateway = chance.choice(self._requested[-4:])
        sender = gateway if chance.random() < 0.6 else chance.choice(world.consortium.accounts)
        close = LeaseClose(lease_id, 3, chance.choice([1, 2]), sender.public)
        if sender.public == gateway.public:
            self._rightful.add((lease_id, close.records, close.head))
        world.submit_signed(at, sender, [close])

    # Invariants

    def check(self, state: "StateView") -> None:
        """Check the logs, and that a lease leaves the state neither before its week is over nor long after."""
        counts = [(person.did, self._check_log(person.did, state)) for person in self.people[:PATIENTS]]
        lines = [self._judged[pid, number] for pid, count in counts for number in range(1, count + 1)]
        openings = {line.access_id: line for line in lines if line.access_id.startswith(LEASE)}
        stored = {key[1:] for key, _ in state.scan(state_keys.ACCESS)}
        assert stored <= openings.keys(), "I-9: the state has an access that no log shows as a lease"
        newest_ms = max((line.time_ms for line in lines), default=0)
        for lease_id, line in openings.items():
            if lease_id in stored:
                assert newest_ms < line.time_ms + KEPT_MS + 2 * HOUR_MS, "a spent lease has stayed in the state"
            else:
                assert self._wall_ms() >= line.time_ms + KEPT_MS, "a lease has left the state too early"
                self.expired.add(lease_id)

    def _judge(self, line: LogLine, state: "StateView") -> None:
        if not line.access_id.startswith(CLOSE):
            super()._judge(line, state)
            self.opened[line.access_id] = line
            return
        lease_id = LEASE + line.access_id[len(CLOSE) :]
        opening = self.opened.get(lease_id)
        assert opening is not None and opening.decision == 0, "a lease was closed that was never allowed"
        assert lease_id not in self.closed, "a lease was closed twice"
        assert (lease_id, line.n_records, line.scope_commit) in self._rightful, "a close is not its gateway's"
        for name in ("pid", "reader", "actor", "organisation", "purpose", "consent_id"):
            assert getattr(line, name) == getattr(opening, name), f"a close has another {name} than its lease"
        self.closed.add(lease_id)
