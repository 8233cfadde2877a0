"""P21: a question for blocks in a long stretch without certificates costs no more than any other."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from p2pledger.consensus.journal import CommittedRecord
from p2pledger.engine.ports import KeepCertificate
from p2pledger.engine.uncertified_ranges import UncertifiedRanges
from p2pledger.node.storage.memory import MemoryLedgerStore
from p2pledger.primitives.ids import Height
from tests.unit.engine.neighbours import TIP, chain, ledger_with

pytestmark = pytest.mark.slow


class CountingStore:
    """A ledger that counts how many blocks are read."""

    def __init__(self, store: MemoryLedgerStore) -> None:
        self.store = store
        self.tip = store.tip
        self.reads = 0

    def block(self, height: Height) -> CommittedRecord | None:
        self.reads += 1
        return self.store.block(height)


def test_no_stretch_is_read_twice() -> None:
    """Whoever catches up asks from many heights, and a new member begins below them all."""
    ledger = CountingStore(ledger_with(lambda height: height == TIP))
    bare = UncertifiedRanges(ledger)  # type: ignore[arg-type]
    starts = [*range(TIP // 2, TIP + 1), *range(TIP // 2, 0, -1)]
    for start in starts:
        found = bare.certified_from(Height(start))
        assert found is not None and found.header.height == TIP
    assert ledger.reads <= TIP + len(starts)


@given(
    st.sets(st.integers(1, TIP), max_size=4),
    st.lists(st.tuples(st.integers(1, TIP + 1), st.booleans(), st.booleans()), max_size=20),
)
def test_it_answers_as_the_ledger_does(certified: set[int], steps: list[tuple[int, bool, bool]]) -> None:
    """Also for certificates that come later, and while one is on its way to the disk."""
    ledger = ledger_with(lambda height: height in certified)
    bare = UncertifiedRanges(ledger)
    for height, is_filled, is_asked_meanwhile in steps:
        record = chain().nodes[0].ledger.block(Height(height)) if is_filled else None
        if record is not None and record.certificate is not None:
            bare.fill(Height(height))
            if is_asked_meanwhile:
                assert bare.certified_from(Height(max(1, height - 3))) == ledger.certified_from(
                    Height(max(1, height - 3))
                )
            ledger.apply([KeepCertificate(record.certificate)])
        assert bare.certified_from(Height(height)) == ledger.certified_from(Height(height))
        assert bare.certified_from(Height(1)) == ledger.certified_from(Height(1))
