"""Price access requests for the block's budget of steps, from protocol version 4 on.

The price is the most that policies and conditions can take, so it is known before the request is decided, and a primary
can work it out while it fills a block.
"""

from collections.abc import Iterable

from p2pledger.health.consent import contracts as consent_contracts
from p2pledger.health.consent import rule
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.consent.restrictions import only_denies
from p2pledger.health.deployed import catalogue, keys
from p2pledger.health.enrolment.status import status_of
from p2pledger.health.identity import directory
from p2pledger.health.policies import hooks, judge, named_purposes
from p2pledger.health.policies.conditions import conditions_of
from p2pledger.health.policies.hooks import Policy
from p2pledger.primitives.ids import AccountKey
from p2pledger.state.memory import remembered
from p2pledger.state.view import StateView


def steps_of_requests(requests: Iterable[tuple[AccessRequest, AccountKey]], state: StateView) -> int:
    """Add up the steps of requests, each with its author."""
    policy_steps, has_templates = _deployed(None, state)
    judged = (request for request, author in requests if not _is_exempt(request, author, state))
    return sum(policy_steps + (_condition_steps(one.pid, state) if has_templates else 0) for one in judged)


@remembered
def has_hooks(_: None, state: StateView) -> bool:
    """Return whether any policy or template can run. If not, requests take no steps."""
    return any(_deployed(None, state))


@remembered
def _deployed(_: None, state: StateView) -> tuple[int, bool]:
    """Return the steps of all consortium-wide policies, and whether any template can still run."""
    live = [Policy(name, hooks.deployed(name, state)) for name in catalogue.decode_names(state.get(keys.LIVE))]
    steps = sum(_steps(one, state) for one in live if one.deployment.use == "policy")
    return steps, any(one.deployment.use == "template" for one in live)


def _is_exempt(request: AccessRequest, author: AccountKey, state: StateView) -> bool:
    """Return whether the request breaks the glass or is the patient's own. No hook runs for those."""
    if request.purpose != "PATRQT":
        return request.purpose == "BTG"
    patient = directory.identity_of(request.pid, state)
    return patient is not None and patient.key == author


def _condition_steps(pid: bytes, state: StateView) -> int:
    """Return the most steps of a patient's conditions. Each try runs one permission's, and the restrictions'."""
    permissions, restrictions = list[int](), list[int]()
    for owner in (pid, *(merge.pid for merge in status_of(pid, state).merged)):
        for consent_id, condition in conditions_of(owner, state).items():
            consent = consent_contracts.load(owner, consent_id, state)
            if consent is not None and consent.revoked is None:
                steps = _steps(hooks.load(condition, state), state)
                (restrictions if only_denies(consent) else permissions).append(steps)
    tries = min(judge.CONDITIONS_MAX, len(permissions) + len(restrictions))
    return _sum_of_largest(permissions, tries) + tries * _sum_of_largest(restrictions, rule.CONDITIONS_MAX)


def _sum_of_largest(steps: list[int], count: int) -> int:
    return sum(sorted(steps, reverse=True)[:count])


def _steps(policy: Policy, state: StateView) -> int:
    """Return the most steps of a policy's hooks. Those from before protocol version 4 can run twice."""
    digest = policy.deployment.program
    if policy.deployment.status == "retired":
        return 0
    steps = sum(hook.steps for hook in catalogue.program_of(digest, state).hooks.values())
    return 2 * steps if named_purposes.is_literal(policy.name, digest, state) else steps
