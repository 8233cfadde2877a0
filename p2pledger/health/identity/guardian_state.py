"""The operations and state values for a patient's recovery guardians, key recoveries and freezes.

The contracts are in `guardians` and `recovery`. A change of guardians takes effect by block time, without a further
transaction. It is postponed while the patient is frozen, because the guardians have then declared that whoever
requested it may be a thief.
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
    """A guardian's signature, with the salt and public key that match the patient's commitment to that guardian."""

    salt: Bytes32
    guardian: AccountKey
    signature: Bytes64


Approvals = Annotated[tuple[Approval, ...], Meta(min_length=1, max_length=limits.GUARDIANS_MAX)]
"""The guardians' approvals of one operation, at most one from each guardian."""


class GuardianSet(Record, frozen=True, tag=50):
    """Appoint a patient's recovery guardians.

    Sent by the patient. The first set takes effect at once. A later set takes effect after the current set's
    `delay_ms`.

    Refused with:
    - E_NOT_FOUND, E_NOT_OWNER, E_SUSPENDED, E_DECEASED: the patient is unknown, is not the sender, is suspended or has
      died.
    - E_GUARDIANS: the commitments are not strictly ascending, the threshold is below 2 or above their number, or only
      one of `capsule` and `key_epoch` is set.
    - E_TIMELOCK: the delay is too short or too long.
    """

    pid: Bytes16
    threshold: Annotated[int, Meta(ge=1, le=limits.GUARDIANS_MAX)]
    """How many guardians must approve a recovery or a freeze."""
    guardians: Annotated[tuple[Bytes32, ...], Meta(min_length=1, max_length=limits.GUARDIANS_MAX)]
    """The `guardian_commit` of each guardian, in ascending order."""
    delay_ms: U64
    """The waiting time between the start and the end of a recovery, during which the current key can veto it."""
    capsule: Bytes32 | None
    """SHA-256 of the capsule that protects the patient's old decryption keys. None: they are not backed up."""
    key_epoch: U64
    """Epoch of the threshold key to which the capsule is encrypted; 0 if there is no capsule."""


class RecoveryStart(Record, frozen=True, tag=51):
    """Start replacing a patient's lost or stolen key. This supersedes any recovery that is already pending.

    Sent by the new key, with the approvals of enough guardians.

    Refused with:
    - E_ROLE: the sender is not `key`.
    - E_NOT_FOUND, E_DECEASED, E_GUARDIANS: the patient is unknown, has died or has no guardians.
    - E_EXPIRED: the approvals have expired.
    - E_STATE: a recovery that cannot be vetoed is pending, and this one is an ordinary one.
    - E_VETO, E_COSIGNERS: `is_beyond_veto` is set, but there have not been two vetoes or the custodian has not
      cosigned.
    - E_APPROVAL, E_THRESHOLD: an approval is invalid, or there are too few.
    - E_DUP: the new key or the recovery id has been used before.
    """

    pid: Bytes16
    recovery: Bytes16
    """A random id for this recovery."""
    key: AccountKey
    box: Bytes32
    not_after_ms: Millis
    """The block time at which the approvals expire."""
    approvals: Approvals
    is_beyond_veto: bool
    """Start a recovery that cannot be vetoed, which is possible after two vetoes.

    It needs one more guardian (if there is one) and the custodian's signature, and it has a longer delay.
    """


class RecoveryVeto(Record, frozen=True, tag=52):
    """Cancel a pending recovery. This works until it is finalised, even after the delay or during a freeze.

    Sent by the patient's current key.

    Refused with E_NOT_FOUND (no such patient or recovery), E_NOT_OWNER, E_SUSPENDED, E_STATE (the recovery is not
    pending) or E_VETO (it cannot be vetoed).
    """

    pid: Bytes16
    recovery: Bytes16


class RecoveryFinalize(Record, frozen=True, tag=53):
    """Complete a recovery after its delay, replacing the patient's keys. Anybody may send it.

    It also ends any freeze, and discards any change of guardians made since the recovery started or still pending.

    Refused with E_NOT_FOUND (no such recovery), E_STATE (it is not pending), E_DECEASED or E_TIMELOCK (the delay is not
    over).
    """

    pid: Bytes16
    recovery: Bytes16


class Freeze(Record, frozen=True, tag=54):
    """Freeze a patient's stolen key at once, so that it cannot grant consents, appoint proxies, read or be rotated.

    Anybody may send it, with the approvals of enough guardians.

    Refused with:
    - E_NOT_FOUND, E_DECEASED, E_GUARDIANS: the patient is unknown, has died or has no guardians.
    - E_STATE: the patient is already frozen.
    - E_EXPIRED: `until_ms` has passed, or is not later than that of the last freeze. This stops approvals from being
      replayed.
    - E_TIMELOCK: the freeze would last longer than `freeze_max_ms`.
    - E_APPROVAL, E_THRESHOLD: an approval is invalid, or there are too few.
    """

    pid: Bytes16
    until_ms: Millis
    """The block time at which the freeze ends (exclusive). It must be later than the end of every earlier freeze."""
    approvals: Approvals


class Unfreeze(Record, frozen=True, tag=55):
    """End a freeze early.

    Anybody may send it, with the approvals of enough guardians.

    Refused with E_NOT_FOUND, E_DECEASED, E_GUARDIANS, E_APPROVAL or E_THRESHOLD as for `Freeze`, and with E_STATE if
    that freeze is not in force.
    """

    pid: Bytes16
    until_ms: Millis
    """The `until_ms` of the freeze to end."""
    approvals: Approvals


def guardian_commit(pid: bytes, salt: bytes, guardian: bytes) -> Bytes32:
    """Return the commitment by which a `GuardianSet` names a guardian."""
    return tagged_hash(Domain.GUARDIAN, encode((pid, salt, guardian)))


def recovery_bytes(chain: ChainId, pid: bytes, recovery: bytes, key: bytes, box: bytes, not_after_ms: int) -> bytes:
    """Return the bytes that a guardian signs to approve these new keys for this patient, chain and recovery."""
    return signed_bytes(Domain.GUARDIAN_APPROVAL, chain, encode(("recover", pid, recovery, key, box, not_after_ms)))


def freeze_bytes(chain: ChainId, pid: bytes, until_ms: int) -> bytes:
    """Return the bytes that a guardian signs to freeze a key.

    The signature works only once, because each freeze must end later than the previous one.
    """
    return signed_bytes(Domain.GUARDIAN_APPROVAL, chain, encode(("freeze", pid, until_ms)))


def unfreeze_bytes(chain: ChainId, pid: bytes, until_ms: int) -> bytes:
    """Return the bytes that a guardian signs to end the freeze that lasts until `until_ms`."""
    return signed_bytes(Domain.GUARDIAN_APPROVAL, chain, encode(("unfreeze", pid, until_ms)))


def approve(guardian: SigningKey, salt: bytes, data: bytes) -> Approval:
    """Sign `data` as a guardian. `data` comes from `recovery_bytes`, `freeze_bytes` or `unfreeze_bytes`."""
    return Approval(salt, AccountKey(guardian.public), guardian.sign(data))


def start_bytes(operation: RecoveryStart, chain: ChainId) -> bytes:
    """Return the bytes that the approvals in this operation must have signed."""
    return recovery_bytes(
        chain, operation.pid, operation.recovery, operation.key, operation.box, operation.not_after_ms
    )


def sorted_commits(commits: Sequence[bytes]) -> tuple[bytes, ...]:
    """Sort guardian commitments as `GuardianSet` requires, so that their order reveals nothing."""
    return tuple(sorted(commits))


Progress = Literal["pending", "vetoed", "replaced", "final"]
"""The status of a recovery. `replaced` means that guardians started another one before this one was final."""


class ProposedGuardians(Record, frozen=True):
    """A new set of guardians that is waiting to replace the current one."""

    terms: GuardianSet
    from_ms: Millis
    """The earliest block time at which the new set of guardians takes effect."""


class Guardianship(Record, frozen=True):
    """The state value with a patient's guardians, and any pending change, recovery or freeze."""

    terms: GuardianSet
    since: Height
    proposed: ProposedGuardians | None = None
    pending: Bytes16 | None = None
    """The id of the pending recovery."""
    vetoes: U64 = 0
    """How often the current key has vetoed a recovery started by these guardians."""
    frozen_ms: Millis = Millis(0)
    """The block time at which the last freeze of the patient's key ends, or was due to end."""
    is_frozen: bool = False
    """False if the last freeze was ended early. Use `frozen_at`, which also checks for expiry."""

    def frozen_at(self, time_ms: int) -> bool:
        """Return whether the patient is frozen at this block time. The end of a freeze is exclusive."""
        return self.is_frozen and time_ms < self.frozen_ms

    def at(self, time_ms: int, height: Height) -> "Guardianship":
        """Return the guardianship as of this block time.

        If a change of guardians has become due, the change is applied and the count of vetoes is reset.
        """
        if self.proposed is None or time_ms < self.proposed.from_ms or self.frozen_at(time_ms):
            return self
        return replace(self, terms=self.proposed.terms, since=height, proposed=None, vetoes=0)


class PatientRecovery(Record, frozen=True):
    """The state value of the recovery of a patient's key."""

    pid: Bytes16
    key: AccountKey
    box: Bytes32
    started_ms: Millis
    due_ms: Millis
    """The earliest block time at which the key recovery can be finalised."""
    is_beyond_veto: bool
    progress: Progress
    terms: GuardianSet
    """The guardians at the start of the recovery. Later changes do not affect it."""


def guardianship_of(pid: bytes, state: StateView) -> Guardianship | None:
    """Return a patient's guardianship as last written, or None. `Guardianship.at` brings it up to date."""
    data = state.get(state_keys.guardianship(pid))
    return None if data is None else decode(Guardianship, data, limits.STATE_VALUE_BYTES_MAX)


def recovery_of(identifier: bytes, state: StateView) -> PatientRecovery | None:
    """Return the key recovery with this id, or None."""
    data = state.get(state_keys.recovery(identifier))
    return None if data is None else decode_recovery(data)


def decode_recovery(data: bytes) -> PatientRecovery:
    """Decode the state value of a recovery. Raises InvalidInput."""
    return decode(PatientRecovery, data, limits.STATE_VALUE_BYTES_MAX)


def is_frozen(pid: bytes, time_ms: int, state: StateView) -> bool:
    """Return whether guardians have frozen the patient's key at this block time."""
    held = guardianship_of(pid, state)
    return held is not None and held.frozen_at(time_ms)


def require_not_frozen(pid: bytes, time_ms: int, state: StateView) -> None:
    """Check that the patient is not frozen. Raises Refused(E_FROZEN)."""
    if is_frozen(pid, time_ms, state):
        raise Refused(Code.E_FROZEN)


def writes_of(pid: bytes, held: Guardianship) -> dict[bytes, bytes | None]:
    """Return the write that stores a patient's guardians, with any pending change, recovery or freeze."""
    return {state_keys.guardianship(pid): encode(held)}


def recovery_writes(identifier: bytes, recovery: PatientRecovery) -> dict[bytes, bytes | None]:
    """Return the write that stores a key recovery."""
    return {state_keys.recovery(identifier): encode(recovery)}
