"""Four nodes whose replies a test scripts, without any connection, for use with virtual time."""

from collections import Counter
from dataclasses import dataclass

import trio
from msgspec.structs import replace

from p2pledger.client.links import Links, Node
from p2pledger.health.wire.api import BlockReply, CurrentReply, Failure, GetBlock, Question, Reply
from p2pledger.network.status_api import GetStatus
from p2pledger.primitives.errors import Code, Unavailable
from p2pledger.primitives.ids import Height, NodeId
from tests.support.client.chain import Chain
from tests.support.client.town import status_of
from tests.support.ledger.ledger import key

NODES = [Node("node", number, NodeId(bytes([number]) * 32)) for number in range(1, 5)]
ACCOUNT = key("a service")


@dataclass
class Script:
    """How one node behaves."""

    value: bytes | Code = b"true"
    """Its answer to any query, or the code with which it refuses."""
    block: BlockReply | None = None
    height: int = 10
    is_ready: bool = True
    is_dead: bool = False
    is_hung: bool = False


class ScriptedLinks(Links):
    """Links that answer from scripts."""

    def __init__(self, nursery: trio.Nursery, chain: Chain, nodes: list[Node]) -> None:
        super().__init__(nursery, chain.chain, nodes, ACCOUNT)
        self._status = status_of(chain, 0)
        self.scripts = {node: Script() for node in nodes}
        self.queries = Counter[Node]()

    async def connects_within(self, node: Node, timeout_s: float) -> bool:
        return True

    async def call(self, node: Node, request: Question) -> Reply:
        script = self.scripts[node]
        await (trio.sleep_forever() if script.is_hung else trio.sleep(0.001 * node.port))
        if script.is_dead:
            raise Unavailable("connection refused")
        if isinstance(request, GetStatus):
            return replace(self._status, node=node.key, executed=Height(script.height), is_ready=script.is_ready)
        self.queries[node] += 1
        if isinstance(script.value, Code):
            return Failure(node.port, script.value, "refused")
        if isinstance(request, GetBlock):
            return script.block
        return CurrentReply(node.port, script.value)
