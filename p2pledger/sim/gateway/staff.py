"""The hospital behind the simulated gateways: its staff, its patients, and the reads that reach a gateway."""

from typing import TYPE_CHECKING

from msgspec.structs import replace

from p2pledger.client.access_marks import GATEWAY
from p2pledger.health.consent import contracts as consents
from p2pledger.health.identity import directory
from p2pledger.primitives.ids import Bytes16
from p2pledger.sim.clinic import COMPARTMENTS, Person, hospital_of
from p2pledger.sim.gateway import parts
from p2pledger.sim.hospital import Hospital, with_pop

if TYPE_CHECKING:
    from p2pledger.sim.world import World
    from p2pledger.state.view import StateView

_ACTS_EVERY = 4
_LEAVER = "locum"
"""The reader who leaves the staff list before the chain has ever heard of them."""


class GatewayHospital(Hospital):
    """A hospital whose readers go through gateways. By itself it only registers people, revokes and suspends."""

    def __init__(self) -> None:
        super().__init__()
        self.is_ready = False
        """Whether the first readers and patients have been registered."""
        self.withdraws = True
        self.staff: dict[str, Person] = {}
        """The staff list."""

    def begin(self, world: "World") -> None:
        self._gateways = [_person(parts.OWN_SUBJECT, world)]
        self.staff |= {subject: _person(subject, world) for subject in ("physician-1", "physician-2")}
        self._readers = list(self.staff.values())

    def submit(self, world: "World", round_: int) -> None:
        engine = world.nodes[0].engine
        if engine is None or (self.is_ready and round_ % _ACTS_EVERY):
            return
        if self._set_up(world, 0, round_ // (_ACTS_EVERY if self.is_ready else 1), engine.executor.state):
            self.is_ready = True
        if self.is_ready and self.withdraws and world.random.random() < 0.2:
            self._withdraw(world, world.random.randrange(world.n), engine.executor.state)

    def admit_newcomers(self, world: "World") -> None:
        """Let a patient and two readers arrive. The chain is to hear of all but one reader."""
        self._patients.append(Person(100 + len(self._patients), is_patient=True))
        subject = f"physician-{len(self._readers) + 1}"
        self.staff |= {name: _person(name, world) for name in (subject, _LEAVER)}
        self._readers.append(self.staff[subject])

    def dismiss_locum(self) -> None:
        """Take the reader whom the chain does not know off the staff list."""
        self.staff.pop(_LEAVER, None)

    def is_loggable(self, read: parts.Read) -> bool:
        """Return whether a refusal of this read must reach the log. Nobody can sign in the name of the one who left."""
        return read.subject != _LEAVER

    def draw_read(self, world: "World", state: "StateView") -> parts.Read:
        """Draw a read, and foresee the decision from the state of the hospital's own node."""
        subject = world.random.choice(sorted(self.staff))
        request = replace(self._request(world), access_id=Bytes16(GATEWAY + self._fresh()[len(GATEWAY) :]))
        reader = directory.identity_of(self.staff[subject].did, state)
        is_patient_new = directory.identity_of(request.pid, state) is None
        has_consent = is_patient_new or any(one.revoked is None for one in consents.load_all(request.pid, state))
        is_foreseen = has_consent and COMPARTMENTS[-1] not in request.compartments
        operation = with_pop(world, self.staff[subject], request)
        return parts.Read(subject, operation, is_foreseen, reader is None, is_patient_new)


def _person(subject: str, world: "World") -> Person:
    persona, person = parts.persona_of(subject, hospital_of(world)), Person(0, is_patient=False)
    person.key, person.did = persona.signing, Bytes16(persona.did)
    return person
