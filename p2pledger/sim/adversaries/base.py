"""Base classes for adversaries, which sit between a validator's real engine and the network."""

from typing import TYPE_CHECKING

from msgspec.structs import replace

from p2pledger.chain.block import Header, unsettled_after
from p2pledger.consensus.messages import Commit, Message, Prepare, PrePrepare, Signed, statement
from p2pledger.engine.messages import Agreement, Relay, parse_message
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import BlockHash

if TYPE_CHECKING:
    from random import Random

    from p2pledger.sim.node import SimNode
    from p2pledger.sim.world import World


class Adversary:
    """The controller of one validator: it has the keys, sees incoming messages, and decides what is sent.

    This base class behaves honestly. A subclass overrides what it wants to tamper with, and must use only `self.chance`
    for randomness.
    """

    world: "World"
    node: "SimNode"
    chance: "Random"

    def join(self, world: "World", node: "SimNode") -> None:
        """Take control of a node, before it starts."""
        self.world = world
        self.node = node
        self.chance = world.chance[f"adversary {node.index}"]

    def outgoing(self, target: int, body: bytes) -> list[bytes]:
        """Return the messages to send to `target` instead of `body`."""
        return [body]

    def hearer(self, source: int, body: bytes) -> "SimNode | None":
        """Return the simulated node that should receive an incoming message, or None to drop the message.

        By default, the validator's own messages are dropped when peers pass them back.
        """
        try:
            message = parse_message(body)
            if isinstance(message, Relay):
                message = parse_message(message.body)
        except InvalidInput:  # Another liar has sent it.
            return None
        is_echo = isinstance(message, Agreement) and message.signed.message.author == self.node.validator
        return None if is_echo else self.node

    def begin(self) -> None:
        """Take any initial Byzantine action. Called once, after the node has started."""

    def idle(self) -> None:
        """Take any Byzantine action that is not a reaction to a message. Called periodically."""

    # Helpers for subclasses

    def acts(self) -> None:
        """Count one Byzantine action by this kind of adversary, for the coverage statistics."""
        self.world.observer.reached[f"lie of {type(self).__name__}"] += 1

    def own(self, body: bytes) -> Message | None:
        """Return the consensus message in `body` if this validator is its author, and otherwise None."""
        message = parse_message(body)
        if isinstance(message, Agreement) and message.signed.message.author == self.node.validator:
            return message.signed.message
        return None

    def say(self, message: Message) -> bytes:
        """Sign a consensus message with this validator's key, and return it encoded for the wire."""
        chain = self.world.consortium.founding.chain
        return encode(Agreement(Signed(message, self.node.consensus.sign(statement(chain, message)))))

    def others(self) -> list[int]:
        """Return the indices of all founding nodes except the node that this adversary controls."""
        return [index for index in range(self.world.n) if index != self.node.index]


class Rewriter(Adversary):
    """A Byzantine primary that replaces each block that its engine builds.

    It proposes the same replacement to every validator, and builds its later blocks on top of the replacement.
    """

    def __init__(self) -> None:
        self._built: dict[BlockHash, Header] = {}
        self._shown: dict[BlockHash, Header] = {}

    def spoil(self, header: Header) -> Header:
        """Return the header to propose instead of the honest header. By default the header is unchanged."""
        return header

    def outgoing(self, target: int, body: bytes) -> list[bytes]:
        said = self.own(body)
        if isinstance(said, PrePrepare):
            return [self.say(replace(said, header=self._rewritten(said.header)))]
        if isinstance(said, Prepare | Commit) and said.block_hash in self._shown:
            return [self.say(replace(said, block_hash=self._shown[said.block_hash].hash))]
        return [body]

    def _rewritten(self, header: Header) -> Header:
        if header.hash not in self._shown:
            self._built[header.hash] = header
            parent = self._shown.get(header.parent)
            shown = header if parent is None else self._moved(header, self._built[header.parent], parent)
            self._shown[header.hash] = self.spoil(shown)
        return self._shown[header.hash]

    def _moved(self, header: Header, built: Header, parent: Header) -> Header:
        """Rebase a header that was built on `built` onto `parent`."""
        interval = self.world.consortium.founding.parameters.checkpoint_interval
        own = header.unsettled - unsettled_after(built, interval)
        return replace(header, parent=parent.hash, unsettled=unsettled_after(parent, interval) + own)
