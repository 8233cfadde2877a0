"""Turn whatever ended a run into a `Failure` that names the node, the height and the operation."""

import re
import traceback
from collections.abc import Sequence
from dataclasses import replace
from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING

from p2pledger.primitives.ids import TransactionId
from p2pledger.sim.checker import InvariantBroken
from p2pledger.sim.failure import CheckFailed, Failure, Finding
from p2pledger.sim.history import Request
from p2pledger.sim.instances import Execution, Raised
from p2pledger.sim.invariants import meaning_of, numbers_in
from p2pledger.sim.notation import shortened
from p2pledger.state.overlay import Overlay

if TYPE_CHECKING:
    from p2pledger.sim.node import SimNode
    from p2pledger.sim.world import World

FAULTS_SHOWN = 6
"""How many of the latest faults a failure's message lists."""
_DIVERGED = "Honest nodes got different results from the same operation"
_SIMULATOR = Path(__file__).parent


def contract_raised(world: "World", node: "SimNode", raised: Raised) -> Failure:
    """Explain an exception in an application's method."""
    who = "A contract" if raised.method == "execute" else f"The application's {raised.method}()"
    finding = _exception(f"{who} raised", raised.error)
    if raised.call is None:
        return _failure(world, replace(finding, node=node.index, height=node.ledger.tip()))
    operation = _operation(world, raised.call.transaction, raised.operation)
    return _failure(world, replace(finding, node=node.index, height=raised.call.height, operation=operation))


def contract_alarm(world: "World", node: "SimNode", height: int, alarm: str) -> Failure:
    """Explain an error that the ledger found in a contract's outcome, such as a write to a reserved key."""
    request, problem = _mentioned(world, alarm), alarm.partition(": ")[2]
    operation = None if request is None else str(request)
    cause = ("alarm", " ".join(problem.split()[:5]))
    return _failure(world, Finding(f"A contract's outcome is invalid: {problem}", cause, node.index, height, operation))


def check_failed(world: "World", node: "SimNode", error: Exception) -> Failure:
    """Explain why the workload's `check` failed on a node's state."""
    assert node.engine is not None
    culprit, error = _last_to_break(world, node, error)
    finding = replace(
        _exception("The workload's check of the state failed with", error),
        node=node.index,
        height=node.engine.executor.executed,
    )
    if not culprit:
        return _failure(world, finding)
    changes = [
        world.history.notation.change(key, execution.before[key], value)
        for execution in culprit
        if not isinstance(execution.result, int)
        for key, value in execution.result.writes.items()
    ]
    operation = _operation(world, culprit[0].transaction, culprit[0].operation if len(culprit) == 1 else None)
    details = tuple(filter(None, changes))[:FAULTS_SHOWN]
    return _failure(world, replace(finding, height=culprit[0].height, operation=operation, details=details))


def _last_to_break(world: "World", node: "SimNode", error: Exception) -> tuple[Sequence[Execution], Exception]:
    """Undo a node's latest transactions one by one, until its state passes the check.

    Return the transaction that was undone last, and the check's error just after that transaction.
    """
    earliest = error
    assert node.engine is not None
    state = Overlay(node.engine.executor.with_lines(node.engine.executor.state))
    unchecked = [execution for execution in node.instance.executions if execution.height > node.checked]
    for _, group in groupby(reversed(unchecked), lambda execution: execution.transaction):
        executions = list(group)
        for execution in executions:
            state.apply(execution.before)
        try:
            world.workload.check(state)
        except Exception as earlier:
            earliest = _unchained(earlier, error)
        else:
            return executions[::-1], earliest
    # The check depends on more than the state, or fails from the start.
    return unchecked[-1:], error


def _unchained(error: Exception, handled: Exception) -> Exception:
    """Remove `handled` from the context of an error that was raised meanwhile, so that its traceback stands alone."""
    link: BaseException | None = error
    while link is not None:
        if link.__context__ is handled:
            link.__context__ = None
        link = link.__context__
    return error


def receipt_failed(world: "World", node: "SimNode", request: Request, error: Exception) -> Failure:
    """Explain why the workload's `check_receipt` failed."""
    finding = _exception("The workload's check of a receipt failed with", error)
    details = (*_circumstances(world, node, request), *finding.details)
    place = replace(finding, node=node.index, height=request.height, operation=str(request))
    return _failure(world, replace(place, details=details))


def _circumstances(world: "World", node: "SimNode", request: Request) -> Sequence[str]:
    """Undo a node's latest operations up to a request's, and let the notation explain the request by that state."""
    assert node.engine is not None
    state, first = Overlay(node.engine.executor.state), None
    for execution in reversed(node.instance.executions):
        is_own = (execution.transaction, execution.height) == (request.transaction, request.height)
        if first is not None and not is_own:
            break
        state.apply(execution.before)
        first = execution if is_own else None
    return () if first is None else world.history.notation.circumstances(request, first.call, state)


def coverage_failed(world: "World", error: Exception) -> Failure:
    """Explain why the workload's `check_coverage` failed. The faults are left out, because it had time without any."""
    finding = _exception("The workload's check of the run's coverage failed with", error)
    return Failure(replace(finding, height=max(world.heights())), world.now, len(world.nodes), world.timeline)


def history_failed(world: "World", error: Exception) -> Failure:
    """Explain why the workload's `check_history` failed."""
    finding = _exception("The workload's check of the clients' history failed with", error)
    request = world.history.current
    if request is None:
        return _failure(world, replace(finding, height=max(world.heights())))
    answer = "got no receipt" if request.answered_ms is None else f"got its receipt at {request.answered_ms} ms"
    events = f", with the events {world.history.notation.events(request.events)}" if request.events else ""
    place = replace(finding, node=request.node, height=request.height, operation=str(request))
    return _failure(world, replace(place, details=(f"its client {answer}{events}",)))


def explain(world: "World | None", error: Exception) -> Failure:
    """Explain a violated invariant or any other exception. `world` is None if it could not even be created."""
    if isinstance(error, Failure):
        return error
    for machine in world.nodes if world else ():
        raised = machine.instance.raised
        if world and raised is not None and raised.error is error:  # The engine does not swallow an OSError, for one.
            return contract_raised(world, machine, raised)
    if isinstance(error, InvariantBroken):
        finding = _violation(str(error))
    else:
        finding = _exception("The run raised", error)
    if world is None:
        return Failure(finding)
    named = re.search(r"\bnode (\d+)", str(error)) if isinstance(error, InvariantBroken) else None
    node = int(named[1]) if named and int(named[1]) < len(world.nodes) else world.acting
    height = max(world.heights(), default=0) if node is None else world.nodes[node].ledger.tip()
    finding = replace(finding, node=node, height=height)
    request = _mentioned(world, str(error)) or (_stuck(world) if "7" in finding.cause else None)
    if request is not None:
        rejected = "" if request.rejection is None else f", and rejected with {request.rejection.name}"
        finding = replace(finding, node=request.node if node is None else node, operation=f"{request}{rejected}")
    if world.divergences.found is not None and ("6" in finding.cause or "stopped itself" in str(error)):
        finding = _divergence(world, finding, *world.divergences.found)
    return _failure(world, finding)


def _violation(message: str) -> Finding:
    meaning = meaning_of(message)
    if meaning is None:
        first, _, rest = message.partition("\n")
        return Finding(first, (" ".join(re.sub(r"\d+", "", first).split()[:5]),), details=(rest,) if rest else ())
    return Finding(meaning, numbers_in(message), details=(f"invariant {message}",))


def _divergence(world: "World", finding: Finding, first: Execution, second: Execution) -> Finding:
    if first.has_restarted and not second.has_restarted:  # Blame the one that has lost its memory.
        first, second = second, first
    details = (
        f"{first.who} {first.compared_with(second)}",
        f"{second.who} {second.compared_with(first)}",
        "a contract may depend only on its operation, the call and the state: not on its own attributes, which a "
        "restart loses, nor on clocks or random numbers",
        *finding.details,
    )
    operation = _operation(world, second.transaction, second.operation)
    return Finding(_DIVERGED, ("6", "I8"), second.node, second.height, operation, details)


def _exception(what: str, error: Exception) -> Finding:
    """Describe an exception, with its traceback from the user's code on, or else from where it leaves the simulator."""
    if isinstance(error, CheckFailed):
        return Finding(error.headline, (error.headline,), details=error.details)
    report = traceback.TracebackException.from_exception(error)
    report.__suppress_context__ |= isinstance(error.__context__, Failure)  # A rerun from an `except Failure` block.
    frames = list(report.stack)
    last_own = max((at for at, frame in enumerate(frames) if Path(frame.filename).parent == _SIMULATOR), default=-1)
    first_users = [at for at, frame in enumerate(frames) if not Path(frame.filename).is_relative_to(_SIMULATOR.parent)]
    start = first_users[0] if first_users else min(last_own + 1, len(frames) - 1)
    report.stack = traceback.StackSummary.from_list(frames[start:])
    name, first_line = type(error).__name__, str(error).partition("\n")[0]
    line = f"{frames[-1].filename}:{frames[-1].lineno}" if frames else ""
    said = first_line or (frames[-1].line if frames else "")
    headline = f"{what} {name}: {said}" if said else f"{what} {name}"
    return Finding(headline, (what, name, line), traceback="".join(report.format()).rstrip())


def _operation(world: "World", transaction: TransactionId, operation: object) -> str:
    """Describe a transaction, or one of its operations, and its submission."""
    request = world.history.get(transaction)
    if request is None:
        return f"transaction {transaction.hex()[:8]}" if operation is None else shortened(repr(operation))
    if operation is None or len(request.operations) == 1:
        return str(request)
    return f"{shortened(repr(operation))} in {request}"


def _mentioned(world: "World", message: str) -> Request | None:
    """Return the request whose transaction id occurs in a message."""
    words = {word[:8] for word in re.findall(r"\b[0-9a-f]{8,64}\b", message)}
    return next((request for request in world.history if request.transaction.hex()[:8] in words), None)


def _stuck(world: "World") -> Request | None:
    """Return the latest request that has not been executed."""
    return next((request for request in reversed(list(world.history)) if request.height is None), None)


def _failure(world: "World", finding: Finding) -> Failure:
    """Complete a finding with the faults that preceded it."""
    faults = [event for event in world.timeline.events() if event.kind in ("crash", "start", "fault", "network")]
    lines = [f"  {event.at_ms} ms: {event.text}" for event in faults[-FAULTS_SHOWN:]]
    if lines:
        lines.insert(0, "faults:" if len(faults) <= FAULTS_SHOWN else "latest faults:")
    return Failure(replace(finding, details=(*finding.details, *lines)), world.now, len(world.nodes), world.timeline)
