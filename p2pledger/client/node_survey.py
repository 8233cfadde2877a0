"""How all members' nodes are, as far as they can be asked: `p2pledger doctor`, `status --all` and `node top`.

The nodes that are named are asked themselves. The first that answers asks the others for us, over its links to them, so
that one reachable client port is enough. Nobody is waited for longer than `VISIT_S_MAX`.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.links import Node
from p2pledger.client.requests import FAULTS, reason
from p2pledger.network.status_api import ConditionReply, GetMember, MemberReply, StatusReply
from p2pledger.primitives.errors import Rejected
from p2pledger.primitives.ids import NodeId

VISIT_S_MAX = 3.0
"""For one node to say all. A node that is well needs milliseconds; another one asks for it for two seconds."""


@dataclass(frozen=True, slots=True)
class Visit:
    """What one node has said."""

    node: Node
    status: StatusReply | None = None
    condition: ConditionReply | None = None
    """None: it does not tell, as those of 0.1.0."""
    failure: str = ""
    """Why it says nothing at all; with a status: why it says nothing at its client port."""
    remedy: str = ""
    """What to do about that, where the node's home is at hand."""
    is_still: bool = False
    """It says nothing to other nodes either, which have a link with it: it stands still."""

    @property
    def is_named(self) -> bool:
        """Whether it was to be asked at an address of its own."""
        return self.node.port != 0


async def visit_all(ledger: LedgerClient) -> list[Visit]:
    """All nodes that the ledger's client knows, in its order, and then the other members' by name."""
    found: dict[NodeId, Visit] = {}

    async def visit(node: Node) -> None:
        found[node.key] = await _visit(ledger, node)

    nodes = ledger.nodes
    async with trio.open_nursery() as nursery:
        for node in nodes:
            nursery.start_soon(visit, node)
    named = [found[node.key] for node in nodes]
    return await _with_others(ledger, named)


async def _visit(ledger: LedgerClient, node: Node) -> Visit:
    status: StatusReply | None = None
    try:
        with trio.fail_after(VISIT_S_MAX):
            status = await ledger.status(node)
            return Visit(node, status, await ledger.condition(node))
    except FAULTS as error:
        if status is not None:
            return Visit(node, status)
        return Visit(node, failure=reason(node, error).removeprefix(f"{node}: "))


async def _with_others(ledger: LedgerClient, visits: Sequence[Visit]) -> list[Visit]:
    """Also those who have not answered themselves, if a node that has is linked with them."""
    asked = next((one for one in visits if one.condition is not None), None)
    if asked is None or asked.condition is None:
        return list(visits)
    silent = {one.node.key: one for one in visits if one.status is None}
    known = {one.node.key for one in visits} - silent.keys()
    others = {
        seen.node: silent.get(seen.node, Visit(Node("", 0, seen.node, seen.organisation)))
        for seen in asked.condition.validators
        if seen.node not in known and seen.is_linked and seen.promised is not None
    }

    async def ask(visit: Visit) -> None:
        others[visit.node.key] = await _ask_about(ledger, asked.node, visit)

    async with trio.open_nursery() as nursery:
        for visit in list(others.values()):
            nursery.start_soon(ask, visit)
    return [*(others.pop(one.node.key, one) for one in visits), *others.values()]


async def _ask_about(ledger: LedgerClient, asked: Node, visit: Visit) -> Visit:
    """What the node that is asked hears from another one."""
    try:
        with trio.fail_after(VISIT_S_MAX):
            reply = await ledger.ask_one(asked, GetMember(0, visit.node.key), MemberReply)
    except (*FAULTS, Rejected) as error:
        return replace(visit, failure=visit.failure or reason(asked, error))
    if reply.report is None:
        return replace(visit, failure=visit.failure or reply.failure, is_still=reply.is_still)
    return replace(visit, status=reply.report.status, condition=reply.report.condition)
