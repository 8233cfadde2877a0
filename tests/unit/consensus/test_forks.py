"""Which conflicts with the committed chain prove a fork (P7, P13)."""

import pytest

from p2pledger.consensus.forks import ForkError, check_for_fork
from p2pledger.consensus.window import Conflict
from tests.support.ledger.consensus_stage import Stage


def test_a_rival_of_a_block_that_a_later_view_has_committed_is_a_fork_only_if_it_is_committed_too():
    stage = Stage("d")
    block, rival = stage.block(), stage.block(variant=1)
    conflict, committed = Conflict(block, rival.hash, ()), stage.certificate("commit", block, 2)
    check_for_fork(conflict, committed, None, since=2)
    check_for_fork(conflict, committed, stage.certificate("prepare", rival, 1), since=1)
    with pytest.raises(ForkError):
        check_for_fork(conflict, committed, stage.certificate("commit", rival, 1), since=1)
