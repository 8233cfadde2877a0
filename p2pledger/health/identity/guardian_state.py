"""A patient's guardians and recoveries as they stand in the state, and whether a patient is frozen just now.

A change of guardians takes effect by block time: nobody has to send anything. It waits while the patient is frozen,
since guardians have then said that whoever asked for it may be a thief.
"""

from collections.abc import Sequence
from typing import Annotated, Literal

from msgspec import Meta
from msgspec.structs import replace

from p2pledger.health import state_keys
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import Domain, SigningKey, signed_bytes, tagged_hash
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import U64, AccountKey, Bytes16, Bytes32, Bytes64, ChainId, Height, Millis
from p2pledger.state.view import StateView


class Approval(Record, frozen=True):
    """A guardian's word: what opens the commitment to it, and its signature over what it approves."""

    salt: Bytes32
    guardian: AccountKey
    signature: Bytes64


Approvals = Annotated[tuple[Approval, ...], Meta(min_length=1, max_length=limits.GUARDIANS_MAX)]
"""Each guardian once."""


class GuardianSet(Record, frozen=True, tag=50):
    """The patient names its guardians; in place of earlier ones only after their delay."""

    pid: Bytes16
    threshold: Annotated[int, Meta(ge=1, le=limits.GUARDIANS_MAX)]
    """So many must approve."""
    guardians: Annotated[tuple[Bytes32, ...], Meta(min_length=1, max_length=limits.GUARDIANS_MAX)]
    """`guardian_commit` of each, ascending."""
    delay_ms: U64
    """Between the start of a recovery and its end; the present key can veto in between."""
    capsule: Bytes32 | None
    """SHA-256 of the capsule in which the secrets of the old box keys wait; None: none are kept."""
    key_epoch: U64
    """Of the joint key to which the capsule is sealed; 0 without one."""


class RecoveryStart(Record, frozen=True, tag=51):
    """Guardians ask for a new key in place of a lost or stolen one: sent by the new key itself."""

    pid: Bytes16
    recovery: Bytes16
    """Random: names this recovery."""
    key: AccountKey
    box: Bytes32
    not_after_ms: Millis
    """The approvals are worth nothing after this."""
    approvals: Approvals
    is_beyond_veto: bool
    """After two vetoes: with one guardian more, the custodian's signature and a longer delay."""


class RecoveryVeto(Record, frozen=True, tag=52):
    """The present key says: this is not me."""

    pid: Bytes16
    recovery: Bytes16


class RecoveryFinalize(Record, frozen=True, tag=53):
    """The delay is over: anybody asks for the new key to take the place of the old one."""

    pid: Bytes16
    recovery: Bytes16


class Freeze(Record, frozen=True, tag=54):
    """Guardians say that the key is stolen: no new consents and no other key, at once."""

    pid: Bytes16
    until_ms: Millis
    """The first instant at which it has ended; later than that of every freeze before."""
    approvals: Approvals


class Unfreeze(Record, frozen=True, tag=55):
    """Guardians end a freeze."""

    pid: Bytes16
    until_ms: Millis
    """Of the freeze that is meant."""
    approvals: Approvals


def guardian_commit(pid: bytes, salt: bytes, guardian: bytes) -> Bytes32:
    """The commitment to a guardian that a patient's set carries."""
    return tagged_hash(Domain.GUARDIAN, encode((pid, salt, guardian)))


def recovery_bytes(chain: ChainId, pid: bytes, recovery: bytes, key: bytes, box: bytes, not_after_ms: int) -> bytes:
    """What a guardian signs to approve of new keys: good for these keys, this pid, this chain and this recovery."""
    return signed_bytes(Domain.GUARDIAN_APPROVAL, chain, encode(("recover", pid, recovery, key, box, not_after_ms)))


def freeze_bytes(chain: ChainId, pid: bytes, until_ms: int) -> bytes:
    """What a guardian signs to freeze; of use once, since each freeze ends later than the one before."""
    return signed_bytes(Domain.GUARDIAN_APPROVAL, chain, encode(("freeze", pid, until_ms)))


def unfreeze_bytes(chain: ChainId, pid: bytes, until_ms: int) -> bytes:
    """What a guardian signs to end the freeze that would end then."""
    return signed_bytes(Domain.GUARDIAN_APPROVAL, chain, encode(("unfreeze", pid, until_ms)))


def approve(guardian: SigningKey, salt: bytes, data: bytes) -> Approval:
    """A guardian's approval of what one of the three above has made."""
    return Approval(salt, AccountKey(guardian.public), guardian.sign(data))


def start_bytes(operation: RecoveryStart, chain: ChainId) -> bytes:
    """What its approvals must have signed."""
    return recovery_bytes(
        chain, operation.pid, operation.recovery, operation.key, operation.box, operation.not_after_ms
    )


def sorted_commits(commits: Sequence[bytes]) -> tuple[bytes, ...]:
    """Commitments as a set carries them: their order says nothing."""
    return tuple(sorted(commits))


Progress = Literal["pending", "vetoed", "replaced", "final"]
"""`replaced`: by another recovery that guardians started before this one was final."""


class Proposed(Record, frozen=True):
    """Guardians that the patient wants in place of those it has."""

    terms: GuardianSet
    from_ms: Millis
    """Not before this."""


class Guardianship(Record, frozen=True):
    """Who guards a patient, and what they are at."""

    terms: GuardianSet
    since: Height
    proposed: Proposed | None = None
    pending: Bytes16 | None = None
    """The recovery that waits for its end."""
    vetoes: U64 = 0
    """By the present key, of recoveries that these guardians started."""
    frozen_ms: Millis = Millis(0)
    """The end of the last freeze, as the guardians said it."""
    is_frozen: bool = False
    """Whether no guardian has ended it before."""

    def frozen_at(self, time_ms: int) -> bool:
        """Whether the patient is frozen at this block time: the first instant is in, the last is out."""
        return self.is_frozen and time_ms < self.frozen_ms

    def at(self, time_ms: int, height: Height) -> "Guardianship":
        """As of this block time: a change whose time has come has taken effect, and vetoes of others are over."""
        if self.proposed is None or time_ms < self.proposed.from_ms or self.frozen_at(time_ms):
            return self
        return replace(self, terms=self.proposed.terms, since=height, proposed=None, vetoes=0)


class PatientRecovery(Record, frozen=True):
    """A recovery, from its start on."""

    pid: Bytes16
    key: AccountKey
    box: Bytes32
    started_ms: Millis
    due_ms: Millis
    """The first instant at which it can be made final."""
    is_beyond_veto: bool
    progress: Progress
    terms: GuardianSet
    """The guardians by whom it is judged: those of its start, whoever is named in between."""


def guardianship_of(pid: bytes, state: StateView) -> Guardianship | None:
    """Who guards a patient, as last written; `Guardianship.at` says how it stands now."""
    data = state.get(state_keys.guardianship(pid))
    return None if data is None else decode(Guardianship, data, limits.STATE_VALUE_BYTES_MAX)


def recovery_of(identifier: bytes, state: StateView) -> PatientRecovery | None:
    """A recovery by its id."""
    data = state.get(state_keys.recovery(identifier))
    return None if data is None else decode_recovery(data)


def decode_recovery(data: bytes) -> PatientRecovery:
    """A recovery from its state value; raises InvalidInput."""
    return decode(PatientRecovery, data, limits.STATE_VALUE_BYTES_MAX)


def is_frozen(pid: bytes, time_ms: int, state: StateView) -> bool:
    """Whether guardians have frozen a patient at this block time (F-25)."""
    held = guardianship_of(pid, state)
    return held is not None and held.frozen_at(time_ms)


def require_thawed(pid: bytes, time_ms: int, state: StateView) -> None:
    """Demand that the patient is not frozen; raises Refused(E_FROZEN)."""
    if is_frozen(pid, time_ms, state):
        raise Refused(Code.E_FROZEN)


def writes_of(pid: bytes, held: Guardianship) -> dict[bytes, bytes | None]:
    return {state_keys.guardianship(pid): encode(held)}


def recovery_writes(identifier: bytes, recovery: PatientRecovery) -> dict[bytes, bytes | None]:
    return {state_keys.recovery(identifier): encode(recovery)}
