"""Consents and access requests as data, and the contracts that grant and revoke consents.

`evaluator` decides access requests against the consents.
"""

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
from p2pledger.primitives.codec import (
    Record,
    cached_state_decoder,
    decode_cached,
    encode,
    state_decoder,
)
from p2pledger.primitives.crypto import Domain, SigningKey, signed_bytes, tagged_hash
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import U64, Bytes16, Bytes32, Bytes64, ChainId, Height, Millis, Signature
from p2pledger.state.view import StateView


class PolicyException(Record, frozen=True):
    """An exception to a consent: it denies within a permitting consent, and permits within a denying one.

    A field that is left at its default does not narrow the exception, so the consent's own limit applies.
    """

    actor_commits: Annotated[tuple[Bytes32, ...], Meta(max_length=16)] = ()
    """The actors to whom the exception applies. Empty: every actor of the consent."""
    purposes: Annotated[tuple[Purpose, ...], Meta(max_length=16)] = ()
    """The purposes to which the exception applies. Empty: every purpose of the consent."""
    compartments: Annotated[tuple[Handle, ...], Meta(max_length=64)] | None = None
    """The compartments to which the exception applies. None: every compartment of the consent."""
    labels: Annotated[tuple[Handle, ...], Meta(max_length=32)] | None = None
    """Sensitive labels. None: any labels. Empty (only in a permitting exception): no sensitive records."""
    months: Months | None = None
    classes: Annotated[tuple[Handle, ...], Meta(max_length=64)] | None = None
    """The resource classes to which the exception applies. None: every class of the consent."""
    records: Annotated[tuple[Handle, ...], Meta(max_length=64)] = ()
    """A record matches if it is listed here, or if its author or encounter is listed below.

    If all three lists are empty, every record matches.
    """
    authors: Annotated[tuple[Handle, ...], Meta(max_length=64)] = ()
    encounters: Annotated[tuple[Handle, ...], Meta(max_length=64)] = ()


class ConsentGrant(Record, frozen=True, tag=20):
    """Grant a consent, which says who may read which of a patient's records, for what purposes and for how long.

    Sent by the patient, or by a proxy with the power to consent. docs/consents.md explains how consents are evaluated.

    Refused with:
    - E_NOT_FOUND, E_NOT_OWNER, E_SUSPENDED, E_DECEASED: in the capacity "patient", the patient is unknown, is not the
      sender, is suspended or has died.
    - E_CAPACITY: the sender is not currently a proxy in this capacity, or the consent would outlast the proxy's powers.
    - E_FROZEN: guardians have frozen the patient's key.
    - E_CONSENT_INCOMPLETE: the document, the evidence or a required purpose is missing, a period is empty, an exception
      denies nothing, or `btg` and `btg_commits` disagree.
    - E_BTG_FORBIDDEN: BTG is listed as a purpose. Use `btg` to control emergency access.
    - E_DUP: the consent id has been used.
    - E_QUOTA: the patient's consents would exceed the limit on their number or total size.
    """

    consent_id: Bytes16
    pid: Bytes16
    capacity: Capacity
    """Whether the sender consents as the patient, as a proxy or as a legal guardian."""
    base: Literal["permit", "deny"]
    """Whether the consent permits or denies what it describes. Its exceptions do the opposite."""
    actor_commits: Annotated[tuple[Bytes32, ...], Meta(max_length=64)]
    """Salted commitments to the readers whom the consent names. Empty: any reader with a valid credential.

    A reader shows that they are named by revealing the salt and the value of one commitment.
    """
    purposes: Annotated[tuple[Purpose, ...], Meta(max_length=64)]
    """The purposes of use covered. May be empty only in a denying consent, and then means every purpose."""
    compartments: Compartments | None
    """The compartments that the consent covers. None: every compartment."""
    months: Months | None
    """The months of the records covered. None: every month."""
    valid_from_ms: Millis
    valid_to_ms: Millis
    """End of the validity period, exclusive, in block time."""
    max_uses: Annotated[int, Meta(ge=0, le=2**32 - 1)]
    """How many accesses the consent allows. 0: unlimited."""
    exceptions: Annotated[tuple[PolicyException, ...], Meta(max_length=16)]
    btg: BreakGlass
    """Who may break the glass while this consent is in force."""
    doc_commit: Bytes32
    """Commitment to the encrypted consent document."""
    evidence_commit: Bytes32
    """Commitment to the encrypted evidence of how the consent was given."""
    labels: Labels | None = None
    """The sensitive labels that the consent covers. None: all of them. Empty: no sensitive records."""
    classes: Classes | None = None
    """The resource classes that the consent covers. None: every class."""
    records: Records = ()
    """A record is covered if it is listed here, or if its author or encounter is listed below.

    If all three lists are empty, they do not limit the consent.
    """
    authors: Authors = ()
    encounters: Encounters = ()
    btg_commits: Annotated[tuple[Bytes32, ...], Meta(max_length=16)] = ()
    """If `btg` is "named": commitments to the only actors who may break the glass."""


class ConsentRevoke(Record, frozen=True, tag=21):
    """Revoke a consent, with effect from this block.

    Sent by the patient, or by a proxy with the power to consent.

    Refused with E_NOT_FOUND (no such consent), E_NOT_OWNER (the sender may not act for the patient), E_SUSPENDED or
    E_STATE (already revoked). From protocol version 4 on, also with E_FROZEN: the sender or the patient is frozen, and
    the consent denies something or limits breaking the glass.
    """

    consent_id: Bytes16
    reason: RevokeReason


class ActorOpening(Record, frozen=True):
    """The salt and the value of a consent's commitment to a reader, revealed to show that the consent names them.

    The value is the person, organisation, role or group that the reader asks as.
    """

    salt: Bytes32
    kind: ActorKind
    handle: Handle
    """A person's did, an organisation's id, `role_handle(role)`, or a group's handle."""


class AccessRequest(Record, frozen=True, tag=30):
    """Ask for access to a patient's records.

    Sent by the reader, as the only operation of its transaction. The decision is reported in an `AccessDecided` event
    and added to the patient's access log. A denial is still a successful transaction.

    Refused, without a line in the log, with:
    - E_QUOTA: the sender has had too many refusals in the current window.
    - E_NOT_FOUND: there is no such patient.
    - E_DUP: the access id has been used.
    - E_FORMAT: the months are in the wrong order.
    - E_POP: the proof of possession is invalid.
    """

    access_id: Bytes16
    organisation: Bytes16
    """The reader's organisation."""
    pid: Bytes16
    basis: Bytes16 | None
    """The id of the consent to evaluate. None: consider all of the patient's consents."""
    purpose: Purpose
    actor_opening: ActorOpening | None
    """Shows that a consent names this reader. None: rely on consents for any reader, or on the default policy."""
    scope_commit: Bytes32
    """Salted commitment to the list of requested records."""
    n_records: Count
    compartments: Annotated[tuple[Handle, ...], Meta(min_length=1, max_length=256)]
    labels: Labels
    """The sensitive labels of the requested records."""
    months: Months | None
    """The range of months of the requested records. None: unspecified, so they could be from any month."""
    reader_eph_x25519: Bytes32
    """The reader's ephemeral public key, to which validators encrypt their key shares."""
    pop: Bytes64
    """Proof of possession: the sender's signature over the ephemeral key, the access id and the scope.

    It ensures that the shares go only to a key that the reader chose.
    """
    not_after_ms: Millis
    """The time from which no key shares are released for this access, even if the consent is still in force."""
    reason_commit: Bytes32 | None = None
    """Commitment to the written reason. Required to break the glass."""
    classes: Classes = ()
    """The resource classes of all requested records. Empty: unspecified, so they could be any."""
    records: Records = ()
    """The handles of all requested records. Empty: unspecified."""
    authors: Authors = ()
    """The authors of all requested records. Empty: unspecified."""
    encounters: Encounters = ()
    """The encounters of all requested records. Empty: unspecified."""


def role_handle(role: Role) -> Handle:
    """Return the public handle of a role: its code, padded with zeros."""
    return role.encode().ljust(16, b"\0")


def actor_commit(opening: ActorOpening) -> Bytes32:
    """Return the commitment by which a consent names an actor."""
    return tagged_hash(Domain.ACTOR, encode(opening))


def pop_bytes(chain: ChainId, ephemeral: bytes, access_id: bytes, scope_commit: bytes) -> bytes:
    """Return the bytes that a reader signs to bind an ephemeral key to one access (docs/records.md, R1)."""
    return signed_bytes(Domain.ACCESS_POP, chain, encode((ephemeral, access_id, scope_commit)))


def sign_pop(reader: SigningKey, chain: ChainId, ephemeral: bytes, access_id: bytes, scope_commit: bytes) -> Signature:
    """Sign the proof of possession for an access request."""
    return reader.sign(pop_bytes(chain, ephemeral, access_id, scope_commit))


class ConsentGranted(Record, frozen=True, tag=20):
    """A consent was granted."""

    consent_id: Bytes16
    pid: Bytes16


class ConsentRevoked(Record, frozen=True, tag=21):
    """A consent was revoked."""

    consent_id: Bytes16
    pid: Bytes16
    reason: RevokeReason


_ZERO = bytes(32)


class Consent(Record, frozen=True):
    """The state value of a consent."""

    terms: ConsentGrant
    granted: Height
    uses: U64 = 0
    """The number of accesses allowed under this consent so far, counted only if the consent has a use limit."""
    revoked: Height | None = None
    revoke_reason: RevokeReason | None = None

    def is_in_force(self, time_ms: int) -> bool:
        """Return whether the consent is unrevoked and this block time is in its period (end exclusive)."""
        return self.revoked is None and self.terms.valid_from_ms <= time_ms < self.terms.valid_to_ms


stored_consent = cached_state_decoder(Consent)


def grant(operation: ConsentGrant, call: Call, state: StateView) -> Outcome:
    """Execute `ConsentGrant`; see that class for the refusal codes."""
    until_ms = proxies.require_capacity(operation.pid, operation.capacity, call, state)
    guardian_state.require_not_frozen(operation.pid, call.time_ms, state)
    return store(operation, call, state, until_ms)


def store(operation: ConsentGrant, call: Call, state: StateView, until_ms: int | None = None) -> Outcome:
    """Check a consent's terms and store it. The caller must have checked that the sender may give consent.

    `until_ms` is when a proxy's authority ends. A consent that would last longer is refused.
    """
    _check_terms(operation)
    if until_ms is not None and operation.valid_to_ms > until_ms:  # It must not outlast the proxy's powers.
        raise Refused(Code.E_CAPACITY)
    if state.get(state_keys.consent_pid(operation.consent_id)) is not None:
        raise Refused(Code.E_DUP)
    before, stored = consent_totals_of(operation.pid, state), encode(Consent(operation, call.height))
    after = ConsentTotals(before.count + 1, before.size + len(stored))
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
    """Refuse a consent that lacks its document, evidence, period or purpose, or has a part that would be ignored."""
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
    """Return whether a deny exception has an empty list. It would match nothing, which must be a mistake."""
    return () in (exception.labels, exception.classes, exception.compartments)


def revoke(operation: ConsentRevoke, call: Call, state: StateView) -> Outcome:
    """Execute `ConsentRevoke`; see that class for the refusal codes."""
    pid = state.get(state_keys.consent_pid(operation.consent_id))
    if pid is None:
        raise Refused(Code.E_NOT_FOUND)
    proxies.require_any_capacity(pid, call, state)
    return end(pid, operation, call, state)


def end(pid: bytes, operation: ConsentRevoke, call: Call, state: StateView) -> Outcome:
    """Mark one of a patient's consents as revoked. The caller has checked that the sender may do so."""
    consent = load(pid, operation.consent_id, state)
    assert consent is not None, "the consent index refers to a missing consent"
    if consent.revoked is not None:
        raise Refused(Code.E_STATE)
    ended = replace(consent, revoked=call.height, revoke_reason=operation.reason)
    return Outcome(
        writes={state_keys.consent(pid, operation.consent_id): encode(ended)},
        events=[encode(ConsentRevoked(operation.consent_id, pid, operation.reason))],
    )


def used(consent: Consent) -> Consent:
    """Return the consent with one more use counted."""
    return replace(consent, uses=consent.uses + 1)


def load(pid: bytes, consent_id: bytes, state: StateView) -> Consent | None:
    """Return the patient's consent with this id, or None."""
    data = state.get(state_keys.consent(pid, consent_id))
    return None if data is None else stored_consent(data)


def load_all(pid: bytes, state: StateView) -> list[Consent]:
    """Return all of a patient's consents, including ended ones, sorted by id."""
    return [stored_consent(data) for _, data in state.scan(state_keys.consents(pid))]


def decode_consent(data: bytes) -> Consent:
    """Decode the state value of a consent. Raises InvalidInput."""
    consent: Consent = decode_cached(Consent, data, limits.STATE_VALUE_BYTES_MAX)
    return consent


class ConsentTotals(Record, frozen=True):
    """The number and total size in bytes of a patient's consents, including ended ones.

    Both are limited, because a request that names no consent has to read them all.
    """

    count: U64
    size: U64


_stored_totals = state_decoder(ConsentTotals)


def consent_totals_of(pid: bytes, state: StateView) -> ConsentTotals:
    """Return the number of a patient's consents, and their total size when they were granted."""
    data = state.get(state_keys.consent_count(pid))
    return ConsentTotals(0, 0) if data is None else _stored_totals(data)


CONTRACTS: Contracts = {
    ConsentGrant: grant,
    ConsentRevoke: revoke,
}
