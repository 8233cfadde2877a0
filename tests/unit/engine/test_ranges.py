"""P21: a range of blocks lies within one epoch, for it is its validators who prove it; passages lead from one on."""

import pytest

from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.consensus.epoch_change import follow
from p2pledger.consensus.journal import CommittedRecord
from p2pledger.consensus.messages import Certificate
from p2pledger.engine.catchup import passages, range_reply
from p2pledger.engine.messages import RangeReply
from p2pledger.engine.ports import AppendBlock, KeepCharter
from p2pledger.engine.sync import check_range
from p2pledger.node.storage.memory import MemoryLedgerStore
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Epoch, Height
from tests.support.ledger.epochs import FIRST, FOUNDING, NEWCOMERS, certificate, last_block, passage

PASSAGE = passage(FIRST, NEWCOMERS)
CHARTERS = EpochConfigs(FOUNDING)
follow([PASSAGE], CHARTERS)
NEXT = last_block(CHARTERS.of(Epoch(1)), None)


def ledger(ending: Certificate | None) -> MemoryLedgerStore:
    """Two epochs of one block each; the first block with this certificate."""
    store = MemoryLedgerStore(FOUNDING.chain, FOUNDING.header.hash)
    records = [CommittedRecord(PASSAGE.last, ending), CommittedRecord(NEXT, certificate(NEXT, NEWCOMERS))]
    store.apply([AppendBlock(records[0]), KeepCharter(PASSAGE.charter), AppendBlock(records[1])])
    return store


def test_whoever_is_behind_gets_one_epoch_after_the_other() -> None:
    """P21: each range is proven by the validators of its own epoch."""
    tip = FOUNDING.header
    for height in (1, 2):
        reply = range_reply(ledger(PASSAGE.certificate), Height(height))
        assert reply is not None
        (block,) = check_range(reply, tip, CHARTERS)
        tip = block.header
    assert tip == NEXT


def test_a_range_across_a_boundary_is_refused() -> None:
    """P21: the next members prove nothing of what was before them, in blocks as in the headers behind them."""
    whole = [range_reply(ledger(PASSAGE.certificate), Height(height)) for height in (1, 2)]
    first, second = [reply for reply in whole if reply is not None]
    for blocks, tail in ((first.blocks + second.blocks, ()), (first.blocks, (NEXT,))):
        with pytest.raises(InvalidInput, match="beyond the end of epoch 0"):
            check_range(RangeReply(blocks, tail, second.certificate), FOUNDING.header, CHARTERS)


def test_an_epoch_whose_end_is_not_proven_here_is_left_to_others() -> None:
    """P21: the next certificate in this ledger is of another epoch."""
    assert range_reply(ledger(None), Height(1)) is None


def test_a_ledger_shows_how_its_members_changed() -> None:
    """P18: to whoever knows the genesis; the end of an epoch without its certificate proves nothing."""
    assert [*passages(ledger(PASSAGE.certificate))] == [PASSAGE]
    assert [*passages(ledger(None))] == []
