"""Fetch a patient's access log from the custodian service, and verify it against the validators' signatures."""

from dataclasses import replace
from functools import partial

from msgspec import structs

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.log_gaps import PartialLog, check_partial_log
from p2pledger.client.verify import VerifiedLog, check_epoch_is_current, check_log_reply, proven_page
from p2pledger.custodian.client import CustodianClient
from p2pledger.health.access.log import EMPTY, decode_line
from p2pledger.health.wire.api import GetLog, LogReply
from p2pledger.primitives.errors import ProofError, Unavailable
from p2pledger.primitives.ids import Bytes16
from p2pledger.records.wire.details_wire import REMAINING_BYTES


async def proven_log(custodian: CustodianClient, ledger: LedgerClient, pid: bytes) -> VerifiedLog:
    """Return a patient's log, proven to be complete up to the last checkpoint. Raise ProofError or Unavailable."""
    lines, releases, reached = list[bytes](), list[bytes](), EMPTY
    while True:
        reply = await _page_after(custodian, pid, reached.count, reached.releases)
        check = partial(proven_page, ledger.epochs.charters, pid, reached, reply)
        _, page = await ledger.checked(ledger.nodes[0], check)
        lines += reply.lines
        releases += reply.releases
        if page.is_last:
            whole = structs.replace(reply, lines=tuple(lines), releases=tuple(releases))
            return check_log_reply(whole, ledger.epochs.charters, pid)
        reached = page.reached


async def log_with_gaps(custodian: CustodianClient, ledger: LedgerClient, pid: bytes) -> PartialLog:
    """Return a patient's log like `proven_log`, or what is left of it if lines are lost."""
    # This comes first, because a request for a lost line takes all the time that there is.
    if (rest := await _remaining(custodian, pid)) is None:
        return PartialLog.of(await proven_log(custodian, ledger, pid))
    log = await ledger.checked(ledger.nodes[0], partial(_verified, ledger, pid, rest))
    later = await _page_after(custodian, pid, len(rest.lines), len(rest.releases))
    return replace(log, newer=tuple(map(decode_line, (*later.lines, *later.newer))))


async def _page_after(custodian: CustodianClient, pid: bytes, lines: int, releases: int) -> LogReply:
    reply = await custodian.ask_node(GetLog(0, Bytes16(pid), lines + 1, releases + 1))
    if not isinstance(reply, LogReply):
        raise Unavailable("this organisation's node did not return the access log")
    return reply


async def _remaining(custodian: CustodianClient, pid: bytes) -> LogReply | None:
    lines, releases = list[bytes](), list[bytes]()
    while True:
        if (page := await custodian.remaining_lines(pid, len(lines), len(releases))) is None:
            return None
        lines += page.lines
        releases += page.releases
        if all(sum(map(len, part)) < REMAINING_BYTES for part in (page.lines, page.releases)):
            return structs.replace(page, lines=tuple(lines), releases=tuple(releases))


def _verified(ledger: LedgerClient, pid: bytes, rest: LogReply) -> PartialLog:
    if rest.pid != pid:
        raise ProofError(f"lines: the answer is about {rest.pid.hex()}, expected {pid.hex()}")
    check_epoch_is_current(rest.anchor, ledger.epochs.charters)
    return check_partial_log(rest, ledger.epochs.charters)
