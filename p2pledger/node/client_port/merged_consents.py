"""Answer GetConsents, GetConsentState and GetMergedConsents from the latest state."""

from collections.abc import Iterable

from msgspec.structs import replace

from p2pledger.health import queries, state_keys
from p2pledger.health.consent import older_form, proxies, proxy_consents, proxy_limits, restrictions
from p2pledger.health.consent.patient_consents import PatientConsents
from p2pledger.health.enrolment import decisions
from p2pledger.health.enrolment.status import decode_status, status_of
from p2pledger.health.policies import judge
from p2pledger.health.wire.api import ConsentsReply, GetConsents
from p2pledger.health.wire.patient_api import (
    ConsentStateReply,
    GetConsentState,
    GetMergedConsents,
    IdentityState,
    MergedConsentsReply,
)
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import AccountKey, Bytes16
from p2pledger.state.view import StateView


def consent_state(account: AccountKey, request: GetConsentState, time_ms: int, state: StateView) -> ConsentStateReply:
    """Return what decides about a patient. Raises Rejected(E_ROLE) unless the account may see her consents."""
    if not queries.may_see_consents(account, request.pid, time_ms, state):
        raise Rejected(Code.E_ROLE, f"key {account.hex()} may not see information about pid {request.pid.hex()}")
    pids = _identities(request.pid, request.unconfirmed if queries.may_see_all(account, state) else (), state)
    visible = [pid for pid in pids if queries.may_see_consents(account, pid, time_ms, state)]
    state = proxy_consents.as_seen_by(account, visible, time_ms, state)
    return ConsentStateReply(
        request.id,
        _reply(request.id, visible, state),
        tuple(one for pid in visible for one in restrictions.encoded_details(pid, state)),
        restrictions.is_in_effect(state),
        proxies.is_deceased(request.pid, state),
        len(pids) - len(visible),
        proxy_limits.is_limited_key(request.pid, account, time_ms, state),
    )


def bare_consents(account: AccountKey, request: GetConsents, time_ms: int, state: StateView) -> ConsentsReply:
    """Return one identity's consents. The caller has checked that the account may see them."""
    state = proxy_consents.as_seen_by(account, [request.pid], time_ms, state)
    return ConsentsReply(request.id, queries.consents_of(request.pid, state))


def merged_consents(
    account: AccountKey, request: GetMergedConsents, time_ms: int, state: StateView
) -> MergedConsentsReply:
    """Return the state of a patient's identities. Raises Rejected(E_ROLE) unless the account is a member's."""
    if not queries.may_see_all(account, state):
        raise Rejected(
            Code.E_ROLE, f"key {account.hex()} does not belong to a member; only members may get merged consents"
        )
    pids = _identities(request.pid, request.unconfirmed, state)
    state = proxy_consents.as_seen_by(account, pids, time_ms, state)
    reply = _reply(request.id, pids, state)
    if not restrictions.is_in_effect(state):
        return reply
    older = [older_form.for_version_three(decisions.consents_of(one.pid, state)) for one in reply.identities]
    needs_node = any(one.outage_rule for one in older)
    identities = tuple(map(_rewritten, reply.identities, older, strict=True))
    return replace(reply, identities=identities, outage_rule="deny" if needs_node else reply.outage_rule)


def _identities(pid: Bytes16, unconfirmed: Iterable[Bytes16], state: StateView) -> list[Bytes16]:
    return list(dict.fromkeys([pid, *unconfirmed, *(merge.pid for merge in status_of(pid, state).merged)]))


def _reply(request_id: int, pids: list[Bytes16], state: StateView) -> MergedConsentsReply:
    identities = tuple(
        IdentityState(
            pid,
            state.get(state_keys.patient_status(pid)),
            queries.consents_of(pid, state),
            state.get(state_keys.conditions(pid)),
        )
        for pid in pids
    )
    custodian = next(filter(None, (queries.custodian_of(pid, state) for pid in pids)), None)
    return MergedConsentsReply(
        request_id, identities, state.get(state_keys.PAPER_POLICY), custodian, judge.outage_rule(state)
    )


def _rewritten(identity: IdentityState, older: PatientConsents) -> IdentityState:
    status = decode_status(identity.status)
    if older.paper == set(status.paper):
        return identity
    status = replace(status, paper=tuple(sorted(older.paper)))
    return replace(identity, status=encode(status), consents=tuple(map(encode, older.consents)))
