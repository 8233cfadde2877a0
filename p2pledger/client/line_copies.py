"""Ask a node which validators hold all lines of the logs, and decide whether one of them may give up its disk."""

from collections.abc import Callable, Collection

import trio

from p2pledger.client.links import Node
from p2pledger.client.plurals import counted
from p2pledger.client.requests import FAULTS, Asker
from p2pledger.network.status_api import GetLineStatus, LineStatusReply, NodeLines, StatusReply
from p2pledger.primitives.errors import Code, Rejected, Unavailable

SETTLE_S = 10.0
"""How long to wait for validators that have not said what they hold, as after their start."""
_ANSWER_S = 3.0
_RELEASES_BEFORE = ("0.1.", "0.2.", "0.3.")


def knows_line_requests(status: StatusReply) -> bool:
    """Return whether a node answers the requests in `network/lines_api.py`. An older one would end the session."""
    return not status.version.startswith(_RELEASES_BEFORE)


async def line_status(ledger: Asker, node: Node | None = None) -> LineStatusReply | None:
    """Return what this node, or the first that answers, says about the lines. None if it cannot say.

    Raises as `Asker.status` does.
    """
    if ledger.founding.application:
        return None
    status = await ledger.status(node)
    if not knows_line_requests(status):
        return None
    asked = node or next((one for one in ledger.nodes if one.key == status.node), ledger.nodes[0])
    try:
        return await ledger.ask_one(asked, GetLineStatus(0), LineStatusReply)
    except Rejected as error:
        if error.code is not Code.E_FORMAT:  # That is the answer to any request that a node does not know.
            raise
        return None


async def reported_lines(ledger: Asker, node: Node, status: StatusReply) -> LineStatusReply | None:
    """Like `line_status`, for a table: None also if the node fails, or keeps its lines in the state."""
    if ledger.founding.application or not knows_line_requests(status):
        return None
    try:
        with trio.fail_after(_ANSWER_S):
            found = await ledger.ask_one(node, GetLineStatus(0), LineStatusReply)
    except FAULTS:
        return None
    return found if found.has_line_store else None


def line_columns(status: LineStatusReply | None, node: bytes | None) -> dict[str, bool | int | None]:
    """Return the columns about log lines in a validator's row. Unknown values are None."""
    found = next((one for one in (() if status is None else status.validators) if one.node == node), None)
    holds_all, missing = (None, None) if found is None else (found.holds_all, found.missing)
    return {"all_lines": holds_all, "lines_left": missing}


def describe(one: NodeLines) -> str:
    """Say in a few words how complete a node's logs are."""
    lost = f" but {one.lost:,} lost" if one.lost else ""
    if one.holds_all:
        return f"holds all lines{lost}"
    if one.missing:
        return f"has {one.missing:,} log {'line' if one.missing == 1 else 'lines'} left to fetch"
    if one.holds_all is not None:
        return "lacks lines that another validator has" if one.lost else "lacks lines"
    return "does not answer" if one.missing is None else "is still catching up or counting"


def summary(status: LineStatusReply) -> str:
    """Say how many validators hold all lines, and what is the matter with the others."""
    others = [f"{one.member} {describe(one)}" for one in status.validators if not one.holds_all]
    complete = f"{len(status.validators) - len(others)} of {counted(len(status.validators), 'validator')}"
    return "; ".join([f"complete at {complete}", *others])


def objection(status: LineStatusReply, leaving: Collection[bytes]) -> str | None:
    """Return why the nodes in `leaving` must stay validators for now, or None if they need not.

    No other validator may be fetching lines, and f + 1 others must hold all, so that an honest one is among them.
    """
    staying = [one for one in status.validators if one.node not in leaving]
    is_enough = sum(bool(one.holds_all) for one in staying) >= min(status.copies_needed, len(staying))
    are_silent = all(one.holds_all is None and one.missing is None for one in staying if not one.holds_all)
    return None if staying and is_enough and are_silent else objection_to_wiping(status, leaving)


def objection_to_wiping(status: LineStatusReply, leaving: Collection[bytes]) -> str | None:
    """Like `objection`, but all other validators must hold all lines. A silent one may just have lost its own disk."""
    staying = [one for one in status.validators if one.node not in leaving]
    if not staying:
        return "no other validator has a copy of the logs"
    return "; ".join(f"{one.member} {describe(one)}" for one in staying if not one.holds_all) or None


async def settled_objection(
    ledger: Asker,
    leaving: Collection[bytes],
    judge: Callable[[LineStatusReply, Collection[bytes]], str | None] = objection,
) -> tuple[LineStatusReply | None, str]:
    """Return the status and the objection or "", after giving silent validators a moment to speak."""
    deadline = trio.current_time() + SETTLE_S
    while True:
        status = await line_status(ledger)
        reason = None if status is None or not status.has_line_store else judge(status, leaving)
        if status is None or reason is None:
            return status, ""
        holds = {one.holds_all for one in status.validators if one.node not in leaving}
        if None not in holds or False in holds or trio.current_time() >= deadline:
            return status, reason
        await trio.sleep(0.25)


async def require_other_copies(ledger: Asker, leaving: Collection[bytes]) -> str:
    """Raise Unavailable unless these nodes can stop being validators without a risk to the logs. Return any warning.

    A node that does not answer may be lost already. It must be possible to replace it, so it only causes a warning.
    """
    status, reason = await settled_objection(ledger, leaving)
    if status is None:
        is_old = not ledger.founding.application
        return "the node is of an earlier release, so the copies of the logs were not counted" if is_old else ""
    if not reason:
        return ""
    answering = [one for one in (*status.validators, status.own) if one.holds_all or one.missing is not None]
    is_gone = bool(leaving) and all(one.node not in leaving for one in answering)
    if is_gone or all(one.node in leaving for one in status.validators):
        return f"{reason}. Keep the old disk and its backups until 'p2pledger node lines status' shows enough copies"
    raise Unavailable(
        f"this could lose lines of the patients' logs: {reason}. Wait until 'p2pledger node lines "
        "status' shows them complete, or pass --give-up-lines"
    )
