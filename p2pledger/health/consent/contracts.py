"""Consents: the noun as it stands in the state, and the contracts that grant and revoke. `evaluator` judges by them."""

from functools import lru_cache
from typing import Annotated, Literal

from msgspec import Meta
from msgspec.structs import replace

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import state_keys
from p2pledger.health.consent import proxies
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.identity import guardian_state
from p2pledger.health.vocabulary import (
    ActorKind,
    Authors,
    BreakGlass,
    Capacity,
    Classes,
    Compartments,
    Count,
    Encounters,
    Handle,
    Labels,
    Months,
    Records,
    RevokeReason,
    Role,
)
from p2pledger.primitives import limits
from p2pledger.primitives.codec import REMEMBERED, Record, decode, decode_again, encode
from p2pledger.primitives.crypto import Domain, SigningKey, signed_bytes, tagged_hash
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import U64, Bytes16, Bytes32, Bytes64, ChainId, Height, Millis, Signature
from p2pledger.state.view import StateView


class PolicyException(Record, frozen=True):
    """Where the opposite of a consent's base holds. What is left open is that of the base."""

    actor_commits: Annotated[tuple[Bytes32, ...], Meta(max_length=16)] = ()
    """Empty: everybody whom the base means."""
    purposes: Annotated[tuple[Purpose, ...], Meta(max_length=16)] = ()
    """Empty: all purposes of the base."""
    compartments: Annotated[tuple[Handle, ...], Meta(max_length=64)] | None = None
    """None: all compartments of the base."""
    labels: Annotated[tuple[Handle, ...], Meta(max_length=32)] | None = None
    """Sensitive labels. None: whatever they are; empty, for a permitting one only: no sensitive record."""
    months: Months | None = None
    classes: Annotated[tuple[Handle, ...], Meta(max_length=64)] | None = None
    """None: all classes of the base."""
    records: Annotated[tuple[Handle, ...], Meta(max_length=64)] = ()
    """What lies in one of the named records, authors or encounters; all three empty: whatever is asked for."""
    authors: Annotated[tuple[Handle, ...], Meta(max_length=64)] = ()
    encounters: Annotated[tuple[Handle, ...], Meta(max_length=64)] = ()


class ConsentGrant(Record, frozen=True, tag=20):
    """A patient's consent: who may read what, what for and until when."""

    consent_id: Bytes16
    pid: Bytes16
    capacity: Capacity
    base: Literal["permit", "deny"]
    actor_commits: Annotated[tuple[Bytes32, ...], Meta(max_length=64)]
    """Salted commitments, opened by who asks; empty: any reader with a valid credential."""
    purposes: Annotated[tuple[Purpose, ...], Meta(max_length=64)]
    """Empty in a denying base only: every purpose."""
    compartments: Compartments | None
    """None: all."""
    months: Months | None
    valid_from_ms: Millis
    valid_to_ms: Millis
    """The first instant at which it has expired (F-03)."""
    max_uses: Annotated[int, Meta(ge=0, le=2**32 - 1)]
    """Accesses allowed under it; 0: any number."""
    exceptions: Annotated[tuple[PolicyException, ...], Meta(max_length=16)]
    btg: BreakGlass
    doc_commit: Bytes32
    """Of the sealed consent document."""
    evidence_commit: Bytes32
    """Of the sealed evidence of the ceremony."""
    labels: Labels | None = None
    """Sensitive labels that it extends to. None: all; empty: no sensitive record."""
    classes: Classes | None = None
    """None: all."""
    records: Records = ()
    """It extends to what lies in one of the named records, authors or encounters; all three empty: to everything."""
    authors: Authors = ()
    encounters: Encounters = ()
    btg_commits: Annotated[tuple[Bytes32, ...], Meta(max_length=16)] = ()
    """With `btg` "named": the actors who alone may break the glass."""


class ConsentRevoke(Record, frozen=True, tag=21):
    """The patient, or who acts for it, takes a consent back, from this block on (F-06)."""

    consent_id: Bytes16
    reason: RevokeReason


class ActorOpening(Record, frozen=True):
    """Opens an actor commitment: as whom the reader asks."""

    salt: Bytes32
    kind: ActorKind
    handle: Handle
    """A person's did, an organisation's id, `role_handle(role)`, or a group's handle."""


class AccessRequest(Record, frozen=True, tag=30):
    """May I read? It travels alone, and its answer is an event whichever way it goes."""

    access_id: Bytes16
    organisation: Bytes16
    """The reader's."""
    pid: Bytes16
    basis: Bytes16 | None
    """The consent to be judged by; None: any of the patient's."""
    purpose: Purpose
    actor_opening: ActorOpening | None
    scope_commit: Bytes32
    """Of the salted list of record references."""
    n_records: Count
    compartments: Annotated[tuple[Handle, ...], Meta(min_length=1, max_length=256)]
    labels: Labels
    """The sensitive labels among what is asked for."""
    months: Months | None
    """None: any month."""
    reader_eph_x25519: Bytes32
    pop: Bytes64
    """The author's signature over this key, this access and this scope: nobody else's key gets the shares."""
    not_after_ms: Millis
    """No release after this, whatever the consent says."""
    reason_commit: Bytes32 | None = None
    """Of the written reason; needed to break the glass."""
    classes: Classes = ()
    """The classes of all that is asked for; empty: not said, so possibly any."""
    records: Records = ()
    """The handles of all records that are asked for; empty: not said."""
    authors: Authors = ()
    """The authors of all that is asked for; empty: not said."""
    encounters: Encounters = ()
    """The encounters of all that is asked for; empty: not said."""


def role_handle(role: Role) -> Handle:
    """The public handle of a role: its code, filled up with zeros."""
    return role.encode().ljust(16, b"\0")


def actor_commit(opening: ActorOpening) -> Bytes32:
    """The commitment to an actor that a consent carries."""
    return _committed(opening)


@lru_cache(REMEMBERED)
def _committed(opening: ActorOpening) -> Bytes32:
    """Remembered: the same few ask again and again."""
    return Bytes32(tagged_hash(Domain.ACTOR, encode(opening)))


def pop_bytes(chain: ChainId, ephemeral: bytes, access_id: bytes, scope_commit: bytes) -> bytes:
    """What a reader signs to bind its ephemeral key to one access (R1)."""
    return signed_bytes(Domain.ACCESS_POP, chain, encode((ephemeral, access_id, scope_commit)))


def sign_pop(reader: SigningKey, chain: ChainId, ephemeral: bytes, access_id: bytes, scope_commit: bytes) -> Signature:
    """The proof of possession of an access request."""
    return reader.sign(pop_bytes(chain, ephemeral, access_id, scope_commit))


class ConsentGranted(Record, frozen=True, tag=20):
    """A consent stands."""

    consent_id: Bytes16
    pid: Bytes16


class ConsentRevoked(Record, frozen=True, tag=21):
    """A consent was taken back."""

    consent_id: Bytes16
    pid: Bytes16
    reason: RevokeReason


_ZERO = bytes(32)


class Consent(Record, frozen=True):
    """A consent as it stands in the state."""

    terms: ConsentGrant
    granted: Height
    uses: U64 = 0
    """Accesses allowed under it so far."""
    revoked: Height | None = None
    revoke_reason: RevokeReason | None = None

    def is_in_force(self, time_ms: int) -> bool:
        """Whether it holds at this block time: its first instant is in, its last is out (F-03)."""
        return self.revoked is None and self.terms.valid_from_ms <= time_ms < self.terms.valid_to_ms


def grant(operation: ConsentGrant, call: Call, state: StateView) -> Outcome:
    """Enter a consent.

    Refused: E_NOT_FOUND, E_NOT_OWNER, E_CAPACITY, E_DECEASED, E_FROZEN, E_CONSENT_INCOMPLETE, E_BTG_FORBIDDEN, E_DUP,
    E_QUOTA.
    """
    until_ms = proxies.require_capacity(operation.pid, operation.capacity, call, state)
    guardian_state.require_thawed(operation.pid, call.time_ms, state)
    _check_terms(operation)
    if until_ms is not None and operation.valid_to_ms > until_ms:  # F-30: it ends with the proxy, as at majority
        raise Refused(Code.E_CAPACITY)
    if state.get(state_keys.consent_pid(operation.consent_id)) is not None:
        raise Refused(Code.E_DUP)
    before, stored = holdings_of(operation.pid, state), encode(Consent(operation, call.height))
    after = Holdings(before.count + 1, before.size + len(stored))
    if after.count > limits.CONSENTS_PER_PATIENT_MAX or after.size > limits.CONSENT_BYTES_PER_PATIENT_MAX:
        raise Refused(Code.E_QUOTA)
    return Outcome(
        writes={
            state_keys.consent(operation.pid, operation.consent_id): stored,
            state_keys.consent_pid(operation.consent_id): operation.pid,
            state_keys.consent_count(operation.pid): encode(after),
        },
        events=[encode(ConsentGranted(operation.consent_id, operation.pid))],
    )


def _check_terms(terms: ConsentGrant) -> None:
    """F-07: a consent names its document, its ceremony, its time and what it is for; nothing is dropped silently."""
    exceptions = terms.exceptions
    if _ZERO in (terms.doc_commit, terms.evidence_commit) or terms.valid_to_ms <= terms.valid_from_ms:
        raise Refused(Code.E_CONSENT_INCOMPLETE)
    if terms.base == "permit" and not terms.purposes:
        raise Refused(Code.E_CONSENT_INCOMPLETE)
    if terms.base == "deny" and not terms.purposes and any(not exception.purposes for exception in exceptions):
        raise Refused(Code.E_CONSENT_INCOMPLETE)
    ranges = (terms.months, *(exception.months for exception in exceptions))
    if any(months is not None and months[0] > months[1] for months in ranges):
        raise Refused(Code.E_CONSENT_INCOMPLETE)
    if terms.base == "permit" and any(_denies_nothing(exception) for exception in exceptions):
        raise Refused(Code.E_CONSENT_INCOMPLETE)
    if (terms.btg == "named") != bool(terms.btg_commits):
        raise Refused(Code.E_CONSENT_INCOMPLETE)
    if "BTG" in terms.purposes or any("BTG" in exception.purposes for exception in exceptions):
        raise Refused(Code.E_BTG_FORBIDDEN)


def _denies_nothing(exception: PolicyException) -> bool:
    """An empty list would name nothing to deny, which nobody who writes it down can mean."""
    return () in (exception.labels, exception.classes, exception.compartments)


def revoke(operation: ConsentRevoke, call: Call, state: StateView) -> Outcome:
    """End a consent from this block on (F-06). Refused: E_NOT_FOUND, E_NOT_OWNER, E_SUSPENDED, E_STATE."""
    pid = state.get(state_keys.consent_pid(operation.consent_id))
    if pid is None:
        raise Refused(Code.E_NOT_FOUND)
    proxies.require_any_capacity(pid, call, state)
    consent = load(pid, operation.consent_id, state)
    assert consent is not None, "the index names a consent that is not there"
    if consent.revoked is not None:
        raise Refused(Code.E_STATE)
    ended = replace(consent, revoked=call.height, revoke_reason=operation.reason)
    return Outcome(
        writes={state_keys.consent(pid, operation.consent_id): encode(ended)},
        events=[encode(ConsentRevoked(operation.consent_id, pid, operation.reason))],
    )


def used(consent: Consent) -> Consent:
    """The consent after one more allowed access."""
    return replace(consent, uses=consent.uses + 1)


def load(pid: bytes, consent_id: bytes, state: StateView) -> Consent | None:
    """A consent of this patient, or None."""
    data = state.get(state_keys.consent(pid, consent_id))
    return None if data is None else decode_again(Consent, data, limits.STATE_VALUE_BYTES_MAX)


def load_all(pid: bytes, state: StateView) -> list[Consent]:
    """All consents of a patient, ended ones too, by id."""
    return [decode_consent(data) for _, data in state.scan(state_keys.consents(pid))]


def decode_consent(data: bytes) -> Consent:
    """A consent from its state value; raises InvalidInput."""
    consent: Consent = decode_again(Consent, data, limits.STATE_VALUE_BYTES_MAX)
    return consent


class Holdings(Record, frozen=True):
    """How many consents a patient has, ended ones too, and their bytes: what a request without a name must read."""

    count: U64
    size: U64


def holdings_of(pid: bytes, state: StateView) -> Holdings:
    """What a patient's consents amount to, as they were granted."""
    data = state.get(state_keys.consent_count(pid))
    return Holdings(0, 0) if data is None else decode(Holdings, data, 32)


CONTRACTS: Contracts = {
    ConsentGrant: grant,
    ConsentRevoke: revoke,
}
