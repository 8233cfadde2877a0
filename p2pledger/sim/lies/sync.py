"""Build lies for a node that is catching up: rival chains, and states and receipts that never were."""

from collections.abc import Iterator
from itertools import chain, islice
from random import Random
from typing import TYPE_CHECKING

from msgspec.structs import replace

from p2pledger.chain.batch import parse_batch, seal
from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.chain.pruned import PrunedBatch, prunable
from p2pledger.consensus.messages import Certificate
from p2pledger.engine import messages as wire
from p2pledger.engine.lines.copies import copy_chunks
from p2pledger.engine.lines.store import LineStore, chunk_start
from p2pledger.engine.statesync.pruned_blocks import check_past
from p2pledger.primitives.errors import InvalidInput, ProofError
from p2pledger.primitives.ids import Epoch, Height
from p2pledger.sim.lies.consensus import ConsensusLies, is_well_formed
from p2pledger.state.buckets import PAIR_BYTES
from p2pledger.state.tree import group_hashes, part_hashes, part_records
from p2pledger.state.view import NOTHING

if TYPE_CHECKING:
    from p2pledger.sim.node import SimNode

_REHEARSALS = 50


class SyncLies:
    """One liar's generator for the replies of block sync and state sync."""

    def __init__(self, node: "SimNode", lies: ConsensusLies, chance: Random) -> None:
        self._node, self._lies, self._chance = node, lies, chance
        self._told: set[str] = set()

    def blocks(self, true: wire.RangeReply) -> wire.RangeReply:
        """Return blocks with a rival among them, or a rival chain, or the true ones with the wrong proof."""
        chance, forgeries = self._chance, self._lies.forgeries
        headers = [*(block.header for block in true.blocks), *true.tail]
        at, certificate = chance.choice([0, len(headers) - 1, chance.randrange(len(headers))]), true.certificate
        way = chance.choice(["proof", "proof", "block", "chain", "fork", "distant"])
        if way == "distant" and len(headers) > 1:
            return wire.RangeReply((replace(true.blocks[0], header=forgeries.rival(headers[0])),), (), certificate)
        if way == "fork":
            at, headers[0] = 0, replace(headers[0], parent=headers[0].hash)
        if way != "proof":
            headers[at] = forgeries.rival(headers[at])
        if way != "block" and chance.random() < 0.7:
            for later in range(at + 1, len(headers)):
                headers[later] = replace(headers[later], parent=headers[later - 1].hash)
        if way == "proof" or chance.random() < 0.4:
            certificate = self._in_place_of(replace(certificate, block_hash=headers[-1].hash))
        count = min(len(true.blocks), chance.choice([at + 1, len(headers)]))
        blocks = tuple(replace(block, header=new) for block, new in zip(true.blocks, headers[:count], strict=False))
        return wire.RangeReply(blocks, tuple(headers[count:]) if chance.random() < 0.7 else (), certificate)

    def _in_place_of(self, true: Certificate) -> Certificate:
        """Return a forged certificate for the same block, its real PREPARE certificate, or that of any block."""
        forgeries = self._lies.forgeries
        prepared = [one for one in forgeries.genuine if one.kind == "prepare" and one.block_hash == true.block_hash]
        return self._chance.choice(
            [forgeries.forge(true), *prepared[:1], self._chance.choice(forgeries.genuine or [true])]
        )

    def packed(self, true: wire.ChunksReply) -> wire.ChunksReply:
        """Return the same log lines in packs, which an honest node has only for lines that are older than a run."""
        assert self._node.engine is not None and self._node.engine.executor.logs is not None
        store = LineStore(self._node.engine.executor.logs, NOTHING)
        whole = [one for one in true.copies.chunks if one.lines and one.lines[0][0] == chunk_start(one.last)]
        for chunk in whole:
            store.put_chunk(chunk.log, chunk_start(chunk.last), [line for _, line in chunk.lines])
        spans = [(one.log, chunk_start(one.last), one.last) for one in true.copies.chunks]
        return replace(true, copies=copy_chunks(store, NOTHING.get, spans)[0])

    def transfer(self, true: wire.TransferPart, receiver: "SimNode") -> tuple[wire.TransferPart, str]:
        """Return a lie in place of a message of state sync."""
        draw = self._chance.random()
        is_forged = draw < 0.4
        match true:
            case wire.PastReply():
                return self._rehearsed(true)
            case wire.StateShown() if is_forged and receiver.engine is not None:
                stale = part_hashes(next(receiver.engine.executor.checkpoints()).tree)
                return replace(true, parts=stale), "it passes the receiver's old state off as the new one"
            case wire.GroupsReply() if draw < 0.7:
                pairs = tuple(data[:-32] + bytes(32) if data else data for data in true.pairs)
                if not is_forged:
                    return replace(true, pairs=pairs), "other values, with the true hashes"
                data = b"".join(pairs)
                items = [data[at : at + PAIR_BYTES] for at in range(0, len(data), PAIR_BYTES)]
                matching = group_hashes(part_records(items, true.request.part), true.shape)
                return replace(true, pairs=pairs, hashes=matching), "other values, with matching hashes"
        lies = [self._lies.altered(true) for _ in range(3)]
        return min(lies, key=lambda lie: "request" in lie[1])  # A reply to another request is merely ignored.

    def _rehearsed(self, true: wire.PastReply) -> tuple[wire.PastReply, str]:
        """Try lies on the receiver's own code, as an attacker would, and return a new one that passes, or else any.

        This reply has about a hundred fields, and the receiver listens to only one lie.
        """
        assert self._node.engine is not None
        known, before = self._node.engine.charters, self._node.ledger.block(Height(true.request.start - 1))
        parent = known.founding.header if before is None else before.header
        epochs = [known.of(Epoch(epoch)) for epoch in range(1, true.blocks[0].header.epoch + 1)]
        drawn = (self._past(true) for _ in range(_REHEARSALS))
        for lie, words in chain(islice(_swapped_operations(true), 1), drawn):
            kind = words.translate(dict.fromkeys(b"0123456789")).partition(",")[0]
            if "request" in kind or kind in self._told or not is_well_formed(lie):
                continue
            try:
                check_past(lie, parent, EpochConfigs(known.founding, epochs))
            except InvalidInput, ProofError:
                continue
            self._told.add(kind)
            break
        return lie, words

    def _past(self, true: wire.PastReply) -> tuple[wire.PastReply, str]:
        """Cut a reply short, which is allowed and saves time, and lie about its last block or its proofs."""
        chance = self._chance
        count = chance.randint(1, len(true.blocks))
        *blocks, last = true.blocks[:count]
        reply = replace(true, blocks=(*blocks, last), tail=(*(one.header for one in true.blocks[count:]), *true.tail))
        match chance.randrange(13):
            case 0:
                return replace(reply, certificate=self._in_place_of(true.certificate)), "a forged proof"
            case 1 if true.passages:
                first = replace(true.passages[0], certificate=self._in_place_of(true.passages[0].certificate))
                return replace(reply, passages=(first, *true.passages[1:])), "a forged end of an epoch"
            case 2 | 3 | 4:
                return self._lies.altered(reply)
            case 5 | 6 if last.batches:
                batch = last.batches[0]
                left, words = self._lies.altered(batch if isinstance(batch, PrunedBatch) else prunable(batch))
                last = replace(last, batches=(left, *last.batches[1:]))
            case 7:
                words = chance.choice(["results", "receipts", "leaves"])
                receipts, leaves = last.receipts[1:] * (words == "leaves"), last.leaves[::-1] * (words == "receipts")
                last = replace(last, is_whole=False, receipts=receipts, leaves=leaves, unindexed=())
                last = replace(last, batches=chance.choice([(), last.batches]))
                return replace(true, blocks=(*blocks, last, *true.blocks[count:])), f"it has dropped a block's {words}"
            case 8 if last.batches:
                last, words = replace(last, batches=tuple(map(self._as_own, last.batches))), "it signs others' batches"
            case _:
                last, words = self._lies.altered(last)
        return replace(reply, blocks=(*blocks, last)), words

    def _as_own(self, batch: bytes | PrunedBatch) -> bytes | PrunedBatch:
        if isinstance(batch, PrunedBatch):
            return batch
        return seal(self._lies.liar.chain, self._node.key, 0, parse_batch(batch).transactions)


def _swapped_operations(true: wire.PastReply) -> Iterator[tuple[wire.PastReply, str]]:
    """Yield replies in which a transaction is pruned, and its operations have replaced those of the next one.

    That needs a batch of several transactions, which is too rare for a random alteration to hit.
    """
    for at, block in enumerate(true.blocks):
        for place, batch in enumerate(block.batches):
            if isinstance(batch, bytes) and len((whole := prunable(batch)).transactions) > 1:
                first, second, *others = whole.transactions
                swapped = replace(whole, transactions=(first, replace(second, operations=first.operations), *others))
                batches = (*block.batches[:place], swapped.without({0}), *block.batches[place + 1 :])
                blocks = (*true.blocks[:at], replace(block, batches=batches), *true.blocks[at + 1 :])
                yield replace(true, blocks=blocks), "it swaps operations in a pruned batch"
