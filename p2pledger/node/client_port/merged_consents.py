"""Answer GetMergedConsents from the latest state."""

from p2pledger.health import queries, state_keys
from p2pledger.health.enrolment.status import status_of
from p2pledger.health.policies import judge
from p2pledger.network.patient_api import GetMergedConsents, IdentityState, MergedConsentsReply
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import AccountKey
from p2pledger.state.view import StateView


def merged_consents(account: AccountKey, request: GetMergedConsents, state: StateView) -> MergedConsentsReply:
    """Return the state of a patient's identities. Raises Rejected(E_ROLE) unless the account is a member's."""
    if not queries.may_see_all(account, state):
        raise Rejected(
            Code.E_ROLE, f"key {account.hex()} does not belong to a member; only members may get merged consents"
        )
    merged = (merge.pid for merge in status_of(request.pid, state).merged)
    pids = dict.fromkeys([request.pid, *request.unconfirmed, *merged])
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
        request.id, identities, state.get(state_keys.PAPER_POLICY), custodian, judge.outage_rule(state)
    )
