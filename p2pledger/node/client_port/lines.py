"""Answer the requests about the line store (`network/lines_api.py`)."""

from collections.abc import Callable
from typing import assert_never

from p2pledger.engine.engine import Engine
from p2pledger.engine.events import EngineEvent, WakeUpFired
from p2pledger.execution.logs import line_key
from p2pledger.health import queries, state_keys
from p2pledger.health.wire.held_lines_api import HELD_LINES_MAX, GetHeldLines, HeldLinesReply, LineAnswer, LineQuery
from p2pledger.network.lines_api import (
    GAP_LOGS_MAX,
    AcceptLineLoss,
    CheckLines,
    GetLineGaps,
    LineGapsReply,
    LinesTakenReply,
    OfferLines,
)
from p2pledger.network.status_api import GetLineStatus
from p2pledger.node.monitoring.line_copies import line_status
from p2pledger.node.monitoring.peer_reports import PeerReports
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import AccountKey


def answer_about_lines(
    account: AccountKey, request: LineQuery, reports: PeerReports, post: Callable[[EngineEvent], None]
) -> LineAnswer:
    """Answer one request. `post` wakes the engine to write what has changed. Raises Rejected or Unavailable."""
    engine = reports.own.engine
    if isinstance(request, GetLineStatus):
        return line_status(reports, request.id)
    if isinstance(request, GetHeldLines):
        return _held_lines(account, request, engine)
    if bytes(account) != engine.me:
        raise Rejected(Code.E_ROLE, f"key {account.hex()} is not this node's own key, which this request requires")
    if engine.executor.logs is None:
        raise Rejected(Code.E_STATE, "before protocol version 3, the lines of the logs are part of the state")
    post(WakeUpFired())
    match request:
        case GetLineGaps():
            return LineGapsReply(request.id, tuple(engine.lines.gaps(request.start, GAP_LOGS_MAX)))
        case OfferLines():
            return LinesTakenReply(request.id, *engine.lines.take_in(request.copies, is_trusted=request.is_trusted))
        case CheckLines():
            engine.lines.checker.check_now()
        case AcceptLineLoss():
            engine.lines.accept_loss(request.logs)
        case _:
            assert_never(request)
    return line_status(reports, request.id)


def _held_lines(account: AccountKey, request: GetHeldLines, engine: Engine) -> HeldLinesReply:
    if not queries.may_see_patient(account, request.pid, engine.executor.state):
        raise Rejected(Code.E_ROLE, f"key {account.hex()} may not see information about pid {request.pid.hex()}")
    log = (state_keys.release_lines if request.of_releases else state_keys.log_lines)(request.pid)
    head, source = queries.log_head(request.pid, engine.executor.state), engine.executor.line_source()
    numbers = range(request.first, 1 + (head.releases if request.of_releases else head.count))[:HELD_LINES_MAX]
    found = ((number, source(line_key(log, number))) for number in numbers)
    return HeldLinesReply(request.id, tuple((number, line) for number, line in found if line is not None))
