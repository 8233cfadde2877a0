"""F-71: every member counts the same from its own blocks, and signs it."""

from datetime import UTC, datetime
from pathlib import Path

import lmdb
import pytest

from p2pledger.chain import batch as batches
from p2pledger.execution.governance import CastVote
from p2pledger.health.key_release.release_receipts import Released, ReleaseReceipt
from p2pledger.health.protocol_versions import two
from p2pledger.node.monitoring.usage import Usage, check_statement, counted, month_of, statement
from p2pledger.node.storage.block_reader import reading_blocks
from p2pledger.node.storage.block_tables import height_key
from p2pledger.node.storage.ledger import BLOCKS, LmdbLedgerStore
from p2pledger.primitives.errors import InvalidInput, ProofError
from tests.support.ledger.ledger import Ledger as World
from tests.support.ledger.ledger import founding_of, id16, key
from tests.support.node.chains import CHAIN, GENESIS, NODE, append, body, header

NODES = {bytes(key(name).public): name for name in ("Berg", "Tal")}


def at(month: int, day: int) -> int:
    return round(datetime(2026, month, day, tzinfo=UTC).timestamp() * 1000)


def write(path: Path) -> None:
    """Blocks from October to December: one by Berg and one by Tal in November, which also reports two releases."""
    store, world, parent = LmdbLedgerStore(path, CHAIN, NODE, GENESIS), World(two.RULES, founding_of(["Berg"])), GENESIS
    report = ReleaseReceipt((Released(id16("a"), 1), Released(id16("b"), 7)))
    steps = [
        (at(10, 31), "Berg", CastVote(1, True)),
        (at(11, 1), "Berg", CastVote(2, True)),
        (at(11, 30), "Tal", report),
        (at(12, 1), "Tal", CastVote(3, True)),
    ]
    for height, (time_ms, origin, operation) in enumerate(steps, start=1):
        data = batches.seal(CHAIN, key(origin), height, [world.signed(key(origin), operation)])
        made = header(height, parent, [data], time_ms)
        store.apply([body(data), append(made)])
        parent = made.hash
    store.close()


def test_a_month_is_counted_by_who_brought_it_in(tmp_path: Path) -> None:
    """By block time, first and last instant included."""
    write(tmp_path)
    with reading_blocks(tmp_path) as reader:
        found = counted(reader, "2026-11", NODES)
        assert {name: (one.transactions, one.released) for name, one in found.items()} == {
            "Berg": (1, 0),
            "Tal": (1, 2),
        }
        assert all(one.bytes > 100 for one in found.values())
        with pytest.raises(InvalidInput, match="joined after"):
            counted(reader, "2026-11", {bytes(key("Berg").public): "Berg"})
        assert counted(reader, "2027-01", NODES) == {"Berg": Usage(), "Tal": Usage()}


def test_a_home_knows_whether_it_has_a_whole_month(tmp_path: Path) -> None:
    """Else it would sign too low a count."""
    write(tmp_path)
    with reading_blocks(tmp_path) as reader:
        assert reader.reaches_back(at(1, 1), 0)
    with lmdb.open(str(tmp_path), max_dbs=32) as store, store.begin(store.open_db(BLOCKS.encode()), write=True) as txn:
        assert txn.delete(height_key(1)) and txn.delete(height_key(2))
    with reading_blocks(tmp_path) as reader:
        assert [reader.reaches_back(at(month, 1), 0) for month in (10, 11, 12)] == [False, False, True]


def test_a_statement_says_who_has_signed_what() -> None:
    """Others compare it with their own count; nothing in it can be changed."""
    usage = {"Berg": Usage(5, 900, 1), "Tal": Usage()}
    accounts = {name: key(name).public for name in usage}
    text = statement(CHAIN, "2026-11", usage, "Berg", key("Berg"))
    assert check_statement(text, CHAIN, "2026-11", usage, accounts) == "Berg"
    with pytest.raises(ProofError, match="different figures for Tal"):
        check_statement(text, CHAIN, "2026-11", {**usage, "Tal": Usage(1, 1, 1)}, accounts)
    for month, old, new in (
        ("2026-11", '"transactions": 5', '"transactions": 4'),
        ("2026-10", "2026-11", "2026-10"),
        ("2026-11", '"Berg",', '"Tal",'),
    ):
        with pytest.raises(ProofError, match="signature"):
            check_statement(text.replace(old, new), CHAIN, month, usage, accounts)
    with pytest.raises(InvalidInput, match="for 2026-11, not for 2026-12"):
        check_statement(text, CHAIN, "2026-12", usage, accounts)


def test_what_is_no_month() -> None:
    """December ends with the year."""
    assert month_of("2026-12") == (at(12, 1), round(datetime(2027, 1, 1, tzinfo=UTC).timestamp() * 1000))
    with pytest.raises(InvalidInput, match="2026-11"):
        month_of("November")
    with pytest.raises(InvalidInput, match="9999-12"):
        month_of("9999-12")
