"""A line that is lost at every node is marked in the gateway's reports, and holds nothing up."""

import pytest

from p2pledger.custodian.access_log import remaining_lines
from p2pledger.gateway.disclosure import access_log
from p2pledger.health.wire.api import GetLog
from p2pledger.health.wire.held_lines_api import GetHeldLines, HeldLinesReply
from p2pledger.network.status_api import GetLineStatus, LineStatusReply, NodeLines
from p2pledger.primitives.errors import Unavailable
from tests.unit.gateway.disclosure.test_late_reports import outage, send_journal
from tests.unit.gateway.place import StoppableNode
from tests.unit.gateway.two_hospitals import entries, warnings

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def first_line_is_lost(monkeypatch):
    honest = StoppableNode._answer

    async def answer(node, session, request):
        match request:
            case GetLineStatus():
                own = NodeLines(bytes(32), "", False, 0, 1)
                return LineStatusReply(request.id, True, own, True, True, True, 0, (), 2)
            case GetHeldLines():
                return HeldLinesReply(request.id, tuple(enumerate(node.chain.log_reply(request.pid).lines, 1))[1:])
            case GetLog(first=1):
                raise Unavailable("this node lacks a line")
        return await honest(node, session, request)

    monkeypatch.setattr(StoppableNode, "_answer", answer)
    for module in (remaining_lines, access_log):  # Each page has one line.
        monkeypatch.setattr(module, "REMAINING_BYTES", 1)


@pytest.mark.usefixtures("without_leases")
async def test_the_journal_is_sent_and_the_reports_name_the_gap(place):
    place.revoke("ann", await outage(place))
    place.node.is_stuck = False
    await send_journal(place)
    assert (len(place.running.journal), len(place.log("ann"))) == (0, 4)
    answer = await place.get("AuditEvent?patient=ann", "audit")
    (gap,) = warnings(answer)
    assert gap.startswith("One entry from before")
    assert sum(one["type"]["code"] == "110113" for one in entries(answer, "match")) == 3
    report = (await place.get("Patient/ann/$accounting", "audit")).text
    assert gap in report and "complete up to" not in report
