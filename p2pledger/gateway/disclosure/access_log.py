"""Fetch a patient's access log from the custodian service, and verify it against the validators' signatures."""

from functools import partial

from msgspec import structs

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.verify import VerifiedLog, check_log_reply, proven_page
from p2pledger.custodian.client import CustodianClient
from p2pledger.health.access.log import EMPTY
from p2pledger.health_wire.api import GetLog, LogReply
from p2pledger.primitives.errors import Unavailable
from p2pledger.primitives.ids import Bytes16


async def proven_log(custodian: CustodianClient, ledger: LedgerClient, pid: bytes) -> VerifiedLog:
    """Return a patient's log, proven to be complete up to the last checkpoint. Raise ProofError or Unavailable."""
    lines, releases, reached = list[bytes](), list[bytes](), EMPTY
    while True:
        reply = await custodian.ask_node(GetLog(0, Bytes16(pid), reached.count + 1, reached.releases + 1))
        if not isinstance(reply, LogReply):
            raise Unavailable("this organisation's node did not return the access log")
        check = partial(proven_page, ledger.epochs.charters, pid, reached, reply)
        _, page = await ledger.checked(ledger.nodes[0], check)
        lines += reply.lines
        releases += reply.releases
        if page.is_last:
            whole = structs.replace(reply, lines=tuple(lines), releases=tuple(releases))
            return check_log_reply(whole, ledger.epochs.charters, pid)
        reached = page.reached
