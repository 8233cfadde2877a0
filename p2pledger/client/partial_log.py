"""Fetch what is left of a patient's access log when lines of it are lost.

`LedgerClient.log` returns a whole log or fails. The functions here then ask every node for the lines that it has, so a
line is reported as lost only if none of them has it. A line before a gap is taken if f + 1 nodes send the same one.
"""

from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import TypeVar

import trio
from msgspec.structs import replace

from p2pledger.client.export import Export, export_from_reply, read_export, write_partial_export
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.line_copies import knows_line_requests, line_status
from p2pledger.client.links import Node
from p2pledger.client.log_gaps import PartialLog, check_partial_log
from p2pledger.client.requests import FAULTS
from p2pledger.client.verify import check_epoch_is_current, check_final, check_value, state_root_at
from p2pledger.execution.logs import LogEnd
from p2pledger.health import state_keys
from p2pledger.health.access.log_format import PatientLogs
from p2pledger.health.wire.api import GetLog, LogReply
from p2pledger.health.wire.held_lines_api import HELD_LINES_MAX, GetHeldLines, HeldLinesReply
from p2pledger.network.status_api import NodeLines
from p2pledger.primitives.errors import InvalidInput, ProofError, Unavailable
from p2pledger.state.ordered import OrderedMap

T = TypeVar("T")
_LOGS = PatientLogs()
_BEYOND = 2**62
"""A line number after the end of any log. A request from there on gets only the head with its proof."""
_GLANCE_S = 2.0


async def available_log(ledger: LedgerClient, pid: bytes) -> PartialLog:
    """Return a patient's access log, with its gaps if lines are lost. Otherwise like `LedgerClient.log`."""

    async def whole() -> PartialLog:
        return PartialLog.of(await ledger.log(pid))

    return await _either(ledger, pid, whole, lambda reply: check_partial_log(reply, ledger.epochs.charters))


async def export_available_log(ledger: LedgerClient, pid: bytes) -> bytes:
    """Return a patient's access log as a file. If lines are lost, only `verify_partial_export` accepts it."""

    def write(reply: LogReply) -> bytes:
        return write_partial_export(_export(ledger, reply), ledger.founding.chain)

    return await _either(ledger, pid, partial(ledger.export_log, pid), write)


async def available_parts(ledger: LedgerClient, pid: bytes) -> Export:
    """Return the verified parts of a patient's access log, in which a lost line is empty."""

    async def whole() -> Export:
        return read_export(await ledger.export_log(pid))

    return await _either(ledger, pid, whole, partial(_export, ledger))


async def remaining_lines(ledger: LedgerClient, pid: bytes) -> LogReply | None:
    """Return what is left of a log, for `check_partial_log`, or None if the whole log should be asked for.

    That is so if no line is known to be missing, or if the few nodes that we know may yet fetch it from others.
    """
    own = await _own_lines(ledger)
    if own is not None and (len(ledger.nodes) > ledger.epochs.faulty_max if own.missing else own.lost):
        with suppress(Unavailable):
            return await _Gathering(ledger, pid).reply()
    return None


def _export(ledger: LedgerClient, reply: LogReply) -> Export:
    check_partial_log(reply, ledger.epochs.charters)
    return export_from_reply(reply, ledger.founding, ledger.epochs.passages_to(reply.anchor))


async def _either(
    ledger: LedgerClient, pid: bytes, whole: Callable[[], Awaitable[T]], of_rest: Callable[[LogReply], T]
) -> T:
    """Avoid waiting for a whole log if the nodes are known to lack lines, because each would be asked for seconds."""
    has_tried = not await _lacks_lines(ledger)
    if has_tried:
        try:
            return await whole()
        except Unavailable:
            if not await _lacks_lines(ledger):
                raise
    gathering = _Gathering(ledger, pid)
    try:
        reply = await gathering.reply()
    except Unavailable:
        if has_tried or not gathering.has_older_nodes:
            raise
        return await whole()
    if not has_tried and gathering.has_older_nodes and not all((*reply.lines, *reply.releases)):
        with suppress(Unavailable):
            return await whole()
    return of_rest(reply)


async def _lacks_lines(ledger: LedgerClient) -> bool:
    own = await _own_lines(ledger)
    return own is not None and bool(own.missing or own.lost)


async def _own_lines(ledger: LedgerClient) -> NodeLines | None:
    with trio.move_on_after(_GLANCE_S), suppress(*FAULTS):
        status = await line_status(ledger)
        return None if status is None else status.own
    return None


class _Gathering:
    """Puts one patient's logs together from all nodes."""

    def __init__(self, ledger: LedgerClient, pid: bytes) -> None:
        self.has_older_nodes = False
        """Whether a node answers only requests for a whole log, which it may have."""
        self._ledger = ledger
        self._pid = pid
        self._nodes: list[Node] = []
        self._needed = min(ledger.epochs.faulty_max + 1, len(ledger.nodes))

    async def reply(self) -> LogReply:
        """Return the logs as one reply, with empty lines for the lost ones. Raises Rejected or Unavailable."""
        reply = await self._ledger.ask(GetLog(0, self._pid, _BEYOND, _BEYOND), LogReply, self._proven_head)
        async with trio.open_nursery() as nursery:
            for node in self._ledger.nodes:
                nursery.start_soon(self._meet, node)
        state = OrderedMap({} if reply.head is None else {state_keys.log_head(self._pid): reply.head})
        lines = await self._lines(_LOGS.end(state_keys.log_lines(self._pid), state))
        releases = await self._lines(_LOGS.end(state_keys.release_lines(self._pid), state))
        return replace(reply, lines=lines, releases=releases, newer=())

    def _proven_head(self, reply: LogReply) -> LogReply:
        charters = self._ledger.epochs.charters
        if reply.pid != self._pid:
            raise ProofError(f"lines: the answer is about {reply.pid.hex()}, expected {self._pid.hex()}")
        check_epoch_is_current(reply.anchor, charters)
        root = state_root_at(check_final(reply.anchor, charters), reply.height)
        check_value(reply.proof, state_keys.log_head(self._pid), reply.head, root)
        return reply

    async def _meet(self, node: Node) -> None:
        with suppress(*FAULTS):
            if knows_line_requests(await self._ledger.status(node)):
                self._nodes.append(node)
            else:
                self.has_older_nodes = True

    async def _lines(self, end: LogEnd) -> tuple[bytes, ...]:
        """Go through a log a page at a time, newest first, and ask further nodes only while a page has gaps."""
        lines: list[bytes] = []
        wanted: bytes | None = end.hash
        for last in range(end.count, 0, -HELD_LINES_MAX):
            numbers = range(last, max(0, last - HELD_LINES_MAX), -1)
            answers: list[dict[int, bytes]] = []
            page, after = self._choose(end.log, numbers, wanted, answers)
            for node in list(self._nodes):
                if not all(page):
                    answers += await self._ask(node, end.log, numbers[-1])
                    page, after = self._choose(end.log, numbers, wanted, answers)
            if not all(page) and len(answers) < self._needed:
                raise Unavailable(
                    f"only {len(answers)} of the nodes answered, and lines of this log are missing; try again later"
                )
            lines += page
            wanted = after
        return tuple(reversed(lines))

    async def _ask(self, node: Node, log: bytes, first: int) -> list[dict[int, bytes]]:
        request = GetHeldLines(0, self._pid, first, of_releases=log == state_keys.release_lines(self._pid))
        try:
            return [dict((await self._ledger.ask_one(node, request, HeldLinesReply)).lines)]
        except FAULTS:
            self._nodes.remove(node)
            return []

    def _choose(
        self, log: bytes, numbers: range, wanted: bytes | None, answers: list[dict[int, bytes]]
    ) -> tuple[list[bytes], bytes | None]:
        """Return the lines with these descending numbers, and the hash of the line before them if it is known."""
        page = []
        for number in numbers:
            sent = Counter(answer[number] for answer in answers if number in answer)
            if wanted is None:
                line = next((line for line, nodes in sent.items() if nodes >= self._needed), b"")
            else:
                line = next((line for line in sent if _LOGS.hash(log, line) == wanted), b"")
            try:
                wanted = _LOGS.previous(line)
            except InvalidInput:
                line, wanted = b"", None
            page.append(line)
        return page, wanted
