"""Give a workload's people their ids and keys, get them onto the chain, and build their access requests."""

import hashlib
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple, get_args

from p2pledger.contracts import Id
from p2pledger.health import state_keys
from p2pledger.health.consent.contracts import AccessRequest, ConsentGrant, sign_pop
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.identity import credentials, directory
from p2pledger.health.identity.credentials import CredentialIssue
from p2pledger.health.identity.directory import IdentityRegister
from p2pledger.primitives.codec import Record
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import AccountKey, Millis
from p2pledger.sim.consortium import WALL_START_MS, seeded_key
from p2pledger.sim.people import AccessAttempt, Participant
from p2pledger.sim.script_runner import ScriptError
from p2pledger.sim.spelling import unknown
from p2pledger.state.view import StateView

if TYPE_CHECKING:
    from p2pledger.sim.world import World

_ALWAYS = Millis(0), Millis(3 * WALL_START_MS)
"""The period of credentials and consents. It lasts for more than a century, in case a workload lets time pass."""
_ACCESS_MS = 3_600_000
_COMPARTMENT, _SENSITIVE_LABEL = b"simulated record", b"simulated label."
_COMMITMENT = b"\1" * 32


class SetupStep(NamedTuple):
    """A transaction that a person needs before the calls can begin."""

    key: SigningKey
    operation: Record
    cosigners: Sequence[SigningKey] = ()


class People:
    """A workload's people by name. Their ids and keys depend only on their names."""

    def __init__(self, people: Mapping[str, Participant]) -> None:
        for name, person in people.items():
            if not (isinstance(name, str) and isinstance(person, Participant)):
                raise InvalidInput(f"people must map names to participants, but {name!r} is not a Participant")
        self.by_name = dict(people)
        self._requests = 0

    def begin(self, world: "World") -> None:
        """Start a run. Raise ScriptError if somebody belongs to a member that this world lacks."""
        self._requests = 0
        for name, person in self.by_name.items():
            if person.member not in range(world.n):
                raise ScriptError(f"{name} belongs to member {person.member}, but the members are 0 to {world.n - 1}")

    def id(self, name: str) -> Id:
        """Return a person's id. Raise InvalidInput for an unknown name."""
        return Id(_handle("person", self._known(name)))

    def key(self, name: str) -> SigningKey:
        """Return a person's key. Raise InvalidInput for an unknown name."""
        return seeded_key("person", self._known(name))

    def _known(self, name: str) -> str:
        if not self.by_name:
            raise InvalidInput(f"there is no person {name!r}: pass `people` to ContractWorkload")
        if name not in self.by_name:
            raise InvalidInput(unknown("person", name, self.by_name))
        return name

    def setup_steps(self, world: "World", state: StateView) -> Iterator[SetupStep]:
        """Yield the steps that are missing in this state and can be taken now."""
        for name, person in self.by_name.items():
            did, employer = self.id(name), world.consortium.accounts[person.member]
            if directory.identity_of(did, state) is None:
                key, organisation = self.key(name), _organisation(world, person)
                registration = IdentityRegister(
                    did, person.kind, AccountKey(key.public), bytes(32), organisation, _COMMITMENT
                )
                yield SetupStep(key, registration, [employer])
                continue
            held = {credential.role for credential in credentials.credentials_of(did, state)}
            for role in person.roles:
                if role not in held:
                    yield SetupStep(employer, CredentialIssue(did, role, _COMMITMENT, *_ALWAYS))
            if person.kind == "patient" and state.get(state_keys.consent(did, _handle("consent", did))) is None:
                yield SetupStep(self.key(name), _consent_to_everything(did))

    def request(self, world: "World", reader: str | int, attempt: AccessAttempt) -> AccessRequest:
        """Return a reader's access request, with a new id. Raise InvalidInput unless the reader is a person."""
        if not isinstance(reader, str):
            raise InvalidInput(f"only people ask for records, not member {reader}: yield a name from `people`")
        self._requests += 1
        key, access_id = self.key(reader), _handle("access", self._requests)
        return AccessRequest(
            access_id=access_id,
            organisation=_organisation(world, self.by_name[reader]),
            pid=self.id(attempt.patient),
            basis=None,
            purpose=attempt.purpose,
            actor_opening=None,
            scope_commit=_COMMITMENT,
            n_records=attempt.records,
            compartments=(_COMPARTMENT,),
            labels=(_SENSITIVE_LABEL,) if attempt.is_sensitive else (),
            months=None,
            reader_eph_x25519=key.public,
            pop=sign_pop(key, world.consortium.founding.chain, key.public, access_id, _COMMITMENT),
            not_after_ms=Millis(world.wall_ms + _ACCESS_MS),
        )


def _handle(*parts: object) -> bytes:
    return hashlib.sha256(repr(parts).encode()).digest()[:16]


def _organisation(world: "World", person: Participant) -> bytes:
    return world.consortium.founding.genesis.cards[person.member].organisation


def _consent_to_everything(pid: bytes) -> ConsentGrant:
    """Return a consent for every reader, purpose and record, so that the policies alone decide."""
    return ConsentGrant(
        consent_id=_handle("consent", pid),
        pid=pid,
        capacity="patient",
        base="permit",
        actor_commits=(),
        purposes=tuple(sorted(purpose for purpose in get_args(Purpose) if purpose != "BTG")),
        compartments=None,
        months=None,
        valid_from_ms=_ALWAYS[0],
        valid_to_ms=_ALWAYS[1],
        max_uses=0,
        exceptions=(),
        btg="policy",
        doc_commit=_COMMITMENT,
        evidence_commit=_COMMITMENT,
    )
