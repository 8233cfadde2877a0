"""What a copy tells the signer of its votes (P25)."""

from p2pledger.consensus.journal import VoteRecord
from p2pledger.node.signer.journal_updates import JournalUpdates
from p2pledger.node.storage.memory import MemoryLedgerStore
from p2pledger.primitives.ids import Bytes16
from tests.support.node.chains import CHAIN, GENESIS, certificate, commit, fill, prepare, standing, view_change, vote

LIFE = Bytes16(b"1" * 16)


def test_only_what_is_new_is_told_again() -> None:
    """All of the journal at first, then what has changed; a vote also where its height was settled meanwhile."""
    store = MemoryLedgerStore(CHAIN, GENESIS)
    (one,) = fill(store, 1)
    store.apply([vote(prepare(2, b"x" * 32)), standing(1, is_active=False), vote(view_change(1))])
    news = JournalUpdates(LIFE, store)
    first = news.about(1, [prepare(2, b"x" * 32), view_change(1)])
    assert {*first.records} == {*store.journal()}
    assert (first.settled, first.certificate) == (1, certificate(one))
    late = news.about(2, [commit(1, one.hash)])
    assert late.records == (VoteRecord(commit(1, one.hash)),)
    assert (late.settled, late.certificate) == (0, None), "so that the vote is not below what is settled"
