"""Count how a run's calls and access requests ended, and fail the run if one faults or an action never succeeds."""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from typing import Literal, NamedTuple

from p2pledger.contracts.interpreter import FAULTS_BY_LANGUAGE
from p2pledger.contracts.limits import LANGUAGE
from p2pledger.health.access.contracts import AccessDecided
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.deployed.calls import ContractCall
from p2pledger.health.policies import hooks
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode
from p2pledger.primitives.errors import Code, InvalidInput
from p2pledger.sim.deployed.programs import Programs
from p2pledger.sim.failure import CheckFailed
from p2pledger.sim.history import History, Request
from p2pledger.sim.notation import code_name
from p2pledger.sim.spelling import unknown
from p2pledger.sim.workload import CallCounts
from p2pledger.state.view import StateView

ACCESS = "access request"
"""The name under which access requests are counted like an action. No action can have a space in its name."""
_FAULTS = FAULTS_BY_LANGUAGE[LANGUAGE]
_CALLS = (ContractCall, AccessRequest)
_TURNED_AWAY = "E_QUOTA: the sender has had too many refusals"


class CallResult(NamedTuple):
    """How a call or an access request ended."""

    kind: Literal["accepted", "refused", "faulted"]
    reason: str = ""
    policy: str = ""
    """The policy that gave the reason, if one did."""

    @property
    def why(self) -> str:
        return f"policy {self.policy}: {self.reason}" if self.policy else self.reason

    def __str__(self) -> str:
        return f"{self.kind}: {self.why}" if self.reason else self.kind


class Results:
    """The results of one run, and what the workload expects of them."""

    def __init__(
        self, programs: Programs, faults: Mapping[str, str | Collection[str]], may_never_succeed: Collection[str]
    ) -> None:
        """Raise InvalidInput if an expectation names an action or a fault that does not exist."""
        self._programs = programs
        self._expected_faults = {action: _listed(reasons) for action, reasons in faults.items()}
        self._may_never_succeed = _listed(may_never_succeed)
        _check_names("action", [*faults, *self._may_never_succeed], [*programs.action_labels(), ACCESS])
        _check_names("fault", [one for some in self._expected_faults.values() for one in some], _FAULTS)
        self._results: dict[tuple[bytes, int | None], tuple[str, CallResult]] = {}
        """The action and the result of each receipt, by transaction and height."""

    def begin(self) -> None:
        """Forget the results of an earlier run."""
        self._results = {}

    def record(self, request: Request, state: StateView) -> None:
        """Count an executed request. Raise CheckFailed if it ended with a fault that the workload does not expect."""
        action = self._action_of(request)
        if action is None:
            return
        result = self._result(request, state)
        self._results[request.transaction, request.height] = action, result
        if request.code == Code.E_NOT_FOUND and action not in (ACCESS, *self._may_never_succeed):
            raise CheckFailed(
                f"The call of {action} reached no contract",
                "nothing with this name and action is deployed; pass further sources as `contracts`",
            )
        if result.kind == "faulted" and result.reason not in self._expected_faults.get(action, ()):
            who = f"The policy {result.policy}" if result.policy else f"The action {action}"
            raise CheckFailed(
                f"{who} faulted: {result.reason}",
                "refuse such calls with `require`, or expect the fault with "
                f"expected_faults={{{action!r}: {result.reason!r}}}",
            )

    def of(self, request: Request) -> CallResult | None:
        """Return the result of a call or an access request that was recorded, or None."""
        found = self._results.get((request.transaction, request.height))
        return None if found is None else found[1]

    def counts(self) -> CallCounts:
        """Return the counts by action, result and reason. Actions without an accepted call have a count of zero."""
        actions = [*self._programs.action_labels(), *([ACCESS] if self._programs.has_policy else [])]
        counts: CallCounts = Counter({(action, "accepted", ""): 0 for action in actions})
        counts.update((action, result.kind, result.why) for action, result in self._results.values())
        return counts

    def has_tried_everything(self) -> bool:
        """Return whether each action has been executed."""
        return {action for action, _, _ in self.counts()} == {action for action, _ in self._results.values()}

    def never_accepted(self, history: History) -> list[str]:
        """Return the actions that were submitted and must succeed, but have not."""
        accepted = {action for action, result in self._results.values() if result.kind == "accepted"}
        submitted = {action for request in history if (action := self._action_of(request)) is not None}
        return sorted(submitted - accepted - set(self._may_never_succeed))

    def check_accepted(self, history: History) -> None:
        """Raise CheckFailed if an action was submitted but never accepted."""
        for action in self.never_accepted(history):
            requests = [request for request in history if self._action_of(request) == action]
            endings = Counter(map(self._ending, requests))
            raise CheckFailed(
                "No access request was ever allowed" if action == ACCESS else f"The action {action} never succeeded",
                *(f"{count} of {len(requests)} {ending}" for ending, count in endings.most_common()),
                f"the last one: {requests[-1]}",
                f"make calls that can succeed, or allow this with may_never_succeed=[{action!r}]",
            )

    def check_reached(self, history: History, *, may_be_lost: bool) -> None:
        """Raise CheckFailed if no call has reached a contract although one should have."""
        calls = [request for request in history if any(isinstance(one, _CALLS) for one in request.operations)]
        if any(request.is_ok or (request.code or 0) >= Code.E_CONTRACT for request in calls):
            return
        if not may_be_lost or any(request.code not in (None, Code.E_TX_EXPIRED) for request in calls):
            endings = [f"{request}: {self._ending(request)}" for request in calls[-3:]]
            raise CheckFailed(
                "No call reached a contract, so the run has tested nothing",
                *(endings or ["with rounds=0, the script must submit a call to a node that is running"]),
            )

    def turned_away(self, history: History) -> CallCounts:
        """Count the calls that were not admitted because their senders had reached the limit of refusals."""
        rejected = (one for one in history if one.height is None and one.rejection is Code.E_QUOTA)
        return Counter((action, "refused", _TURNED_AWAY) for one in rejected if (action := self._action_of(one)))

    def _ending(self, request: Request) -> str:
        if (result := self.of(request)) is not None:
            return str(result)
        return "lost" if request.rejection is None else f"rejected by the node: {request.rejection.name}"

    def _action_of(self, request: Request) -> str | None:
        match request.operations:
            case [ContractCall() as call]:
                return self._programs.label(call.name, call.action)
            case [AccessRequest()]:
                return ACCESS
        return None

    def _result(self, request: Request, state: StateView) -> CallResult:
        (operation,) = request.operations
        assert request.code is not None
        if isinstance(operation, AccessRequest) and request.is_ok:
            return _decision(decision_of(request), state)
        if request.is_ok:
            return CallResult("accepted")
        program = self._programs.by_hash(operation.program) if request.code >= Code.E_CONTRACT else None
        if program is None:
            return CallResult("refused", code_name(request.code))
        reason = request.code - Code.E_CONTRACT
        return CallResult("faulted" if program.is_fault(reason) else "refused", program.reasons[reason])


def has_calls(history: History) -> bool:
    """Return whether any call or access request has been submitted."""
    return any(isinstance(one, _CALLS) for request in history for one in request.operations)


def decision_of(request: Request) -> AccessDecided:
    """Return the decision in the receipt of an access request that was executed."""
    return decode(AccessDecided, request.events[0], limits.STATE_VALUE_BYTES_MAX)


def _decision(decided: AccessDecided, state: StateView) -> CallResult:
    if decided.is_allowed:
        return CallResult("accepted")
    verdict = hooks.result_of(decided.access_id, state).refusal
    if verdict is None or verdict.reason is None:
        return CallResult("refused", code_name(decided.decision))
    return CallResult("faulted" if verdict.reason in _FAULTS else "refused", verdict.reason, verdict.name)


def _listed(names: str | Collection[str]) -> tuple[str, ...]:
    return (names,) if isinstance(names, str) else tuple(names)


def _check_names(what: str, names: Iterable[str], known: Collection[str]) -> None:
    for name in names:
        if name not in known:
            raise InvalidInput(unknown(what, name, known))
