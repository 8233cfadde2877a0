"""Find the line of a fault by running the call again. A receipt has only the fault's number."""

from collections.abc import Iterator
from typing import Any

from p2pledger.contracts.faults import Fault, describe
from p2pledger.contracts.interpreter import Aborted
from p2pledger.contracts.program import Function, Program
from p2pledger.execution.contract import Call
from p2pledger.health.deployed import calls, catalogue
from p2pledger.health.deployed.calls import ContractCall
from p2pledger.health.policies.hooks import Question
from p2pledger.health.policies.named_purposes import as_named
from p2pledger.sim.deployed.programs import Programs
from p2pledger.sim.deployed.results import CallResult, decision_of
from p2pledger.sim.history import Request
from p2pledger.state.view import StateView


def locate_fault(
    programs: Programs, request: Request, result: CallResult, call: Call, before: StateView
) -> Fault | None:
    """Return where a request has faulted, or None if the source is unknown or the fault does not repeat."""
    name = result.policy or request.operations[0].name
    deployment = catalogue.deployment_of(name, before)
    if deployment is None or deployment.program not in programs.sources:
        return None
    program, run = catalogue.program_of(deployment.program, before), calls.run_of(name, before)
    try:
        for function, arguments in _invocations(program, request, call, before):
            function(run, *arguments)
    except Aborted as aborted:
        if program.reasons[aborted.reason] == result.reason:
            return describe(aborted, program, programs.sources[deployment.program])
    return None


def _invocations(
    program: Program, request: Request, call: Call, state: StateView
) -> Iterator[tuple[Function, tuple[Any, ...]]]:
    """Yield the action of a call, or the hooks that judge an access, each with its arguments."""
    (operation,) = request.operations
    if isinstance(operation, ContractCall):
        action = program.actions[operation.action]
        yield action, (calls.caller_of(call.author, call.time_ms, state), *action.decode_arguments(operation.arguments))
        return
    question, decided = Question(operation, call.author, call.time_ms, call.cosigners), decision_of(request)
    access = (
        question.as_proxy_access(state) if decided.basis == "proxy" else question.as_access(decided.consent_id, state)
    )
    access = access._replace(purpose=as_named(access.purpose, program.words))
    yield from ((program.hooks[hook], (access,)) for hook in ("admits", "holds") if hook in program.hooks)
