"""Ask all validators concurrently for their key shares for an allowed access."""

from collections.abc import Callable, Collection, Coroutine
from dataclasses import dataclass
from typing import Any

import trio

from p2pledger.chain.validators import Validator
from p2pledger.client.links import Node
from p2pledger.client.plurals import counted
from p2pledger.client.verify import Trusted, charters_of
from p2pledger.health.key_release.recovery_release import ShareRequest
from p2pledger.health.wire.api import SharesReply
from p2pledger.moved import names_of
from p2pledger.primitives.errors import InvalidInput, PeerFault, ProofError, Unavailable

Ask = Callable[[Node], Coroutine[Any, Any, SharesReply]]
HEAD_START_S, HEAD_START_PER_RECORD_S = 0.15, 0.005
"""The most by which a validator that has just become slow can delay a read. Computing a share takes about 1 ms."""


@dataclass(frozen=True, slots=True)
class ShareReplies:
    """The validators' replies to a request for key shares."""

    replies: tuple[SharesReply, ...]
    """The replies in order of arrival. Their shares are not verified yet; `KeyRelease.open` does that."""
    failures: tuple[tuple[Node, Exception], ...]
    """The nodes that failed, with their errors. A Rejected carries the code of the refusal."""


class HolderChoice:
    """The nodes that sent their shares first last time. They get a head start, which usually spares the others."""

    def __init__(self) -> None:
        self.quickest: frozenset[Node] = frozenset()

    def forget(self) -> None:
        self.quickest = frozenset()


async def ask_all(
    nodes: list[Node],
    ask: Ask,
    founding: Trusted,
    request: ShareRequest,
    enough: int | None = None,
    choice: HolderChoice | None = None,
) -> ShareReplies:
    """Ask all nodes concurrently, and stop waiting once `enough` have replied.

    With a `choice`, its nodes are asked first, and the others only if one of those fails or is slow.
    """
    seats = charters_of(founding).seats
    replies: list[SharesReply] = []
    failures: list[tuple[Node, Exception]] = []
    first = [node for node in nodes if choice is not None and node in choice.quickest]
    answered, has_failed = set[Node](), trio.Event()

    async def one(node: Node) -> None:
        try:
            reply = await ask(node)
            _check(node, reply, seats, request)
        except (Unavailable, PeerFault, ProofError, InvalidInput, trio.TooSlowError) as error:
            failures.append((node, error))
            has_failed.set()
            return
        replies.append(reply)
        if enough is not None and len(answered) < enough:
            answered.add(node)
        if enough is not None and len(replies) >= enough:
            nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        for node in first:
            nursery.start_soon(one, node)
        if enough is not None and len(first) >= enough:
            with trio.move_on_after(HEAD_START_S + HEAD_START_PER_RECORD_S * len(request.openings)):
                await has_failed.wait()
        for node in nodes:
            if node not in first:
                nursery.start_soon(one, node)
    if choice is not None:
        choice.quickest = frozenset(answered)
    return ShareReplies(tuple(replies), tuple(failures))


def _check(node: Node, reply: SharesReply, seats: Collection[Validator], request: ShareRequest) -> None:
    """Check that a node replied for its own validator, with one share for each requested record."""
    if all((seat.node, seat.id) != (node.key, reply.validator) for seat in seats):
        raise PeerFault(node.key, f"answers with shares of validator {reply.validator.hex()}, which is not its own")
    if len(reply.shares) != len(request.openings):
        raise PeerFault(
            node.key,
            f"answers with {counted(len(reply.shares), 'share')} for {counted(len(request.openings), 'record')}",
        )


__getattr__ = names_of(__name__)
