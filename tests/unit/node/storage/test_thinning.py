"""Thinned blocks keep every header and the certificates that proofs need, on LMDB and in memory alike."""

import lzma
from contextlib import closing
from itertools import accumulate, pairwise
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from p2pledger.chain.block import Header, StateRoot
from p2pledger.engine.ports import KeepCertificate, LetGo, TakeBack, Thin
from p2pledger.node.storage.block_reader import reading_blocks
from p2pledger.node.storage.environment import Environment
from p2pledger.node.storage.header_packs import kept_certificates, pack_headers, unpack_headers
from p2pledger.node.storage.ledger import LmdbLedgerStore
from p2pledger.primitives.errors import ConfigError, StoreError, UnusableStore
from p2pledger.primitives.ids import Height
from tests.support.node.chains import CHAIN, GENESIS, NODE, append, body, certificate, header
from tests.unit.node.storage.test_pruned_stores import Ledger, kind, ledger, reopened

__all__ = ["kind", "ledger"]

EPOCH_END = 100
KEPT = [1, 65, EPOCH_END, 150, 151, 200, 201, 202]


def chain() -> list[Header]:
    headers: list[Header] = []
    for height in range(1, 203):
        made = header(height, headers[-1].hash if headers else GENESIS, [b"%d" % height], 1_000 * height)
        root, ends = bytes([height]) * 32, bytes(32) if height == EPOCH_END else None
        made = replace(made, effects_roots=(root,), state_roots=(StateRoot(Height(height - 1), root),))
        headers.append(replace(made, executed_height=height - 1, next_validators_hash=ends))
    return headers


def thin(store: Ledger) -> None:
    store.apply([LetGo(Height(202)), *map(append, chain()), Thin(Height(150))])
    store.apply([Thin(Height(200))])


def certified_heights(store: Ledger) -> list[int]:
    """Check that all headers are there, and return the heights that have certificates."""
    records = [record for height in range(204) if (record := store.block(Height(height)))]
    assert [record.header for record in records] == chain()
    for place, record in enumerate(records):
        assert store.certified_from(record.header.height) == next(one for one in records[place:] if one.certificate)
    return [record.header.height for record in records if record.certificate == certificate(record.header)]


def test_headers_and_the_end_of_an_epoch_survive(ledger: Ledger, tmp_path: Path) -> None:
    thin(ledger)
    store = reopened(ledger, tmp_path)
    assert (store.thinned(), certified_heights(store)) == (200, KEPT)


def test_a_thinned_block_takes_back_its_certificate_and_batches(ledger: Ledger, tmp_path: Path) -> None:
    thin(ledger)
    ledger.apply([KeepCertificate(certificate(chain()[6]))])
    ledger.apply([*(body(b"%d" % height) for height in range(190, 203)), TakeBack(Height(190))])
    store = reopened(ledger, tmp_path)
    assert (store.gone(), certified_heights(store)) == (189, sorted([7, *KEPT]))


@pytest.mark.parametrize(("gone", "upto"), [(202, 10), (202, 202), (20, 21)], ids=["twice", "the tip", "not archived"])
def test_only_archived_blocks_below_the_tip_are_thinned(ledger: Ledger, gone: int, upto: int) -> None:
    ledger.apply([*(body(b"%d" % height) for height in range(1, 203)), *map(append, chain())])
    ledger.apply([LetGo(Height(gone)), Thin(Height(10))])
    with pytest.raises(StoreError, match="cannot thin"):
        ledger.apply([Thin(Height(upto))])


@pytest.mark.slow
@given(st.lists(st.integers(1, 80), max_size=20))
def test_thinning_opens_no_gap_of_more_than_64_heights(gaps: list[int]) -> None:
    before = list(accumulate(gaps))
    after = [one.header.height for one in kept_certificates([append(header(at, GENESIS)).record for at in before])]
    assert (after[:1], after[-1:]) == (before[:1], before[-1:])
    assert all(0 < high - low <= 64 or (low, high) in pairwise(before) for low, high in pairwise(after))


def test_a_damaged_misplaced_or_unlinked_pack_is_refused() -> None:
    packed = pack_headers(chain())
    for data, last in ((packed[:-1], 202), (packed[:99] + bytes([packed[99] ^ 1]) + packed[100:], 202), (packed, 201)):
        with pytest.raises(UnusableStore, match="damaged"):
            unpack_headers(data, last)
    with pytest.raises(UnusableStore, match="do not link"):
        pack_headers(chain()[::2])


def test_release_0_2_0_refuses_a_thinned_store_whatever_is_written_later(tmp_path: Path) -> None:
    with closing(LmdbLedgerStore(tmp_path, CHAIN, NODE, GENESIS)) as store:
        thin(store)
        store.apply([LetGo(Height(300))])
        store.promise()
        assert store.has_promised
    with pytest.raises(ConfigError, match="has format 7"):
        Environment(tmp_path, {"format": (b"5", b"6")}, [], {}, 1 << 30)


def test_a_recorded_store_opens_and_another_process_finds_headers_by_time(tmp_path: Path) -> None:
    recorded = Path(__file__).parent / "ledger-7.xz"
    (tmp_path / "data.mdb").write_bytes(lzma.decompress(recorded.read_bytes()))
    with closing(LmdbLedgerStore(tmp_path, CHAIN, NODE, GENESIS)) as store:
        assert certified_heights(store) == KEPT
    with reading_blocks(tmp_path) as reader:
        assert reader.reaches_back(0, 0)
        assert list(reader.headers(140_000, 202_000)) == chain()[139:201]
