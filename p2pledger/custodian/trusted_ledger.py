"""A ledger client for services that rely on unproven replies, and must go on while their own node is down.

The organisation's own node is trusted. While it is silent or behind, a reply counts only if f + 1 other nodes give it,
so that at least one honest node stands behind it.
"""

from collections import Counter
from collections.abc import Callable, Hashable, Sequence
from contextlib import suppress
from typing import TypeVar

import trio
from msgspec.structs import asdict, replace

from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.client.epochs import Epochs
from p2pledger.client.ledger import LedgerClient, Outcome
from p2pledger.client.links import Links, Node
from p2pledger.client.nonces import Lane
from p2pledger.client.requests import FAULTS
from p2pledger.client.submission import Settled
from p2pledger.client.timeouts import ClientTimeouts
from p2pledger.health.wire.api import BlockReply, GetBlock, LineReply, LogReply, Question
from p2pledger.health.wire.patient_api import MergedConsentsReply
from p2pledger.network.status_api import StatusReply
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Rejected, Unavailable
from p2pledger.records.judge.node_feeds import Connections
from p2pledger.records.judge.state_copy import StateCopy

R = TypeVar("R")
OWN_NODE_S = 1.5
"""How long to wait for the own node before other nodes are asked."""
_OTHERS_S = 3.0
_PAUSES_S = (0.0, 0.1, 0.3)
"""Honest nodes can disagree for a moment, because they execute a block at different times."""


class TrustedLedger(LedgerClient):
    """A client whose unverified replies come from the own node, or from f + 1 others that agree."""

    def __init__(
        self,
        founding: VerifiedGenesis,
        links: Links,
        account: SigningKey,
        patience: ClientTimeouts,
        now_s: Callable[[], float],
        epochs: Epochs | None = None,
        lane: Lane | None = None,
    ) -> None:
        """The first of the nodes in `links` is the organisation's own."""
        super().__init__(founding, links, account, patience, now_s, epochs, lane)
        self.own = links.preferred
        self.copy: StateCopy | None = None
        """The service's copy of the rows that decide accesses. Commands have none."""

    def connections(self) -> Connections:
        """Return what a copy needs to follow this client's nodes."""
        return Connections(self, self._account, self.own)

    async def ask_unverified(self, request: Question, kind: type[R]) -> R:
        """Return a reply that can be trusted without a proof. Raises Rejected, Unavailable or PeerFault."""
        others = [node for node in self.nodes if node != self.own]
        if len(others) > self.epochs.faulty_max:
            if self.nodes[0] == self.own:
                with trio.move_on_after(OWN_NODE_S), suppress(Unavailable, trio.TooSlowError):
                    return await self.ask_one(self.own, request, kind)
                self._links.pass_over(self.own)
            for pause_s in _PAUSES_S:
                await trio.sleep(pause_s)
                agreed, answers = await self._agreed(others, request, kind)
                if isinstance(agreed, Rejected):
                    raise agreed
                if agreed is not None:
                    return agreed
                if answers <= self.epochs.faulty_max:
                    break
        try:  # A slow or isolated node of our own is still better than none.
            return await self.ask_one(self.own, request, kind)
        except trio.TooSlowError as error:
            raise Unavailable(f"our own {self.own} has not answered in time") from error

    async def _agreed(self, nodes: Sequence[Node], request: Question, kind: type[R]) -> tuple[R | Rejected | None, int]:
        """Return the first reply or rejection that f + 1 of these nodes give, if any, and how many nodes answered."""
        votes, agreed = Counter[Hashable](), list[R | Rejected]()

        async def ask(node: Node) -> None:
            reply: R | Rejected
            try:
                reply = await self.ask_one(node, request, kind)
            except Rejected as error:
                reply = error
            except FAULTS:
                return
            content = node if _lacks_block(request, reply) else _content(reply)
            votes[content] += 1
            if votes[content] > self.epochs.faulty_max:
                agreed.append(reply)
                nursery.cancel_scope.cancel()

        with trio.move_on_after(_OTHERS_S):
            async with trio.open_nursery() as nursery:
                for node in nodes:
                    nursery.start_soon(ask, node)
        return (agreed[0] if agreed else None), votes.total()

    async def submit_all(
        self, operations: Sequence[Sequence[Record]], *, prove: bool = False, told: Settled | None = None
    ) -> list[Outcome]:
        """Submit as `LedgerClient.submit_all` does, but always with proofs while another member's node is in use."""
        return await super().submit_all(operations, prove=prove or self.nodes[0] != self.own, told=told)

    async def send_all(
        self, data: Sequence[bytes], *, prove: bool = False, told: Settled | None = None
    ) -> list[Outcome]:
        """Submit as `LedgerClient.send_all` does, but always with proofs while another member's node is in use."""
        return await super().send_all(data, prove=prove or self.nodes[0] != self.own, told=told)


def _lacks_block(request: Question, reply: object) -> bool:
    """Recognise a node that has archived a block or has yet to execute it. That says nothing about the block."""
    if not (isinstance(request, GetBlock) and request.height):
        return False
    return not (isinstance(reply, BlockReply) and (reply.transactions or reply.header.is_empty))


def _content(reply: object) -> Hashable:
    """Return what honest nodes agree on. Their proofs differ, and whoever receives a proof verifies it."""
    match reply:
        case Rejected():
            return reply.code
        case LogReply():
            return (*reply.lines, *reply.newer)
        case LineReply():
            return LineReply
        case StatusReply():  # The other fields describe the node that happened to answer.
            return reply.executed
        case BlockReply():
            reply = replace(reply, certificate=None)
    assert isinstance(reply, Record), "nodes reply with records"
    return encode(_without_ids(reply))


def _without_ids(reply: Record) -> Record:
    """Clear the request's id, which differs from node to node, also in the replies that this one contains."""
    inner = {name: _without_ids(one) for name, one in asdict(reply).items() if isinstance(one, MergedConsentsReply)}
    return replace(reply, id=0, **inner)
