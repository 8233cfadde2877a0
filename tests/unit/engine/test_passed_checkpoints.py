"""A checkpoint that comes while a flush is in progress is flushed later, because no other one may follow for hours."""

import pytest

from p2pledger.chain.batch import batch_id, parse_batch, seal
from p2pledger.chain.epoch_config import EpochConfigs, first_epoch_config
from p2pledger.chain.transaction import parse, sign
from p2pledger.consensus.journal import CommittedRecord
from p2pledger.engine.executor import Executor, genesis_flush
from p2pledger.engine.gossip import PooledBatch
from p2pledger.engine.ports import AppendBlock, PutBody
from p2pledger.engine.proposals import Selection, build
from p2pledger.health.protocol_versions import three
from p2pledger.node.storage.memory import MemoryLedgerStore, MemoryStateStore
from p2pledger.primitives.ids import Millis, Nonce
from p2pledger.state import tree
from tests.support.health.world import BERG, registration
from tests.support.ledger.ledger import GENESIS_MS, founding_of, key

FOUNDING = founding_of(["Berg", "Tal", "See", "Wald"], rules=3)
HEIGHT = b"\xff height"


class Counting(three.ThirdApplication):
    """Even empty blocks change the state, as they do when accesses expire."""

    def closing_writes(self, header, written, state):
        return {HEIGHT: b"%d" % header.height, HEIGHT + b"%d" % header.height: b"was here"}


RULES = {3: Counting(three.CONTRACTS)}


class Node:
    """An executor whose flushes last until the test ends them."""

    def __init__(self):
        self.ledger, self.store = MemoryLedgerStore(FOUNDING.chain, FOUNDING.header.hash), MemoryStateStore()
        self.store.flush(genesis_flush(RULES, FOUNDING))
        self.executor = Executor(EpochConfigs(FOUNDING), RULES, self.ledger, self.store)
        self.flushing, self.roots = None, {}

    def append(self, kinds):
        """Execute a block for each letter: `t` with a transaction, `e` empty."""
        for kind in kinds:
            batches = [self._batch()] if kind == "t" else []
            header = build(
                self.executor.last, Selection(batches), self.executor, first_epoch_config(FOUNDING), GENESIS_MS
            )
            self.executor.apply(header, [(one.batch, one.transactions) for one in batches])
            self.ledger.apply(
                [*(PutBody(one.id, one.data) for one in batches), AppendBlock(CommittedRecord(header, None))]
            )
            self.roots |= self.executor.state_roots
            self.flushing = self.flushing or self.executor.take_flush()

    def _batch(self):
        number = self.executor.executed + 1
        operation = registration(f"patient {number}", "patient", "Berg")
        data = sign(
            FOUNDING.chain, key(f"patient {number}"), Nonce(1), Millis(GENESIS_MS + 60_000), [operation], [BERG]
        )
        raw = seal(FOUNDING.chain, key("node of Berg"), number, [data])
        return PooledBatch(batch_id(raw), parse_batch(raw), [parse(data)], raw, 0)

    def finish_flushes(self):
        while self.flushing is not None:
            self.store.flush(self.flushing)
            self.executor.flushed(self.flushing.height)
            self.flushing = self.executor.take_flush()

    def assert_stores(self, height):
        with self.store.snapshot() as snapshot:
            assert (snapshot.height, snapshot.get(HEIGHT)) == (height, b"%d" % height)
            rows_root, _ = tree.update(lambda _: None, dict(snapshot.scan(b"")))
            assert tree.root(snapshot.tree) == rows_root == self.roots[height]
        assert self.executor.state.get(HEIGHT) == b"%d" % self.executor.executed
        assert all(self.executor.effects_leaves(one) for one in range(1, self.executor.executed + 1))


@pytest.mark.parametrize(("blocks", "stored"), [("tetee", 4), ("teteeeee", 4), ("teteeteee", 7), ("teteet", 2)])
def test_the_last_checkpoint_is_stored_exactly_even_after_more_empty_blocks(blocks, stored):
    node = Node()
    node.append(blocks)
    node.finish_flushes()
    node.assert_stores(stored)
    node.append("ete")
    node.finish_flushes()
    node.assert_stores(len(blocks) + 3)
