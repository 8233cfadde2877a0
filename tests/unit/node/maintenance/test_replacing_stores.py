"""A command that replaces a store destroys nothing that it cannot replace, and a damaged store crashes no command."""

from contextlib import closing
from random import Random

import lmdb
import pytest

from p2pledger.consensus.journal import HaltRecord
from p2pledger.engine.ports import PutJournal
from p2pledger.engine.retention import Retention
from p2pledger.health import state_keys
from p2pledger.node.home.ledger import open_ledger
from p2pledger.node.maintenance.archives import verify_archive
from p2pledger.node.monitoring.offline_diagnosis import diagnose_offline
from p2pledger.node.node import opened
from p2pledger.node.storage.archives import archives_in
from p2pledger.node.storage.pages import damaged_tables, salvaged_rows
from p2pledger.primitives.errors import Divergence, UnusableStore
from tests.support.client.town import run, said
from tests.support.node.lone import lone_node
from tests.unit.node.client_port.test_server import copy_of
from tests.unit.node.test_line_store import LATER_MS, LINES, damage, lived, proven_lines

pytestmark = pytest.mark.slow
__all__ = ["lived"]
PAGE = 4096
MUCH_LATER_MS = 2 * LATER_MS


@pytest.fixture(scope="module")
def archived(lived, tmp_path_factory):
    """The same home later, when it has archived the blocks after the snapshot `old` in its folder."""
    home = copy_of(lived, tmp_path_factory.mktemp("archived"))
    run("node", "snapshot", "save", home.layout.root / "old", "--home", home.layout.root)
    with lone_node(home, LATER_MS) as node:
        node.engine.flushing.letting_go.retention = Retention(bytes_max=0)
        node.perform(node.engine.start())
        before, number = node.engine.executor.executed, 100
        while node.ledger.gone() <= before + 3:
            node.register(number := number + 1)
            node.wait_ms(10_000)
    return home


def node(*arguments, home, expect=0):
    done = run("node", *arguments, "--home", home.layout.root, expect=expect)
    return said(done) if expect else done.stderr


def files(home):
    return {path: path.read_bytes() for path in (*home.data.glob("*/data.mdb"), home.layout.sign_floor)}


async def test_a_snapshot_from_before_the_archived_blocks_gives_only_its_lines(archived, tmp_path):
    home = copy_of(archived, tmp_path)
    install, before = ("snapshot", "install", home.layout.root / "old"), files(home)
    assert "was archived or pruned. Nothing was changed" in node(*install, home=home, expect=78)
    assert files(home) == before
    damage(home)
    assert "keeps its own state, and has taken" in node(*install, home=home)
    assert await proven_lines(home, MUCH_LATER_MS) == LINES


def test_a_snapshot_that_would_leave_the_node_halted_is_refused(lived, tmp_path):
    home = copy_of(lived, tmp_path)
    node("snapshot", "save", tmp_path / "snapshot", home=home)
    with closing(open_ledger(home)) as ledger:
        ledger.apply([PutJournal(HaltRecord("the chain has forked"))])
    before = files(home)
    assert "has halted itself" in node("snapshot", "install", tmp_path / "snapshot", home=home, expect=78)
    assert files(home) == before


def test_receipts_that_a_snapshot_lacks_are_archived_first(lived, archived, tmp_path):
    home = copy_of(lived, tmp_path)
    with lone_node(home) as stopped:
        height = stopped.state.height()
    node("snapshot", "save", tmp_path / "new", home=archived)
    node("snapshot", "install", tmp_path / "new", home=home)
    found = [verify_archive(one.path) for one in archives_in(home.archives)]
    assert found[0].first == 1 and found[-1].last <= height and sum(one.transactions for one in found) == 2 + LINES


async def test_a_resync_of_archived_blocks_keeps_the_lines_before_a_gap(archived, tmp_path):
    home = copy_of(archived, tmp_path)
    with lone_node(home) as stopped:
        key, row = list(stopped.engine.executor.line_rows.scan(state_keys.LOG_LINE))[-1]
        stopped.state.write_lines({key: None})
    assert "warning: 1 log lines are missing" in node("resync", "--yes", home=home)
    with lone_node(home) as stopped:
        stopped.state.write_lines({key: row})
    assert await proven_lines(home, MUCH_LATER_MS) == LINES


def with_swapped_pages(original, tmp_path, tables):
    """Copy a home, and swap the first pages of two tables of its state store."""
    home = copy_of(original, tmp_path)
    with lone_node(home) as stopped:
        stopped.state.settle()
    node("compact", home=home)
    with lmdb.open(str(home.state), max_dbs=16) as environment, environment.begin() as txn:
        roots = [int.from_bytes(txn.get(table.encode())[-8:], "little") for table in tables]
    data = bytearray((home.state / "data.mdb").read_bytes())
    one, other = (slice(root * PAGE, (root + 1) * PAGE) for root in roots)
    data[one], data[other] = data[other], data[one]
    (home.state / "data.mdb").write_bytes(data)
    return home


async def test_swapped_pages_end_each_command_with_the_remedy_and_the_remedy_works(lived, tmp_path, monkeypatch):
    monkeypatch.setattr("os.nice", lambda _: 0)
    home = with_swapped_pages(lived, tmp_path, ("state", "tree"))
    commands = [
        ("snapshot", "save", tmp_path / "file"),
        ("backup", "--to", tmp_path / "copy"),
        ("compact",),
        ("sizes",),
        ("new-consensus-key", "--yes"),
    ]
    for command in (*commands, ("archive", "import", tmp_path / "archive")):
        assert "p2pledger node resync" in node(*command, home=home, expect=78)
    assert "p2pledger node resync" in said(run("keys", "check", "--home", home.layout.root, expect=78))
    assert "p2pledger node resync" in diagnose_offline(home, "")[0]
    assert "is damaged" in node("resync", "--yes", home=home)
    assert await proven_lines(home) == LINES


async def test_a_node_that_diverges_on_swapped_pages_names_the_remedy(lived, tmp_path):
    damaged = with_swapped_pages(lived, tmp_path / "damaged", ("state", "tree"))
    with pytest.raises(UnusableStore, match="p2pledger node resync"), opened(damaged):
        raise ExceptionGroup("", [Divergence("another state root")])
    with pytest.raises(Divergence), opened(copy_of(lived, tmp_path / "sound")):
        raise Divergence("another state root")


async def test_lines_on_swapped_pages_are_salvaged_for_a_snapshot_that_lacks_them(archived, tmp_path):
    lacking = copy_of(archived, tmp_path / "other")
    damage(lacking)
    node("snapshot", "save", tmp_path / "snapshot", home=lacking)
    home = with_swapped_pages(archived, tmp_path, ("lines", "state"))
    assert "p2pledger node snapshot install" in node("resync", "--yes", home=home, expect=78)
    assert "warning" not in node("snapshot", "install", tmp_path / "snapshot", home=home)
    assert await proven_lines(home, MUCH_LATER_MS) == LINES


def test_a_damaged_ledger_store_ends_a_command_with_the_remedy(lived, tmp_path):
    home = copy_of(lived, tmp_path)
    data = (home.ledger / "data.mdb").read_bytes()
    (home.ledger / "data.mdb").write_bytes(data[: 2 * PAGE].ljust(len(data), b"\0"))
    assert "--accept-resign-risk" in node("resync", "--yes", home=home, expect=78)


def test_any_wrong_page_is_found_and_swapped_leaves_are_salvaged(tmp_path):
    chance, store = Random(1), tmp_path / "store"
    rows = {chance.randbytes(8): chance.randbytes(3_000 if at % 50 == 0 else 100) for at in range(1_000)}
    with lmdb.open(str(tmp_path / "first"), max_dbs=1) as environment:
        with environment.begin(db=environment.open_db(b"rows"), write=True) as txn:
            txn.cursor().putmulti(sorted(rows.items()))
        store.mkdir()
        environment.copy(str(store), compact=True)
    sound = (store / "data.mdb").read_bytes()
    assert not damaged_tables(store)
    for _ in range(60):
        data = bytearray(sound)
        one, other = (slice(at * PAGE, (at + 1) * PAGE) for at in chance.sample(range(2, len(sound) // PAGE), 2))
        swapped = sound[other], sound[one]
        data[one], data[other] = chance.choice(
            [swapped, (bytes(PAGE), sound[other]), (chance.randbytes(PAGE), sound[other])]
        )
        (store / "data.mdb").write_bytes(data)
        found = set(salvaged_rows(store))
        assert damaged_tables(store)
        assert (data[one], data[other]) != swapped or len(found & rows.items()) >= len(rows) - 2
