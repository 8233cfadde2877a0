"""A vault gets the time to list a long chart, but a dead or stuck one delays no failover."""

from math import inf
from types import SimpleNamespace

import pytest
import trio

from p2pledger.custodian.reads.list_progress import ListProgress
from p2pledger.gateway.sources.failover import Failover, FailoverLinks
from p2pledger.gateway.time_limits import fail_after_limit
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.records.wire.custodian_wire import ChangedReply, ListAllowed, ListChanged
from p2pledger.records.wire.links import VaultConnectionPool
from p2pledger.records.wire.search_wire import AskListProgress
from p2pledger.records.wire.wire import AskStandIn
from tests.support.ledger.ledger import id16, key

CUSTODIAN, REPLICA = (VaultAddress(name, "host", 1, bytes(32)) for name in ("custodian", "replica"))
PID = id16("ann")


def vault(records, listing_s):
    progress = ListProgress()

    async def answer(request):
        if isinstance(request, AskListProgress):
            assert not progress.of(b"another reader", request.pid).needs_time
            return progress.of(b"reader", request.pid)
        with progress.listing(b"reader", PID):
            list(progress.counted([SimpleNamespace(pid=PID, entries=range(records))]))
            return await trio.sleep(listing_s)

    return answer


async def dead(_):
    await trio.sleep_forever()


async def old(request):
    if isinstance(request, AskListProgress):
        raise Rejected(Code.E_FORMAT, "unknown request")
    await trio.sleep(2)


@pytest.mark.parametrize(
    ("custodian", "replica", "expected"),
    [
        (vault(100_000, 40), dead, (CUSTODIAN, 40)),
        (vault(100_000, 40), None, (CUSTODIAN, 40)),
        (old, dead, (CUSTODIAN, 2)),
        (dead, vault(999, 0), (REPLICA, 3)),
        (vault(999, inf), vault(999, 0), (REPLICA, 3)),
        (vault(5_000, inf), vault(5_000, 0), (REPLICA, 17.5)),
        (dead, vault(100_000, 40), (REPLICA, 43)),
    ],
)
async def test_who_lists_the_chart_and_when(custodian, replica, expected, monkeypatch, autojump_clock):
    async def ask(_, address, request, *more):
        return await (replica(request.question) if isinstance(request, AskStandIn) else custodian(request)) or address

    monkeypatch.setattr(VaultConnectionPool, "ask", ask)
    links = FailoverLinks(None, bytes(32), key("gateway"))
    links.failovers = {CUSTODIAN: Failover(id16("Berg"), REPLICA, 3)} if replica else {}
    with fail_after_limit(10), fail_after_limit(7):
        answered = await links.ask(CUSTODIAN, ListChanged(ListAllowed(id16("Tal"), PID, "TREAT"), b""), ChangedReply)
    assert (answered, trio.current_time()) == expected
