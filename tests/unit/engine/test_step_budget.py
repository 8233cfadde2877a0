"""The primary, the validators and the batch pool all keep to the block's budget of steps."""

import pytest

from p2pledger.chain.batch import batch_id, parse_batch, seal
from p2pledger.chain.epoch_config import EpochConfigs, first_epoch_config
from p2pledger.chain.transaction import parse, sign
from p2pledger.engine.executor import Executor, genesis_flush
from p2pledger.engine.gossip import BatchPool, PooledBatch
from p2pledger.engine.proposals import Selection, Verdict, build, select
from p2pledger.execution.governance import CastVote
from p2pledger.execution.steps import steps_of
from p2pledger.health.deployed.calls import ContractCall
from p2pledger.health.protocol_versions import three, two
from p2pledger.node.storage.memory import MemoryLedgerStore, MemoryStateStore
from tests.unit.engine.test_proposals import CONSORTIUM, FOUNDING, GENESIS, NOW, verdict, windows

CALL = ContractCall("a", bytes(32), "f", 10_000, b"\x90")


def transaction(*operations):
    return parse(sign(FOUNDING.chain, CONSORTIUM.accounts[0], 1, NOW + 60_000, operations))


def batch(sequence, calls, origin=0):
    transactions = [transaction(CALL)] * calls
    data = seal(FOUNDING.chain, CONSORTIUM.nodes[origin], sequence, [one.data for one in transactions])
    return PooledBatch(batch_id(data), parse_batch(data), transactions, data, 0, steps=calls * CALL.steps)


def test_only_what_can_run_is_weighed_and_ordinary_transactions_are_not_decoded():
    ordinary, malformed = transaction(CastVote(1, True)), transaction(ContractCall("a", bytes(32), "f", -5, b""))
    transactions = [ordinary, malformed, transaction(CALL, CALL), transaction(CALL)]
    assert (steps_of(three.RULES, transactions), steps_of(two.RULES, transactions)) == (10_000, 0)
    assert ordinary.operations is None


@pytest.mark.parametrize(("calls", "fitting"), [((50, 50, 1), 2), ((60, 41, 1), 1), ((101, 1), 1), ((1, 101), 1)])
def test_a_primary_fills_a_block_in_order_and_validators_refuse_one_batch_more(calls, fitting):
    rules, state, pool = {1: three.RULES}, MemoryStateStore(), BatchPool()
    state.flush(genesis_flush(rules, FOUNDING))
    executor = Executor(EpochConfigs(FOUNDING), rules, MemoryLedgerStore(FOUNDING.chain, GENESIS.hash), state)
    batches = [batch(sequence, count) for sequence, count in enumerate(calls, 1)]
    assert all(map(pool.add, batches))
    assert select(pool, windows(), application=three.RULES).batches == batches[:fitting]
    for count, expected in ((fitting, Verdict.GOOD), (fitting + 1, Verdict.BAD)):
        header = build(GENESIS, Selection(batches[:count]), executor, first_epoch_config(FOUNDING), NOW)
        assert verdict(header, executor, *batches[:count]) is expected


def test_one_origin_cannot_queue_more_than_three_blocks_of_steps():
    pool, batches = BatchPool(), [batch(sequence, 100) for sequence in range(1, 5)]
    assert list(map(pool.add, batches)) == [True, True, True, False] and pool.add(batch(1, 100, origin=1))
    pool.remove(batches[0].id)
    assert pool.add(batches[3])
