"""Keep a long-running client's nodes in order of health, so that no request waits for a dead or lagging node.

The order only decides which node is asked first. A node that lies about its health gains no trust by it.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from enum import IntEnum

import structlog
import trio

from p2pledger.client.links import Node
from p2pledger.client.requests import FAULTS, Asker
from p2pledger.network.status_api import GetStatus, StatusReply

SURVEY_EVERY_S = 1.0
ANSWER_S = 2.0
_log = structlog.get_logger()


class NodeHealth(IntEnum):
    """How useful a node is at the moment, from best to worst."""

    READY = 0
    NOT_READY = 1
    """It reports a problem of its own, or that it cannot reach a quorum."""
    LAGGING = 2
    """It has not executed the blocks that f + 1 nodes had at the previous survey."""
    SILENT = 3


class NodeWatch:
    """Surveys the nodes of one client, and reorders them."""

    def __init__(self, client: Asker, own: Node | None) -> None:
        """`own` is the organisation's own node, which comes first among equally healthy ones."""
        self._client, self._own = client, own
        self._listed = sorted(client.nodes, key=lambda node: node != own)
        self._reached = 0
        self.health: Mapping[Node, NodeHealth] = dict.fromkeys(self._listed, NodeHealth.READY)

    async def watch_always(self) -> None:
        """Survey the nodes until cancelled. Return at once if there is no choice of node."""
        while len(self._listed) > 1:
            await self.survey()
            await trio.sleep(SURVEY_EVERY_S)

    async def survey(self) -> None:
        """Ask all nodes for their status, and put the healthiest first."""
        statuses = await self._statuses()
        health = {node: self._judge(statuses.get(node)) for node in self._listed}
        heights = sorted((status.executed for status in statuses.values()), reverse=True)
        self._reached = _vouched_for(heights, self._client.epochs.faulty_max)
        for node in self._listed:
            if health[node] != self.health[node]:
                _log.warning("node_health_changed", node=node.name or node.key[:4].hex(), health=health[node].name)
        # Another member's node that the client has passed over stays behind, even if it claims to be ready.
        if health != self.health or (self._own is not None and health[self._own] is NodeHealth.READY):
            self._client.reorder(sorted(self._listed, key=health.__getitem__))
        self.health = health

    async def _statuses(self) -> dict[Node, StatusReply]:
        statuses: dict[Node, StatusReply] = {}

        async def ask(node: Node) -> None:
            with suppress(*FAULTS):
                statuses[node] = await self._client.ask_one(node, GetStatus(0), StatusReply)

        with trio.move_on_after(ANSWER_S):
            async with trio.open_nursery() as nursery:
                for node in self._listed:
                    nursery.start_soon(ask, node)
        return statuses

    def _judge(self, status: StatusReply | None) -> NodeHealth:
        if status is None:
            return NodeHealth.SILENT
        if status.executed < self._reached:
            return NodeHealth.LAGGING
        return NodeHealth.READY if status.is_ready else NodeHealth.NOT_READY


def _vouched_for(heights: Sequence[int], faulty_max: int) -> int:
    """Return the greatest of these descending heights that at least one honest node has reached."""
    return heights[faulty_max] if len(heights) > faulty_max else 0
