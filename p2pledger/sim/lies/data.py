"""Build lies about batches, blocks and relays. They need the node's key and ledger, so the layer `core` has none."""

from random import Random
from typing import TYPE_CHECKING

from msgspec.structs import replace

from p2pledger.chain.batch import Batch, batch_id, parse_batch, transactions_hash
from p2pledger.chain.block import Header, transaction_root
from p2pledger.chain.transaction import parse, sign
from p2pledger.contracts.limits import STEPS_MAX
from p2pledger.engine import messages as wire
from p2pledger.health.deployed.calls import ContractCall
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.crypto import Domain, signed_bytes
from p2pledger.primitives.ids import ChainId, Height, Millis, NodeId, Nonce, Signature
from p2pledger.sim.application import Put
from p2pledger.sim.lies.consensus import ConsensusLies, is_well_formed
from p2pledger.sim.lies.signing import OUTSIDER, OUTSIDER_KEY
from p2pledger.sim.lies.sync import SyncLies

if TYPE_CHECKING:
    from p2pledger.sim.node import SimNode
    from p2pledger.sim.world import World


class DataLies:
    """One liar's generator for everything but votes. Each lie comes with a few words for the event log."""

    def __init__(self, world: "World", node: "SimNode", lies: ConsensusLies, chance: Random) -> None:
        self._world, self._node, self._lies, self._chance = world, node, lies, chance
        self._sync = SyncLies(node, lies, chance)
        self.batches: dict[bytes, Batch] = {}
        """The true batches that the liar has seen, by id."""

    def about(self, true: wire.PeerMessage, target: int) -> tuple[wire.PeerMessage, str]:
        """Return a lie in place of any message."""
        is_forged = self._chance.random() < 0.4
        match true:
            case wire.BatchPush():
                return self._batch(parse_batch(true.data))
            case wire.RangeReply() if is_forged:
                return self._sync.blocks(true), "a forged range"
            case wire.Transfer():
                part, words = self._sync.transfer(true.part, self._world.nodes[target])
                return wire.Transfer(part), words
            case wire.ChunksReply() if is_forged:
                return self._lies.altered(self._sync.packed(true))
            case wire.InquiryAnswer() if self._chance.random() < 0.8:
                forgeries = self._lies.forgeries
                forged = forgeries.vote(self._world.nodes[target].validator) if is_forged else forgeries.message()
                return replace(true, own=(forged,)), "a message that the receiver never signed"
        return self._lies.altered(true)

    def relayed(self, body: bytes) -> bytes:
        """Wrap a message as if any node, or an outsider, had sent it through the liar."""
        origin = self._chance.choice([self._node.id, NodeId(OUTSIDER), self._chance.choice(self._world.nodes).id])
        serial = self._chance.choice([1, self._world.wall_ms << 16, 2**63 - 1])
        serial = self._world.now if origin == self._node.id else serial  # The liar's own engine would run out of them.
        signature = self._sign(origin, Domain.RELAY, (origin, None, serial, body))
        return encode(wire.Relay(origin, None, serial, body, signature))

    def _sign(self, origin: bytes, purpose: Domain, content: tuple[object, ...]) -> Signature:
        key = OUTSIDER_KEY if origin == OUTSIDER else self._node.key
        return key.sign(signed_bytes(purpose, self._lies.liar.chain, encode(content)))

    def _sealed(self, batch: Batch) -> Batch:
        content = (batch.origin, batch.sequence, transactions_hash(batch.transactions))
        return replace(batch, signature=self._sign(batch.origin, Domain.BATCH, content))

    def _batch(self, true: Batch) -> tuple[wire.BatchPush, str]:
        chance, first = self._chance, parse(true.transactions[0])
        match chance.randrange(6):
            case 0:
                batch, words = replace(true, origin=NodeId(OUTSIDER)), "an outsider's batch"
            case 1:
                data = self._transaction(ChainId(bytes(32)), [Put(b"k", b"v")])
                batch, words = replace(true, transactions=(data,)), "a transaction of another chain"
            case 2:
                envelope, words = self._lies.altered(first.envelope)
                batch = replace(true, transactions=(*true.transactions, encode(envelope)))
            case _:
                batch, words = self._lies.altered(true)
        is_sealed = is_well_formed(batch) and batch.signature == true.signature
        return wire.BatchPush(encode(self._sealed(batch) if is_sealed else batch)), words

    def _transaction(self, chain: ChainId, operations: list[Record]) -> bytes:
        data = sign(chain, OUTSIDER_KEY, Nonce(1), Millis(self._world.wall_ms + 60_000), operations)
        self._world.observer.submitted(data)
        return data

    def begins_epoch(self, header: Header) -> bool:
        """Tell whether a block follows an epoch change. It has rules of its own, and a liar seldom proposes one."""
        return header.epoch > 0 and header.parent == self._lies.liar.replica().charter.boundary.hash

    def block(self, true: Header) -> tuple[Header, list[wire.BatchPush], str]:
        """Return a doubtful block to propose, and the batches to send ahead of it."""
        chance = self._chance
        if chance.random() < (0.7 if self.begins_epoch(true) else 0.12):
            count = chance.choice([1, 1, len(true.effects_roots) or 1, len(true.effects_roots) + 1])
            return _without_last_roots(true, count), [], "it withholds roots"
        is_oversized = self._is_judged_at_once(true) and chance.random() < 0.3
        has_bodies = bool(self.batches) and all(key in self.batches for key in true.batches)
        if not has_bodies or (not is_oversized and chance.random() < 0.7):
            header, words = self._lies.altered(true)
            return header, [], words
        known = list(self.batches.values())
        extra = chance.choice([[chance.choice(known)], known[-1:], self._own_batches(known[-1].transactions, 1)])
        extra = self._too_much() if is_oversized else extra
        bodies = [*(self.batches[key] for key in true.batches), *extra]
        ids = {data: parse(data).id for batch in bodies for data in dict.fromkeys(batch.transactions)}
        header = replace(
            true,
            batches=tuple(batch_id(encode(batch)) for batch in bodies),
            transaction_root=transaction_root([ids[data] for batch in bodies for data in batch.transactions]),
            unsettled=true.unsettled + sum(len(batch.transactions) for batch in extra),
        )
        return header, [wire.BatchPush(encode(batch)) for batch in extra], "it adds batches"

    def _is_judged_at_once(self, header: Header) -> bool:
        """Tell whether a block's parent was committed in this view, so that no earlier lie stands in its way."""
        replica = self._lies.liar.replica()
        return header.parent == replica.window.committed.hash and replica.committed > replica.base[0]

    def _too_much(self) -> list[Batch]:
        """Return valid batches that together exceed one of a block's limits."""
        if self._world.observer.health is not None:
            call = ContractCall("any", bytes(32), "any", STEPS_MAX["action"], b"")
            costly = self._transaction(self._lies.liar.chain, [call])
            return self._own_batches((costly,) * (limits.BLOCK_STEPS_MAX // call.steps // 2 + 1), 2)
        if self._chance.random() < 0.5:
            large = self._transaction(self._lies.liar.chain, [Put(b"x" * 32, b"y" * 256)] * 200)
            count = limits.BLOCK_BYTES_MAX // limits.BATCH_BYTES_MAX + 1
            return self._own_batches((large,) * (limits.BATCH_BYTES_MAX // len(large) - 1), count)
        count = limits.BLOCK_TRANSACTIONS_MAX // limits.BATCH_TRANSACTIONS_MAX + 1
        return self._own_batches(
            next(iter(self.batches.values())).transactions[:1] * limits.BATCH_TRANSACTIONS_MAX, count
        )

    def _own_batches(self, transactions: tuple[bytes, ...], count: int) -> list[Batch]:
        first, blank = self._chance.randint(200, 400), Signature(bytes(64))
        return [self._sealed(Batch(self._node.id, first + number, transactions, blank)) for number in range(count)]


def _without_last_roots(header: Header, count: int) -> Header:
    """Return the header of a primary that has executed `count` blocks fewer."""
    executed = Height(max(0, header.executed_height - count))
    states = tuple(listed for listed in header.state_roots if listed.height <= executed)
    return replace(header, executed_height=executed, effects_roots=header.effects_roots[:-count], state_roots=states)
