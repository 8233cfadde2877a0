"""Proxies, who may act for a patient for a limited time, and the effects of a patient's death.

Patients appoint an attorney themselves. Parents, legal guardians, and attorneys for patients who can no longer appoint
one are registered jointly by the patient's custodian and a second organisation, so that no single organisation can take
a patient's place. A parent's powers end at the age of majority, by block time and without a transaction. An attorney's
powers end when the patient dies. A consent granted by a proxy cannot run past the end of the proxy's period.
`proxy_limits` says whether a proxy's powers cover sensitive records.
"""

from typing import Annotated

from msgspec import Meta
from msgspec.structs import replace

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import state_keys
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.identity import directory, guardian_state
from p2pledger.health.vocabulary import Capacity, Power, ProxyKind
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import AccountKey, Bytes16, Bytes32, Height, Millis
from p2pledger.state.view import StateView


class ProxyGrant(Record, frozen=True, tag=22):
    """Register a proxy for a patient.

    A patient can send it to appoint an attorney. The patient's custodian and a second organisation can register any
    kind of proxy together: one sends the operation and the other cosigns.

    Refused with:
    - E_NOT_FOUND: the patient or the proxy is not registered.
    - E_ROLE: the sender is neither the patient nor an organisation, the custodian has not signed, or the patient
      appoints a proxy that is not an attorney.
    - E_COSIGNERS: the custodian signed alone.
    - E_SUSPENDED, E_DECEASED, E_FROZEN: the patient is the sender, and is suspended, dead or frozen.
    - E_CONSENT_INCOMPLETE: the period is empty or over, the evidence is missing, or the proxy is the patient.
    - E_DUP: this identity is already the patient's proxy.
    - E_QUOTA: the patient has too many proxies, or a former proxy may have signed over `signers.SIGNED_MAX` consents.
    """

    pid: Bytes16
    proxy: Bytes16
    """The did of the identity that acts for the patient."""
    kind: ProxyKind
    powers: Annotated[tuple[Power, ...], Meta(min_length=1, max_length=3)]
    valid_from_ms: Millis
    valid_to_ms: Millis
    """End of the period, exclusive. For a parent, this is when the patient comes of age."""
    evidence_commit: Bytes32
    """Commitment to the birth certificate, power of attorney or court order."""


class ProxyRevoke(Record, frozen=True, tag=23):
    """End a proxy's powers, with effect from this block.

    Sent by the proxy, or in the way that the proxy was registered: by the patient, or by the custodian and a second
    organisation.

    Refused with E_NOT_FOUND (no such proxy), E_STATE (already ended), E_NOT_OWNER or E_SUSPENDED (if the patient must
    send it), E_ROLE or E_COSIGNERS (if two organisations must sign it).
    """

    pid: Bytes16
    proxy: Bytes16


class DeceasedMark(Record, frozen=True, tag=24):
    """Record that a patient has died, or withdraw such a record if it was a mistake.

    Signed by the patient's custodian and a second organisation: one sends the operation and the other cosigns.

    Refused with E_NOT_FOUND (no such patient), E_ROLE (not sent by an organisation, or not signed by the custodian),
    E_COSIGNERS (the custodian signed alone), E_CONSENT_INCOMPLETE (no evidence) or E_STATE (nothing would change).
    """

    pid: Bytes16
    is_deceased: bool
    evidence_commit: Bytes32
    """Commitment to the death certificate, or to the evidence that refutes it."""


class ProxyGranted(Record, frozen=True, tag=22):
    """A proxy was registered for a patient."""

    pid: Bytes16
    proxy: Bytes16
    kind: ProxyKind


class ProxyRevoked(Record, frozen=True, tag=23):
    """A proxy's powers were ended."""

    pid: Bytes16
    proxy: Bytes16


class DeceasedMarked(Record, frozen=True, tag=24):
    """A patient was marked as deceased, or the mark was withdrawn."""

    pid: Bytes16
    is_deceased: bool


READING: frozenset[Purpose] = frozenset({"FAMRQT", "PWATRNY"})
"""The purposes of use for which a proxy reads: at a family member's request, or under a power of attorney."""
_ZERO = bytes(32)


class Proxy(Record, frozen=True):
    """The state value of a proxy."""

    terms: ProxyGrant
    granted: Height
    is_by_patient: bool
    """True if the patient appointed the proxy, false if two organisations registered it."""
    ended: Height | None = None

    def is_valid(self, time_ms: int) -> bool:
        """Return whether the proxy is unrevoked and this block time is in its period (end exclusive)."""
        return self.ended is None and self.terms.valid_from_ms <= time_ms < self.terms.valid_to_ms


class Deceased(Record, frozen=True):
    """The state value that marks a patient as deceased."""

    marked: Height
    evidence_commit: Bytes32


# Queries


def proxy_of(pid: bytes, did: bytes, state: StateView) -> Proxy | None:
    """Return this identity's registration as the patient's proxy, even if it has ended, or None."""
    data = state.get(state_keys.proxy(pid, did))
    return None if data is None else decode_proxy(data)


def decode_proxy(data: bytes) -> Proxy:
    """Decode the state value of a proxy. Raises InvalidInput."""
    return decode(Proxy, data, limits.STATE_VALUE_BYTES_MAX)


def proxies_of(pid: bytes, state: StateView) -> list[Proxy]:
    """Return all of a patient's proxies, including ended ones, sorted by did."""
    return [decode_proxy(data) for _, data in state.scan(state_keys.proxies(pid))]


def is_deceased(pid: bytes, state: StateView) -> bool:
    """Return whether the patient is marked as deceased."""
    return state.get(state_keys.deceased(pid)) is not None


def acting(pid: bytes, author: AccountKey, power: Power, time_ms: int, state: StateView) -> Proxy | None:
    """Return the sender's registration as the patient's proxy if it grants this power at this block time, or None."""
    identity = directory.identity_by_key(author, state)
    if identity is None or identity.is_suspended:
        return None
    proxy = proxy_of(pid, identity.did, state)
    if proxy is None or not proxy.is_valid(time_ms) or power not in proxy.terms.powers:
        return None
    has_lapsed = proxy.terms.kind == "attorney" and is_deceased(pid, state)
    return None if has_lapsed else proxy


def is_frozen_key(author: AccountKey, time_ms: int, state: StateView) -> bool:
    """Return whether its owner's guardians have frozen this key. Before protocol version 4, a proxy still acts then."""
    identity = directory.identity_by_key(author, state)
    return identity is not None and guardian_state.is_frozen(identity.did, time_ms, state)


# Authorisation checks


def require_capacity(pid: bytes, capacity: Capacity, call: Call, state: StateView) -> int | None:
    """Check that the author may consent in this capacity, and return when that right ends (None: never).

    Raises Refused. For the capacity "patient" the codes are E_NOT_FOUND, E_NOT_OWNER, E_SUSPENDED and E_DECEASED. For
    the others the code is E_CAPACITY if the author is not currently such a proxy.
    """
    if capacity == "patient":
        directory.require_owner(pid, call, state)
        if is_deceased(pid, state):
            raise Refused(Code.E_DECEASED)
        return None
    proxy = acting(pid, call.author, "consent", call.time_ms, state)
    if proxy is None or (proxy.terms.kind == "guardian") != (capacity == "guardian"):
        raise Refused(Code.E_CAPACITY)
    return proxy.terms.valid_to_ms


def require_any_capacity(pid: bytes, call: Call, state: StateView) -> None:
    """Check that the author is the patient or may consent for them. Refuses like `directory.require_owner`."""
    if acting(pid, call.author, "consent", call.time_ms, state) is None:
        directory.require_owner(pid, call, state)


def require_two_organisations(pid: bytes, call: Call, state: StateView) -> None:
    """Check that the patient's custodian and another active organisation have both signed.

    Raises Refused with E_NOT_FOUND if there is no such patient, E_ROLE if the author is not an organisation or the
    custodian has not signed, and E_COSIGNERS if the custodian signed alone.
    """
    patient = directory.identity_of(pid, state)
    if patient is None or patient.kind != "patient":
        raise Refused(Code.E_NOT_FOUND)
    directory.require_organisation(call, state)
    found = [directory.organisation_by_key(key, state) for key in (call.author, *call.cosigners)]
    signers = {organisation.id for organisation in found if organisation is not None and organisation.is_active}
    if patient.organisation not in signers:
        raise Refused(Code.E_ROLE)
    if len(signers) < 2:
        raise Refused(Code.E_COSIGNERS)


def require_appointer(proxy: Proxy, call: Call, state: StateView) -> None:
    """Check that a call is signed as the proxy's appointment was: by the patient, or by two organisations."""
    if proxy.is_by_patient:
        directory.require_owner(proxy.terms.pid, call, state)
    else:
        require_two_organisations(proxy.terms.pid, call, state)


# Contracts


def grant(operation: ProxyGrant, call: Call, state: StateView) -> Outcome:
    """Execute `ProxyGrant`; see that class for the refusal codes."""
    is_by_patient = _require_grantor(operation, call, state)
    if directory.identity_of(operation.proxy, state) is None:
        raise Refused(Code.E_NOT_FOUND)
    is_empty = operation.valid_to_ms <= max(operation.valid_from_ms, call.time_ms)
    if is_empty or operation.evidence_commit == _ZERO or operation.proxy == operation.pid:
        raise Refused(Code.E_CONSENT_INCOMPLETE)
    before = proxy_of(operation.pid, operation.proxy, state)
    if before is not None and before.ended is None and call.time_ms < before.terms.valid_to_ms:
        raise Refused(Code.E_DUP)
    if before is None and len(proxies_of(operation.pid, state)) >= limits.PROXIES_PER_PATIENT_MAX:
        raise Refused(Code.E_QUOTA)
    return Outcome(
        writes={
            state_keys.proxy(operation.pid, operation.proxy): encode(Proxy(operation, call.height, is_by_patient)),
            state_keys.proxy_for(operation.proxy, operation.pid): b"",
        },
        events=[encode(ProxyGranted(operation.pid, operation.proxy, operation.kind))],
    )


def _require_grantor(operation: ProxyGrant, call: Call, state: StateView) -> bool:
    """Check who registers the proxy. Return True for the patient (attorneys only), False for two organisations.

    Raises Refused with E_ROLE, E_NOT_FOUND, E_SUSPENDED, E_DECEASED, E_FROZEN or E_COSIGNERS.
    """
    patient = directory.identity_of(operation.pid, state)
    if patient is None or patient.key != call.author:
        require_two_organisations(operation.pid, call, state)
        return False
    require_capacity(operation.pid, "patient", call, state)
    guardian_state.require_not_frozen(operation.pid, call.time_ms, state)
    if operation.kind != "attorney":
        raise Refused(Code.E_ROLE)
    return True


def revoke(operation: ProxyRevoke, call: Call, state: StateView) -> Outcome:
    """Execute `ProxyRevoke`; see that class for the refusal codes."""
    proxy = proxy_of(operation.pid, operation.proxy, state)
    if proxy is None:
        raise Refused(Code.E_NOT_FOUND)
    if proxy.ended is not None:
        raise Refused(Code.E_STATE)
    author = directory.identity_by_key(call.author, state)
    if author is None or author.did != operation.proxy:
        require_appointer(proxy, call, state)
    return Outcome(
        writes={state_keys.proxy(operation.pid, operation.proxy): encode(replace(proxy, ended=call.height))},
        events=[encode(ProxyRevoked(operation.pid, operation.proxy))],
    )


def mark_deceased(operation: DeceasedMark, call: Call, state: StateView) -> Outcome:
    """Execute `DeceasedMark`; see that class for the refusal codes."""
    require_two_organisations(operation.pid, call, state)
    if operation.evidence_commit == _ZERO:
        raise Refused(Code.E_CONSENT_INCOMPLETE)
    if is_deceased(operation.pid, state) == operation.is_deceased:
        raise Refused(Code.E_STATE)
    mark = encode(Deceased(call.height, operation.evidence_commit)) if operation.is_deceased else None
    return Outcome(
        writes={state_keys.deceased(operation.pid): mark},
        events=[encode(DeceasedMarked(operation.pid, operation.is_deceased))],
    )


CONTRACTS: Contracts = {
    ProxyGrant: grant,
    ProxyRevoke: revoke,
    DeceasedMark: mark_deceased,
}
