"""A workload of leases: readers open them, gateways and impostors close them, and weeks pass so that they expire.

The checker knows the rules of leases and expiry (`checker/health.py`). This adds the clinic's checks of each decision.
"""

from typing import TYPE_CHECKING

from msgspec.structs import replace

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
        self._requested: list[tuple[bytes, SigningKey]] = []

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
        world.submit_signed(at, sender, [close])

    # Invariants

    def check(self, state: "StateView") -> None:
        """Check the logs. Unlike the clinic's, they have more lines than there are accesses."""
        for person in self.people[:PATIENTS]:
            self._check_log(person.did, state)

    def _judge(self, line: LogLine, state: "StateView") -> None:
        if not line.access_id.startswith(CLOSE):
            super()._judge(line, state)
