"""The contract for access requests: authenticate the reader, evaluate the patient's consents, and log the decision.

A denial is a successful transaction, and is logged like a permission. Only requests that cannot be decided at all are
refused, and so leave no line in the log: for example, an unknown patient, a reused id or an invalid proof of
possession.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import parameters, state_keys
from p2pledger.health.access import break_glass, log, quotas
from p2pledger.health.consent import contracts as consent_contracts
from p2pledger.health.consent import evaluator, proxies
from p2pledger.health.consent.contracts import AccessRequest, Consent, pop_bytes
from p2pledger.health.consent.evaluator import Decision, EvaluationContext, Reader
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.identity import credentials, directory, guardian_state
from p2pledger.health.identity.credentials import Credential
from p2pledger.health.identity.directory import Identity, Organisation
from p2pledger.health.vocabulary import BasisKind
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, Value, decode, encode, state_decoder
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import U64, AccountKey, Bytes16, Bytes32, ChainId, Height
from p2pledger.primitives.signatures import Check
from p2pledger.state.memory import remembered
from p2pledger.state.view import StateView


class AccessDecided(Record, frozen=True, tag=30):
    """An access was allowed or denied. In both cases an entry was added to the patient's access log."""

    access_id: Bytes16
    pid: Bytes16
    decision: int
    """A `Code`. OK means allowed; any other code is the reason for the denial."""
    basis: BasisKind
    consent_id: Bytes16 | None
    """The consent that decided the request, if `basis` is "consent" or "paper"."""
    purpose: Purpose
    sequence: U64
    """The number of this decision's entry in the patient's access log."""
    line_hash: Bytes32

    @property
    def is_allowed(self) -> bool:
        return self.decision == 0


class Access(Record, frozen=True):
    """The state value of a decided access request. Validators consult it before they release key shares."""

    request: AccessRequest
    author: AccountKey
    height: Height
    decision: int
    basis: BasisKind
    consent_id: Bytes16 | None
    cosigners: tuple[AccountKey, ...] = ()
    """The cosigners of the request. For an emergency access they are checked again before each key release."""


stored_access = state_decoder(Access)


def request_access(operation: AccessRequest, call: Call, state: StateView) -> Outcome:
    """Execute `AccessRequest`: decide the request and log the decision. Refuses like `require_decidable`."""
    require_decidable(operation, call, state)
    decision = evaluate(operation, call.author, call.time_ms, state, call.cosigners)
    return decision_outcome(operation, decision, call, state)


def require_decidable(operation: AccessRequest, call: Call, state: StateView) -> Identity:
    """Check that the request can be decided, and return its patient.

    Raises Refused with E_QUOTA (too many recent refusals), E_NOT_FOUND (unknown patient), E_DUP (the access id has been
    used), E_FORMAT (the months are in the wrong order) or E_POP (invalid proof of possession).
    """
    is_used_up = quotas.is_used_up(call.author, call.time_ms, state)
    if is_used_up and not is_emergency((operation,), call.author, call.time_ms, state):
        raise Refused(Code.E_QUOTA)
    patient = directory.identity_of(operation.pid, state)
    if patient is None or patient.kind != "patient":
        raise Refused(Code.E_NOT_FOUND)
    if is_id_taken(operation.access_id, state):
        raise Refused(Code.E_DUP)
    if operation.months is not None and operation.months[0] > operation.months[1]:
        raise Refused(Code.E_FORMAT)
    if not call.is_proven(*proof_in(operation, call.chain, call.author)):
        raise Refused(Code.E_POP)
    return patient


def is_id_taken(access_id: bytes, state: StateView) -> bool:
    """Return whether an access has this id, or the review of an emergency access, which outlasts it (`expiry`)."""
    return (state.get(state_keys.access(access_id)) or state.get(state_keys.broken_glass(access_id))) is not None


def proof_in(operation: AccessRequest, chain: ChainId, author: AccountKey) -> Check:
    """Return the signature check for an access request's proof of possession.

    The signature shows that the sender chose the ephemeral key for this request.
    """
    ephemeral, scope = operation.reader_eph_x25519, operation.scope_commit
    return author, pop_bytes(chain, ephemeral, operation.access_id, scope), operation.pop


def evaluate(
    request: AccessRequest, author: AccountKey, time_ms: int, state: StateView, cosigners: Sequence[AccountKey] = ()
) -> Decision:
    """Decide an access request against this state at this block time.

    Nothing is changed, and the access does not count towards the consent's use limit.
    """
    if (personal := for_patient_or_proxy(request, author, time_ms, state)) is not None:
        return personal
    reader = reader_of(request, author, time_ms, state, cosigners)
    if isinstance(reader, Code):
        return Decision(reader, "none")
    setting = EvaluationContext(parameters.of(state).default_policy, time_ms, proxies.is_deceased(request.pid, state))
    return evaluator.decide(request, reader, consents_for(request, state), setting)


def for_patient_or_proxy(
    request: AccessRequest, author: AccountKey, time_ms: int, state: StateView, patient: Identity | None = None
) -> Decision | None:
    """Decide a request that needs no consent, because the patient or her proxy makes it. Return None for any other."""
    patient = patient or directory.identity_of(request.pid, state)
    if patient is not None and patient.key == author:
        return _decide_for_patient(request, time_ms, state)
    if request.purpose in proxies.READING and _is_proxy(request, author, time_ms, state):
        return Decision(Code.OK, "proxy")
    return None


def _decide_for_patient(request: AccessRequest, time_ms: int, state: StateView) -> Decision:
    """Decide a patient's request for their own records.

    Patients need no consent, but must give the purpose PATRQT. They cannot read while their guardians have frozen the
    key as stolen.
    """
    if guardian_state.is_frozen(request.pid, time_ms, state):
        return Decision(Code.E_FROZEN, "none")
    if proxies.is_deceased(request.pid, state):
        return Decision(Code.E_DECEASED, "none")
    if request.purpose == "PATRQT":
        return Decision(Code.OK, "owner")
    return Decision(Code.E_PURPOSE, "none")


def _is_proxy(request: AccessRequest, author: AccountKey, time_ms: int, state: StateView) -> bool:
    """Return whether the author is a proxy who may read for the patient, and named their own organisation."""
    identity = directory.identity_by_key(author, state)
    is_own_organisation = identity is not None and identity.organisation == request.organisation
    return is_own_organisation and proxies.acting(request.pid, author, "read", time_ms, state) is not None


def is_emergency(operations: Sequence[Record], author: AccountKey, time_ms: int, state: StateView) -> bool:
    """Return whether all operations are emergency requests by an authorised reader, which no quota may block."""
    for operation in operations:
        if not isinstance(operation, AccessRequest) or operation.purpose != "BTG":
            return False
        reader = reader_of(operation, author, time_ms, state)
        if isinstance(reader, Code) or not reader.may_break_glass:
            return False
    return True


def reader_of(
    request: AccessRequest, author: AccountKey, time_ms: int, state: StateView, cosigners: Sequence[AccountKey] = ()
) -> Reader | Code:
    """Return the author's attributes according to the directory, or the denial code if the author may not read at all.

    The code is E_UNKNOWN_ACTOR if the key is not the current key of a staff member of the named organisation,
    E_SUSPENDED if the person or the organisation is suspended, and E_CREDENTIAL if the person has no credential that is
    valid at this time.
    """
    person = _employee(author, state)
    if person is None:
        return Code.E_UNKNOWN_ACTOR
    identity, organisation = person.identity, person.organisation
    if identity.organisation != request.organisation:
        return Code.E_UNKNOWN_ACTOR
    if identity.is_suspended or not organisation.is_active:
        return Code.E_SUSPENDED
    valid = [held for held in person.held if held.is_valid(time_ms)]
    if not valid:
        return Code.E_CREDENTIAL
    reader = person.reader if len(valid) == len(person.held) else _reader(identity, valid)
    if cosigners and any(_is_colleague(key, identity, time_ms, state) for key in cosigners):
        return replace(reader, has_second_factor=True)
    return reader


class _Employee(Value, frozen=True):
    """The directory's data on a staff member. It does not depend on the time, so it can be cached."""

    identity: Identity
    organisation: Organisation
    held: tuple[Credential, ...]
    reader: Reader
    """The reader's attributes at times when every credential in `held` is valid."""


@remembered
def _employee(author: AccountKey, state: StateView) -> _Employee | None:
    identity = directory.identity_by_key(author, state)
    if identity is None or identity.kind == "patient":
        return None
    organisation = directory.organisation_of(identity.organisation, state)
    assert organisation is not None, "an identity's organisation was registered before it"
    held = credentials.credentials_of(identity.did, state)
    return _Employee(identity, organisation, held, _reader(identity, held))


def _reader(identity: Identity, valid: Sequence[Credential]) -> Reader:
    groups = [group for held in valid for group in held.groups]
    return Reader(
        did=identity.did,
        organisation=identity.organisation,
        roles=tuple(held.role for held in valid),
        groups=tuple(group.handle for group in groups),
        may_break_glass=any(group.is_break_glass for group in groups),
    )


def _is_colleague(key: AccountKey, reader: Identity, time_ms: int, state: StateView) -> bool:
    """Return whether a cosigner is the reader's organisation, or a colleague there with a valid credential."""
    organisation = directory.organisation_by_key(key, state)
    if organisation is not None:
        return organisation.is_active and organisation.id == reader.organisation
    other = directory.identity_by_key(key, state)
    if other is None or other.is_suspended or other.did == reader.did:
        return False
    held = credentials.credentials_of(other.did, state)
    return other.organisation == reader.organisation and any(credential.is_valid(time_ms) for credential in held)


def consents_for(request: AccessRequest, state: StateView) -> list[Consent]:
    """Return the consents to evaluate for an access request.

    That is the consent that the request names, or all of the patient's consents if it names none or is an emergency.
    """
    if request.basis is None or request.purpose == "BTG":
        return consent_contracts.load_all(request.pid, state)
    named = consent_contracts.load(request.pid, request.basis, state)
    return [] if named is None else [named]


def decision_outcome(
    request: AccessRequest, decision: Decision, call: Call, state: StateView, logged: AccessRequest | None = None
) -> Outcome:
    """Return the writes and events for an access decision: the log entry, the stored access and the counters.

    If `logged` is given, the log entry has its compartments and labels instead of the request's.
    """
    logged = logged or request
    identity = directory.identity_by_key(call.author, state)
    before, code = log.head(request.pid, state), int(decision.code)
    line = log.LogLine(  # Naming all fields would triple the cost of this call.
        request.pid,
        before.count + 1,
        before.hash,
        call.height,
        call.time_ms,
        call.transaction,
        request.access_id,
        call.author,
        None if identity is None else identity.did,
        request.organisation,
        request.purpose,
        code,
        decision.basis,
        decision.consent_id,
        compartments=logged.compartments,
        labels=logged.labels,
        n_records=request.n_records,
        scope_commit=request.scope_commit,
        reason_commit=request.reason_commit,
    )
    writes, line_hash = log.append(line, before)
    access = Access(request, call.author, call.height, code, decision.basis, decision.consent_id, call.cosigners)
    event = AccessDecided(
        request.access_id,
        request.pid,
        code,
        decision.basis,
        decision.consent_id,
        request.purpose,
        line.sequence,
        line_hash,
    )
    writes[state_keys.access(request.access_id)] = encode(access)
    if code:
        return Outcome({**writes, **quotas.counted(call.author, call.time_ms, state)}, [encode(event)])
    if identity is None or decision.basis in ("owner", "proxy"):
        return Outcome(writes, [encode(event)])
    use = break_glass.allowed(break_glass.AllowedAccess(request, identity.did, line.sequence), call, state)
    writes.update(_consent_use_writes(request, decision, state))
    writes.update(use.writes)
    return Outcome(writes, [encode(event), *use.events])


def _consent_use_writes(request: AccessRequest, decision: Decision, state: StateView) -> dict[bytes, bytes | None]:
    """Return the writes that count one use of the consent. Consents without a use limit are not updated."""
    if decision.consent_id is None:
        return {}
    basis = consent_contracts.load(request.pid, decision.consent_id, state)
    assert basis is not None, "a decision refers to a missing consent"
    if not basis.terms.max_uses:
        return {}
    return {state_keys.consent(request.pid, decision.consent_id): encode(consent_contracts.used(basis))}


def access_of(access_id: bytes, state: StateView) -> Access | None:
    """Return the decided access with this id, or None."""
    data = state.get(state_keys.access(access_id))
    return None if data is None else stored_access(data)


def decode_access(data: bytes) -> Access:
    """Decode the state value under `state_keys.access`."""
    return decode(Access, data, limits.STATE_VALUE_BYTES_MAX)


CONTRACTS: Contracts = {
    AccessRequest: request_access,
}
