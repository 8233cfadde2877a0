"""Collect the status of every member's node, for `p2pledger doctor`, `status --all` and `node top`.

Nodes with a known address are asked directly. The first that replies asks the remaining ones over its peer connections,
so one reachable client port is enough. No node is waited for longer than `VISIT_S_MAX`.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.line_copies import reported_lines
from p2pledger.client.links import Node
from p2pledger.client.requests import FAULTS, reason
from p2pledger.network.status_api import ConditionReply, GetMember, LineStatusReply, MemberReply, StatusReply
from p2pledger.primitives.errors import Rejected
from p2pledger.primitives.ids import NodeId

VISIT_S_MAX = 3.0
"""The timeout for querying one node. A healthy node answers in milliseconds, and a node that relays the query to a peer
waits up to two seconds for that peer.
"""


@dataclass(frozen=True, slots=True)
class NodeSurvey:
    """The result of querying one node."""

    node: Node
    status: StatusReply | None = None
    condition: ConditionReply | None = None
    """The node's self-diagnosis, or None if it sent none. Release 0.1.0 never does."""
    failure: str = ""
    """Why the node did not reply. If `status` is set, it replied through a peer, and this is why its client port
    failed.
    """
    remedy: str = ""
    """What to do about the failure. Only known if the node's home directory is available."""
    is_still: bool = False
    """Whether the node hangs: its peers are still connected to it, but they get no reply from it either."""
    lines: LineStatusReply | None = None
    """Which validators hold all log lines. Only one of the nodes is asked."""

    @property
    def is_named(self) -> bool:
        """Whether the client has an address for this node."""
        return self.node.port != 0


async def survey_nodes(ledger: LedgerClient) -> list[NodeSurvey]:
    """Query all of the client's nodes, and return their results in order, followed by those of the other members."""
    found: dict[NodeId, NodeSurvey] = {}

    async def visit(node: Node) -> None:
        found[node.key] = await _visit(ledger, node)

    nodes = ledger.nodes
    async with trio.open_nursery() as nursery:
        for node in nodes:
            nursery.start_soon(visit, node)
    named = [found[node.key] for node in nodes]
    for place, one in enumerate(named):
        if one.status is not None and (lines := await reported_lines(ledger, one.node, one.status)) is not None:
            named[place] = replace(one, lines=lines)
            break
    return await _with_others(ledger, named)


async def _visit(ledger: LedgerClient, node: Node) -> NodeSurvey:
    status: StatusReply | None = None
    try:
        with trio.fail_after(VISIT_S_MAX):
            status = await ledger.status(node)
            return NodeSurvey(node, status, await ledger.condition(node))
    except FAULTS as error:
        if status is not None:
            return NodeSurvey(node, status)
        return NodeSurvey(node, failure=reason(node, error).removeprefix(f"{node}: "))


async def _with_others(ledger: LedgerClient, visits: Sequence[NodeSurvey]) -> list[NodeSurvey]:
    """Add the nodes that did not reply directly, by asking through a node that is connected to them."""
    asked = next((one for one in visits if one.condition is not None), None)
    if asked is None or asked.condition is None:
        return list(visits)
    silent = {one.node.key: one for one in visits if one.status is None}
    known = {one.node.key for one in visits} - silent.keys()
    others = {
        seen.node: silent.get(seen.node, NodeSurvey(Node("", 0, seen.node, seen.organisation)))
        for seen in asked.condition.validators
        if seen.node not in known and seen.is_linked and seen.promised is not None
    }

    async def ask(visit: NodeSurvey) -> None:
        others[visit.node.key] = await _ask_about(ledger, asked.node, visit)

    async with trio.open_nursery() as nursery:
        for visit in list(others.values()):
            nursery.start_soon(ask, visit)
    return [*(others.pop(one.node.key, one) for one in visits), *others.values()]


async def _ask_about(ledger: LedgerClient, asked: Node, visit: NodeSurvey) -> NodeSurvey:
    """Query one node through the node `asked`."""
    try:
        with trio.fail_after(VISIT_S_MAX):
            reply = await ledger.ask_one(asked, GetMember(0, visit.node.key), MemberReply)
    except (*FAULTS, Rejected) as error:
        return replace(visit, failure=visit.failure or reason(asked, error))
    if reply.report is None:
        return replace(visit, failure=visit.failure or reply.failure, is_still=reply.is_still)
    return replace(visit, status=reply.report.status, condition=reply.report.condition)
