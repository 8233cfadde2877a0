"""Grant consents in the form that the chain's protocol version needs, and fetch what `consent_effects` works on."""

from collections.abc import Iterable, Sequence
from typing import get_args

from p2pledger.client.fresh import has_operation
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.patients import decode_consent_state, decode_consents, supports_enrolment
from p2pledger.health import state_keys
from p2pledger.health.consent.blocks import ReaderBlock
from p2pledger.health.consent.contracts import ActorOpening
from p2pledger.health.consent.evaluator import EvaluationContext, Reader
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.consent.restrictions import Restrict
from p2pledger.health.enrolment.status import decode_status
from p2pledger.health.identity.credentials import Credential
from p2pledger.health.identity.directory import decode_identity
from p2pledger.health.vocabulary import Role
from p2pledger.health.wire.patient_api import ConsentStateReply, GetConsentState, IdentityState, MergedConsentsReply
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.ids import Bytes16
from p2pledger.wallet.consent_changes import ConsentChange
from p2pledger.wallet.consent_effects import Situation, people_named
from p2pledger.wallet.consent_entries import ConsentDocument, entries_of, older_entries_of


async def grant_operations(ledger: LedgerClient, document: ConsentDocument) -> tuple[ConsentChange, ...]:
    """Return the operations that grant a consent on this chain. Submit them in one transaction.

    From protocol version 4 on, they are a permission and a restriction for whatever it excludes. Raises InvalidInput if
    the document sets a restriction aside on an older chain, and Rejected(E_UNENFORCEABLE) like `entries_of`.
    """
    if await has_operation(ledger, Restrict):
        return entries_of(document)
    if document.sets_aside:
        raise InvalidInput("setting a restriction aside needs protocol version 4. On this chain, revoke it instead")
    return older_entries_of(document, has_blocks=await ledger.can(ReaderBlock)).operations


async def situation_of(
    ledger: LedgerClient, pid: bytes, openings: Sequence[ActorOpening] = (), people: Iterable[bytes] = ()
) -> Situation:
    """Fetch a patient's consents, without a proof. Raises Rejected(E_ROLE) unless this key may see them.

    It looks up `people` and those whom restrictions name. It does not look up the readers in `openings`, because that
    would tell the node whom the patient's permissions are for.
    """
    held, withheld, is_limited = await _visible_consents(ledger, pid)
    found = [await staff_member(ledger, did) for did in dict.fromkeys([*people_named(held), *people])]
    policy = ledger.epochs.charters.newest.parameters.default_policy
    is_deceased = held.is_deceased if held.enforces_restrictions else await _is_deceased(ledger, pid)
    setting = EvaluationContext(policy, ledger.time.now_ms(), is_deceased)
    return Situation(held, setting, openings, [*filter(None, found)], withheld=withheld, is_limited=is_limited)


async def staff_member(ledger: LedgerClient, did: bytes) -> Reader | None:
    """Return a staff member's employer, and their current roles and groups, or None if there is no such person."""
    person = decode_identity(await _visible(ledger, state_keys.identity(did)))
    if person is None or person.kind == "patient":
        return None
    stored = [await ledger.current(state_keys.credential(did, role)) for role in get_args(Role)]
    issued = (decode(Credential, one, limits.STATE_VALUE_BYTES_MAX) for one in stored if one is not None)
    valid = [one for one in issued if one.is_valid(ledger.time.now_ms()) and not person.is_suspended]
    groups = [group for one in valid for group in one.groups]
    roles, handles = tuple(one.role for one in valid), tuple(group.handle for group in groups)
    return Reader(did, person.organisation, roles, handles, any(group.is_break_glass for group in groups))


async def _visible_consents(ledger: LedgerClient, pid: bytes) -> tuple[PatientConsents, int, bool]:
    """Return a patient's consents, how many merged identities this key may not see, and if it is a limited proxy's."""
    if await ledger.can(Restrict):
        reply = await ledger.ask_unverified(GetConsentState(0, Bytes16(pid)), ConsentStateReply)
        return decode_consent_state(reply), reply.withheld, reply.is_limited
    has_status = await supports_enrolment(ledger)
    own = await _identity_state(ledger, pid, has_status=has_status)
    identities, merged = [own], decode_status(own.status).merged
    for other in merged:
        if await _visible(ledger, state_keys.patient_status(other.pid)) is not None:
            identities.append(await _identity_state(ledger, other.pid, has_status=True))
    policy, custodian = None, None
    if any(decode_status(one.status).paper for one in identities):
        policy = await ledger.current(state_keys.PAPER_POLICY)
        stored = [await _visible(ledger, state_keys.identity(one.pid)) for one in identities]
        custodian = next((one.organisation for one in map(decode_identity, stored) if one is not None), None)
    held = decode_consents(MergedConsentsReply(0, tuple(identities), policy, custodian))
    return held, 1 + len(merged) - len(identities), False


async def _identity_state(ledger: LedgerClient, pid: bytes, *, has_status: bool) -> IdentityState:
    consents = tuple(map(encode, await ledger.consents(pid)))
    if not has_status:
        return IdentityState(Bytes16(pid), None, consents)
    status = await _visible(ledger, state_keys.patient_status(pid))
    return IdentityState(Bytes16(pid), status, consents, await _visible(ledger, state_keys.conditions(pid)))


async def _is_deceased(ledger: LedgerClient, pid: bytes) -> bool:
    return await _visible(ledger, state_keys.deceased(pid)) is not None


async def _visible(ledger: LedgerClient, key: bytes) -> bytes | None:
    """Return the latest value of a state key, or None if it has none or this key may not read it."""
    try:
        return await ledger.current(key)
    except Rejected as error:
        if error.code is not Code.E_ROLE:
            raise
        return None
