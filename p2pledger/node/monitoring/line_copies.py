"""Keep track of which validators hold all lines of the logs. Each speaks only for itself, and nothing is proven."""

import trio

from p2pledger.engine.diagnosis import ProblemKind
from p2pledger.engine.messages import LINES_HELD, HeaderRequest, LinesHeld
from p2pledger.network.status_api import GetMember, LineStatusReply, NodeLines
from p2pledger.node.monitoring.peer_reports import PeerReports
from p2pledger.primitives.codec import encode
from p2pledger.primitives.ids import Height, NodeId

ASK_EVERY_S = 1.0
KNOWN_S = 10.0
"""How long a validator's word counts. A frozen node stays linked for longer."""
_QUESTION = encode(HeaderRequest(Height(0), LINES_HELD))
_UNSURE = {ProblemKind.BEHIND, ProblemKind.ASKING}


async def ask_validators(reports: PeerReports) -> None:
    """Keep asking the other validators, until cancelled. Release 0.3.0 says only in its health report what it lacks."""
    engine = reports.own.engine
    while True:
        linked = sorted(engine.router.links) if engine.executor.logs is not None else []
        reports.links.send_many(linked, _QUESTION)
        await trio.sleep(ASK_EVERY_S)
        async with trio.open_nursery() as nursery:
            for node in linked:
                if node not in engine.lines.peers:
                    nursery.start_soon(reports.member, GetMember(0, node))


def line_status(reports: PeerReports, number: int = 0) -> LineStatusReply:
    """Return how complete the logs are, here and at each validator. `number` is the id of the request."""
    engine, now_ms = reports.own.engine, reports.own.watch.now().monotonic_ms
    keeper, validators = engine.lines, engine.replica.validators
    said = {node: held for node, (ms, held) in keeper.peers.items() if now_ms - ms <= KNOWN_S * 1000}
    said[engine.me] = keeper.held
    lacked_least = min((held.missing + held.lost for held in said.values() if held.is_counted), default=0)

    def lines_of(node: NodeId) -> NodeLines:
        name, held = engine.charters.name(node), said.get(node)
        if held is not None:
            return NodeLines(node, name, _holds_all(held, lacked_least), held.missing, held.lost)
        if engine.executor.logs is None:
            return NodeLines(node, name, node in engine.router.links or None, None, 0)
        return NodeLines(node, name, _reports_all(reports, node), None, 0)

    checked_ms = keeper.checker.checked_ms
    return LineStatusReply(
        id=number,
        has_line_store=engine.executor.logs is not None,
        own=lines_of(engine.me),
        is_counted=keeper.checker.is_counted or engine.executor.logs is None,
        is_written=keeper.is_written,
        is_exhausted=keeper.fetcher.is_exhausted,
        checked_ms_ago=None if checked_ms is None else max(0, now_ms - checked_ms),
        validators=tuple(sorted((lines_of(one.node) for one in validators.members), key=lambda one: one.member)),
        copies_needed=validators.f + 1,
    )


def _holds_all(held: LinesHeld, lacked_least: int) -> bool | None:
    """An accepted loss leaves a copy complete, unless another node lacks fewer lines."""
    if held.missing or (held.is_counted and held.lost > lacked_least):
        return False
    return held.is_counted or None


def _reports_all(reports: PeerReports, node: NodeId) -> bool | None:
    report = reports.recent(node, KNOWN_S)
    if report is None or not report.status.version.startswith("0.3."):
        return None
    kinds = {problem.kind for problem in report.condition.troubles}
    return False if ProblemKind.LINES_MISSING in kinds else None if kinds & _UNSURE else True
