"""Which health transactions go first on a busy chain: requests to break the glass, and a patient's no.

The subjects (`execution/priority.py`) are the ids of people, organisations and consents, account keys, and the marks
below. Accesses and new records change none of them, so an urgent transaction overtakes most of a backlog.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cache

from p2pledger.chain.transaction import Body
from p2pledger.execution.priority import Urgency
from p2pledger.health import state_keys
from p2pledger.health.access import contracts as access_contracts
from p2pledger.health.access.leases import LeaseClose
from p2pledger.health.consent import contracts as consent_contracts
from p2pledger.health.consent import denials, proxies
from p2pledger.health.consent.blocks import ReaderBlock
from p2pledger.health.consent.contracts import AccessRequest, ConsentGrant, ConsentRevoke
from p2pledger.health.consent.evaluator import Scope
from p2pledger.health.consent.proxies import ProxyRevoke
from p2pledger.health.consent.proxy_limits import ProxyLimit
from p2pledger.health.consent.restrictions import NamedReader, PermissionGrant, Restrict
from p2pledger.health.enrolment.contracts import PatientEnrol
from p2pledger.health.enrolment.paper import PaperConsent, PaperWithdraw
from p2pledger.health.enrolment.status import is_duplicate_of, status_of
from p2pledger.health.identity import credentials, directory
from p2pledger.health.policies.conditions import ConsentGrantIf, conditions_of
from p2pledger.health.records.batches import RecordBatch
from p2pledger.health.records.versions import RecordSupersede
from p2pledger.primitives.codec import Record
from p2pledger.state.memory import remembered_if_frequent
from p2pledger.state.view import StateView

_CONSENTS = b"consents of "
"""Followed by a patient's id: any new consent or restriction of hers."""
_GLASS_LIMITS = b"glass limits of "
"""Followed by a patient's id: a new consent that limits breaking the glass."""
_RECORD_VERSIONS = b"record versions"
_CHANGE_NOTHING = frozenset({AccessRequest, LeaseClose, RecordBatch})
_ALWAYS_NO = frozenset({ConsentRevoke, PaperWithdraw, Restrict, ReaderBlock, ProxyRevoke})
_ID_FIELDS = ("pid", "other", "did", "subject", "key", "account", "consent_id")


class HealthPriorityRules:
    """The rules for urgent transactions in every protocol version."""

    def urgency(self, operations: Sequence[Record], body: Body, time_ms: int, state: StateView) -> Urgency | None:
        """Return the urgency of an emergency request or of a patient's no, and None for any other transaction."""
        first = operations[0]  # An access request is always the only operation.
        is_access = isinstance(first, AccessRequest)
        if not (first.purpose == "BTG" if isinstance(first, AccessRequest) else any(map(_says_no, operations))):
            return None
        needs = _Dependencies(body, time_ms, state)
        for operation in operations:
            needs.add(operation)
        missing = needs.missing - {one for operation in operations for one in _created_by(operation)}
        return Urgency("emergency" if is_access else "objection", needs.subjects, missing, needs.is_incomplete)

    def changed_by(self, operations: Iterable[Record]) -> set[bytes]:
        """Return the subjects that these operations may change."""
        return {subject for one in operations if type(one) not in _CHANGE_NOTHING for subject in _changed_by(one)}


def _says_no(operation: Record) -> bool:
    """Tell whether an operation revokes or restricts, in any of the forms that the protocol versions have for that."""
    match operation:
        case ConsentGrant():
            return operation.base == "deny" or bool(operation.exceptions) or operation.btg != "policy"
        case ConsentGrantIf() | PaperConsent():
            return _says_no(operation.terms)
        case PermissionGrant():
            return operation.terms.btg != "policy"
        case ProxyLimit():
            return operation.sensitive == "withheld"
        case _:
            return type(operation) in _ALWAYS_NO


def _changed_by(operation: Record) -> Iterable[bytes]:
    match operation:
        case ConsentGrant() if operation.btg != "policy":
            return operation.consent_id, _CONSENTS + operation.pid, _GLASS_LIMITS + operation.pid
        case ConsentGrant() | Restrict() | ReaderBlock():
            return operation.consent_id, _CONSENTS + operation.pid
        case ConsentGrantIf() | PermissionGrant() | PaperConsent():
            return _changed_by(operation.terms)
        case PatientEnrol():
            return [pid for pid, _ in operation.patients]
        case RecordSupersede():
            return (_RECORD_VERSIONS,)
        case _:  # Any other operation may change whomever it names.
            values = [getattr(operation, name) for name in _id_fields(type(operation))]
            return [one for one in values if isinstance(one, bytes)]


@cache
def _id_fields(kind: type[Record]) -> list[str]:
    names = _ID_FIELDS if kind is directory.IdentityRegister else (*_ID_FIELDS, "organisation")
    return [name for name in names if name in kind.__struct_fields__]


def _created_by(operation: Record) -> Iterator[bytes]:
    """Yield what an operation provides to the others in its own transaction."""
    if isinstance(operation, PatientEnrol | ConsentGrant | ConsentGrantIf | PermissionGrant | PaperConsent | Restrict):
        yield from _changed_by(operation)


@remembered_if_frequent
def _glass_limits(pid: bytes, state: StateView) -> tuple[bytes, ...]:
    """Return the ids of a patient's consents that limit breaking the glass. Unverified requests can ask for this."""
    return tuple(one.terms.consent_id for one in consent_contracts.load_all(pid, state) if one.terms.btg != "policy")


@dataclass(slots=True)
class _Dependencies:
    """Collects what one urgent transaction depends on."""

    body: Body
    time_ms: int
    state: StateView
    subjects: set[bytes] = field(default_factory=set)
    missing: set[bytes] = field(default_factory=set)
    is_incomplete: bool = False

    def __post_init__(self) -> None:
        for key in (self.body.sender, *self.body.cosigners):
            self.subjects.add(key)
            if (person := directory.identity_by_key(key, self.state)) is not None:
                self.subjects |= {person.did, person.organisation}
            elif (organisation := directory.organisation_by_key(key, self.state)) is not None:
                self.subjects.add(organisation.id)

    def add(self, operation: Record) -> None:
        """Add the dependencies of one of the transaction's operations."""
        if isinstance(operation, PaperConsent | PaperWithdraw):
            self._clerk(operation.clerk)
        match operation:
            case AccessRequest():
                self._emergency(operation)
            case ConsentRevoke() | PaperWithdraw():
                self._revocation(operation.consent_id)
            case Restrict():
                self._restriction(operation)
            case ReaderBlock():
                self._choice_for(operation.pid)
                self._reader(operation)
            case ConsentGrant():  # Among these, the later one can prevail.
                self._choice_for(operation.pid)
                self._all_consents(operation.pid)
                self._records_in((operation, *operation.exceptions))
            case ConsentGrantIf() | PermissionGrant() | PaperConsent():
                self.add(operation.terms)
            case ProxyRevoke() | ProxyLimit():
                self._need(operation.pid, proxies.proxy_of(operation.pid, operation.proxy, self.state))
                self._all_consents(operation.pid)
            case RecordBatch():  # The signed document.
                self._person(operation.pid)
            case _:
                self.is_incomplete = True

    def _need(self, subject: bytes, found: object) -> None:
        self.subjects.add(subject)
        if not found:
            self.missing.add(subject)

    def _person(self, did: bytes) -> None:
        self._need(did, directory.identity_of(did, self.state))

    def _clerk(self, did: bytes) -> None:
        self._need(did, any(one.is_valid(self.time_ms) for one in credentials.credentials_of(did, self.state)))

    def _reader(self, reader: NamedReader | ReaderBlock) -> None:
        self.subjects.add(reader.handle)
        if reader.kind == "person":
            self._person(reader.handle)

    def _choice_for(self, pid: bytes) -> None:
        """Depend on the patient's enrolment and, if a proxy speaks for her, on his appointment."""
        self._person(pid)
        sender = directory.identity_by_key(self.body.sender, self.state)
        if sender is not None and sender.did != pid:
            self._need(pid, proxies.proxy_of(pid, sender.did, self.state))

    def _identities(self, pid: bytes) -> list[bytes]:
        return [pid, *(merge.pid for merge in status_of(pid, self.state).merged)]

    def _all_consents(self, pid: bytes) -> None:
        self.subjects.update(_CONSENTS + one for one in self._identities(pid))

    def _records_in(self, scopes: Iterable[Scope]) -> None:
        """Depend on new record versions if a scope names records, because each is stored as its first version."""
        if any(scope.records for scope in scopes):
            self.subjects.add(_RECORD_VERSIONS)

    def _emergency(self, request: AccessRequest) -> None:
        sender, state = self.body.sender, self.state
        reader = directory.identity_by_key(sender, state)
        may_break_glass = access_contracts.is_emergency((request,), sender, self.time_ms, state)
        self._need(sender if reader is None else reader.did, may_break_glass)
        self._person(request.pid)
        for pid in self._identities(request.pid):
            limiting = _glass_limits(pid, state)
            self.subjects.update((pid, _GLASS_LIMITS + pid), limiting)
            if limiting:  # A later consent can end a merged identity's limit.
                self._all_consents(request.pid)

    def _revocation(self, consent_id: bytes) -> None:
        pid = self.state.get(state_keys.consent_pid(consent_id))
        consent = None if pid is None else consent_contracts.load(pid, consent_id, self.state)
        self._need(consent_id, consent)
        if consent is None:
            return
        if is_duplicate_of(consent.terms.pid, self.body.sender, self.state):  # She needs no appointment for that.
            self._person(consent.terms.pid)
        else:
            self._choice_for(consent.terms.pid)
        if not denials.is_simple(consent.terms) or consent.terms.btg != "policy":
            self._all_consents(consent.terms.pid)  # A restriction is not lifted before its replacement is in force.

    def _restriction(self, restriction: Restrict) -> None:
        self._choice_for(restriction.pid)
        for reader in restriction.readers:
            self._reader(reader)
        self._records_in(restriction.parts)
        if restriction.condition is not None:  # A pending revocation may make room for the condition.
            self.subjects.update(conditions_of(restriction.pid, self.state))
