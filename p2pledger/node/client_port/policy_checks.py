"""Judge requests for gateways, which have neither the policies nor their rows, and turn away those that do not ask."""

from collections.abc import Callable

import trio
from msgspec.structs import replace

from p2pledger.health import queries
from p2pledger.health.consent import blocks, older_form, restrictions
from p2pledger.health.consent import contracts as consent_contracts
from p2pledger.health.enrolment import decisions
from p2pledger.health.enrolment.status import status_of
from p2pledger.health.policies import judge
from p2pledger.health.policies.conditions import conditions_of
from p2pledger.health.policies.hooks import Question
from p2pledger.health.records import versions
from p2pledger.health.wire.dry_run_api import CheckPolicies, PoliciesReply, PolicyCheck
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import AccountKey
from p2pledger.state.view import StateView


async def check_policies(
    account: AccountKey, query: CheckPolicies, latest: Callable[[], StateView], time_ms: int
) -> PoliciesReply:
    """Answer `CheckPolicies`, letting other tasks run between its requests. Raises Rejected(E_ROLE)."""
    if not queries.may_see_all(account, latest()):
        raise Rejected(Code.E_ROLE, f"key {account.hex()} is not a member's; only members may preview decisions")
    checks = []
    for request in query.requests:
        await trio.lowlevel.checkpoint()
        state = latest()
        named = replace(request, pid=query.pid, records=versions.by_first(request.records, state))
        judged = judge.decide(Question(named, query.reader, time_ms, query.cosigners), state)
        checks.append(PolicyCheck(int(judged.decision.code), judge.needs_quorum(judged, state)))
    return PoliciesReply(query.id, tuple(checks))


def require_no_policies(account: AccountKey, pid: bytes, state: StateView) -> None:
    """Raise Rejected(E_POLICY) if a member asks for bare consents that do not decide alone.

    A gateway of release 0.2.0 would show records on their strength during an outage. Patients still get theirs.
    """
    if not queries.may_see_all(account, state):
        return
    conditional = (consent_contracts.load(pid, one, state) for one in conditions_of(pid, state))
    if judge.outage_rule(state) is not None or any(one is not None and one.revoked is None for one in conditional):
        raise Rejected(
            Code.E_POLICY, "policies apply to this patient, and this program would ignore them; upgrade it to 0.3.0"
        )
    if restrictions.is_in_effect(state) and older_form.is_beyond_version_three(decisions.consents_of(pid, state)):
        raise Rejected(Code.E_POLICY, "this patient has restrictions, which this program would ignore; upgrade it")


def require_no_objections(pid: bytes, state: StateView) -> None:
    """Raise Rejected(E_POLICY) if a patient has a block, a paper objection or a merged identity.

    A gateway of release 0.2.0 would ignore these during an outage. Later releases answer the refusal by asking for the
    merged consents.
    """
    status = status_of(pid, state)
    if not (status.paper or status.merged or blocks.has_blocks(pid, state)):
        return
    held = [one for one in consent_contracts.load_all(pid, state) if one.revoked is None]
    forms = [one.terms for one in held if one.terms.consent_id in status.paper]
    if status.merged or any(map(blocks.is_block, held)) or any(one.base == "deny" or one.exceptions for one in forms):
        raise Rejected(
            Code.E_POLICY,
            "this patient has a block, a paper objection or a merged identity, which this program would ignore; "
            "upgrade it to 0.3.0",
        )
