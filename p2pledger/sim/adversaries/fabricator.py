"""The adversary whose lies are generated from the types of the messages (`p2pledger.sim.lies`)."""

from functools import partial
from typing import TYPE_CHECKING

from msgspec.structs import replace

from p2pledger.chain.batch import batch_id, parse_batch
from p2pledger.consensus.messages import Certificate, NewView, PrePrepare, Signed, ViewChange
from p2pledger.consensus.replica import Replica
from p2pledger.engine import messages as wire
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Height
from p2pledger.sim.adversaries.base import Adversary
from p2pledger.sim.lies.consensus import ConsensusLies, is_well_formed
from p2pledger.sim.lies.data import DataLies
from p2pledger.sim.lies.signing import Liar
from p2pledger.sim.message_names import describe_message

if TYPE_CHECKING:
    from p2pledger.sim.node import SimNode
    from p2pledger.sim.world import World

_SEQUEL_MS = 25
_HEAD_START_MS = 10
"""How long the true message waits, because a receiver that has it would not look at the lie."""


class Fabricator(Adversary):
    """An adversary that sends lies ahead of its true messages: any field altered and signed again, or a forgery."""

    def __init__(self) -> None:
        self.awaited: tuple[type, ...] | None = None
        """If set, the liar tells the last node one lie, in a message of these types, and then sets this to ()."""
        self.insists_on: list[bytes] | None = None
        """The lies with which the liar also answers its victim's further requests for blocks."""
        self._learnt = b""
        self._proposal: tuple[PrePrepare, bool] | None = None

    def join(self, world: "World", node: "SimNode") -> None:
        super().join(world, node)
        liar = Liar(world.consortium.founding.chain, node.validator, node.consensus.sign, self._replica)
        self._lies = ConsensusLies(liar, self.chance)
        self._data = DataLies(world, node, self._lies, self.chance)

    def _replica(self) -> Replica:
        assert self.node.engine is not None, "only a running node lies"
        return self.node.engine.replica

    def hearer(self, source: int, body: bytes) -> "SimNode | None":
        if self.node.engine is not None and self.world.nodes[source].is_honest and self.awaited is None:
            self._learn(body)
            self._overtake(source, body)
        return super().hearer(source, body)

    def _overtake(self, source: int, body: bytes) -> None:
        """Race a peer's VIEW-CHANGE or NEW-VIEW to its other receivers with a spoilt copy."""
        match wire.parse_message(body):
            case wire.Agreement(Signed(NewView() | ViewChange() as message) as signed):
                for target in self.others():
                    if target != source and (isinstance(message, NewView) or self.chance.random() < 0.2):
                        lie = wire.Agreement(self._lies.forgeries.with_other_attachments(signed))
                        self.world.carry(self.node.index, target, self._told(target, lie, "other attachments"))

    def _learn(self, body: bytes) -> None:
        if body == self._learnt:
            return
        self._learnt = body
        try:
            match message := wire.parse_message(body):
                case wire.Agreement():
                    self._lies.hear(message.signed)
                case wire.BatchPush():
                    batch = self._data.batches[batch_id(message.data)] = parse_batch(message.data)
                    self._lies.fields.remember(batch)
                case _:
                    self._lies.fields.remember(message)
        except InvalidInput:
            return  # The checker reports an honest node that sends this.

    def outgoing(self, target: int, body: bytes) -> list[bytes]:
        self._learn(body)
        true = wire.parse_message(body)
        if self.awaited is not None:
            return self._while_eclipsing(target, true) or [body]
        drawn = self._lies_before(true, target)
        lies = [self._told(target, *lie) for lie in drawn]
        if not lies:
            return [body]
        if sum(isinstance(lie, wire.BatchPush) for lie, _ in drawn) > 1:
            # A liar's share of the pool is small, so the receiver keeps these batches only once a proposal names them.
            *batches, proposal = lies
            for batch in batches:
                self.world.carry(self.node.index, target, batch, after=_SEQUEL_MS)
            self.world.carry(self.node.index, target, body, after=4 * _SEQUEL_MS)
            return [proposal]
        self.world.carry(self.node.index, target, body, after=_HEAD_START_MS)
        return [self._data.relayed(lie) if self.chance.random() < 0.06 else lie for lie in lies]

    def _while_eclipsing(self, target: int, true: wire.PeerMessage) -> list[bytes] | None:
        if target != self.world.nodes[-1].index:
            return None
        if isinstance(true, wire.LiveLinks) and self.chance.random() < 0.75:  # So that it is asked for packed lines.
            self.world.carry(self.node.index, target, encode(wire.LinesHeld(0, 0, True)))
        if not isinstance(true.part if isinstance(true, wire.Transfer) else true, self.awaited or ()):
            return self.insists_on if isinstance(true, wire.RangeReply) else None
        self.awaited = ()
        lie, words = self._data.about(true, target)
        body, carry = self._told(target, lie, words), partial(self.world.carry, self.node.index, after=_SEQUEL_MS)
        carry(self.chance.choice([target, self.chance.choice(self.others())]), body)  # Nobody has asked for this copy.
        if isinstance(lie, wire.RangeReply) and is_well_formed(lie) and not lie.tail:
            # The receiver walks back from a distant certificate. Offer it a way that ends at our last block.
            last = lie.blocks[-1].header
            child = wire.HeaderReply(replace(last, height=Height(last.height + 1), parent=last.hash))
            self.insists_on = [encode(child), body]
        return [body]

    def _lies_before(self, true: wire.PeerMessage, target: int) -> list[tuple[wire.PeerMessage, str]]:
        match true:
            case wire.Agreement(Signed(PrePrepare() as proposal)) if self._spoils(proposal):
                header, batches, words = self._data.block(proposal.header)
                if not is_well_formed(header):
                    return []
                signed = self._lies.liar.signed(replace(proposal, header=header))
                return [*((batch, words) for batch in batches), (wire.Agreement(signed), words)]
            case wire.Agreement(content) | wire.Certified(content):
                return [(_on_the_wire(lie), words) for lie, words in self._lies.before(content)]
            case wire.InquiryAnswer():
                return [self._data.about(true, target) for _ in range(4)]
        rate = 0.15 if isinstance(true, wire.Status | wire.LiveLinks | wire.BatchAnnounce | wire.Relay) else 0.6
        return [self._data.about(true, target)] if self.chance.random() < rate else []

    def _spoils(self, proposal: PrePrepare) -> bool:
        """Decide once for all receivers whether to lie about a block, because the first such lie ends the view."""
        if self._proposal is None or self._proposal[0] != proposal:
            rate = 1.0 if self._data.begins_epoch(proposal.header) else 0.6
            self._proposal = proposal, proposal.author == self.node.validator and self.chance.random() < rate
        return self._proposal[1]

    def _told(self, target: int, lie: wire.PeerMessage, words: str) -> bytes:
        self.acts()
        body, index = encode(lie), self.node.index

        def line() -> str:
            return f"node {index} lies to node {target} in {describe_message(body).text}: {words}"

        self.world.timeline.add(self.world.now, "note", index, line)
        return body


def _on_the_wire(lie: Signed | Certificate) -> wire.PeerMessage:
    return wire.Agreement(lie) if isinstance(lie, Signed) else wire.Certified(lie)
