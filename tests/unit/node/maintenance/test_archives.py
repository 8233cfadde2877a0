"""What a node lets go is in archives: proven to anybody, readable, and ready to come back."""

import gzip
import io
import json
import shutil
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from p2pledger.engine.archive import ArchivePart
from p2pledger.engine.messages import PastReply
from p2pledger.engine.retention import Retention
from p2pledger.health.protocol_versions import KNOWN
from p2pledger.home.home import Home
from p2pledger.network.ledger_api import AwaitReceipt
from p2pledger.node.client_port.archived_blocks import ArchivedBlocks
from p2pledger.node.client_port.receipts import Receipts
from p2pledger.node.maintenance import snapshot
from p2pledger.node.maintenance.part_files import read_parts, write_part
from p2pledger.node.maintenance.resync import stopped
from p2pledger.node.storage.archives import archives_in
from p2pledger.primitives.codec import Shape
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import Height, Nonce
from tests.support.client.town import run
from tests.support.node.lone import Lone, home_of_one, lone_node
from tests.support.node.pruned import PEOPLE, home_that_lived

pytestmark = pytest.mark.slow

NOTHING = Retention(bytes_max=0)
_PART: Shape[ArchivePart] = Shape(ArchivePart)


def lives(home: Home, now_ms: int, retention: Retention = NOTHING, person: int = PEOPLE + 1) -> tuple[int, ...]:
    """The node runs for a while; how many receipts each height has then."""
    with lone_node(home, now_ms) as node:
        node.engine.flushing.letting_go.retention = retention
        node.perform(node.engine.start())
        node.register(person)
        return counts(node)


def test_a_day_of_old_blocks_makes_a_few_archives(tmp_path: Path) -> None:
    home, hour_ms = home_of_one(tmp_path / "homes"), 3_600_000
    with lone_node(home) as node:
        node.engine.flushing.letting_go.retention = Retention(age_ms=48 * hour_ms, grace_ms=6 * hour_ms)
        node.perform(node.engine.start())
        for hour in range(73):
            node.register(hour + 1)
            node.wait_ms(hour_ms)
        oldest = node.ledger.block(Height(node.ledger.gone() + 1)).header
        assert 47 * hour_ms < node.engine.executor.last.time_ms - oldest.time_ms <= 54 * hour_ms
    assert 3 <= len(archives_in(home.archives)) <= 4


def counts(node: Lone) -> tuple[int, ...]:
    executor = node.engine.executor
    return tuple(len(executor.receipts_at(Height(height))) for height in range(1, executor.executed + 1))


@pytest.fixture(scope="module")
def before(tmp_path_factory: pytest.TempPathFactory) -> Home:
    return home_that_lived(tmp_path_factory.mktemp("archives") / "consortium")


@pytest.fixture(scope="module")
def after(before: Home, tmp_path_factory: pytest.TempPathFactory) -> Home:
    """The same node after it has let go what it could."""
    folder = tmp_path_factory.mktemp("archives") / "home"
    shutil.copytree(before.layout.root, folder)
    home = Home.load(folder, {})
    lives(home, 10_000_000)
    return home


@pytest.fixture
def home(after: Home, tmp_path: Path) -> Home:
    shutil.copytree(after.layout.root, tmp_path / "home")
    return Home.load(tmp_path / "home", {})


@pytest.fixture
def node(home: Home) -> Iterator[Lone]:
    with lone_node(home, 20_000_000) as node:
        node.perform(node.engine.start())
        yield node


def file_of(home: Home) -> Path:
    """The longest: a step that is repeated may come further."""
    assert home.archives is not None
    *_, longest = archives_in(home.archives)
    assert longest.first == 1
    return longest.path


def test_anybody_can_prove_and_read_an_archive(home: Home, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Without a home, a genesis or a node; the newest blocks are in none."""
    monkeypatch.setenv("P2PLEDGER_HOME", str(tmp_path / "nowhere"))
    file = file_of(home)
    (found,) = json.loads(run("--output", "json", "archive", "verify", file).stdout)
    assert (found["chain"], found["first"]) == (home.founding.chain.hex(), 1)
    assert found["transactions"] > 0
    (receipt,) = json.loads(run("--output", "json", "archive", "show", file, 1).stdout)
    assert (receipt["code"], receipt["height"]) == ("OK", 1)
    assert receipt["events"][0]["event"] != "pruned"
    run("archive", "show", file, found["last"] + 1, expect=2)


def test_a_changed_archive_proves_nothing(home: Home, tmp_path: Path) -> None:
    """Neither with other bytes, nor with a receipt less in a file that is whole; status 5."""
    data, forged = file_of(home).read_bytes(), tmp_path / "forged.archive"
    for wrong in (data[:-9], data[:100] + b"\0" + data[101:], b"junk"):
        forged.write_bytes(wrong)
        run("archive", "verify", forged, expect=5)
    with gzip.open(file_of(home), "rb") as source:
        parts = [part for _, part in read_parts(source, _PART)]  # type: ignore[arg-type]
    assert isinstance(parts[1], PastReply)
    first = parts[1].blocks[0]
    parts[1] = replace(parts[1], blocks=(replace(first, receipts=first.receipts[1:]), *parts[1].blocks[1:]))
    with gzip.open(forged, "wb") as target:
        for part in parts:
            write_part(target, part)  # type: ignore[arg-type]
    run("archive", "verify", forged, expect=5)


def test_who_asks_for_what_is_gone_is_told_so(node: Lone) -> None:
    """For a block and for a receipt; what is here, or was never made, is no matter of that."""
    gone, old = node.engine.executor.gone, ArchivedBlocks(node.engine, node.ledger)
    assert gone > 0
    for ask in (lambda: old.demand(Height(1)), lambda: old.demand_receipt(3, Nonce(1))):
        with pytest.raises(Rejected, match="archive") as refused:
            ask()
        assert refused.value.code == Code.E_NOT_FOUND
    old.demand(Height(gone + 1))
    old.demand_receipt(3, Nonce(500))


def test_a_receipt_that_is_not_durable_yet_is_awaited_and_not_called_archived(node: Lone, monkeypatch) -> None:
    sent = node.registration(PEOPLE + 5)
    node.submit(sent)
    receipts, replies = Receipts(node.engine, node.ledger, lambda: node.now), []
    monkeypatch.setattr(receipts, "is_durable", lambda _: False)
    assert receipts.answer(Mock(), AwaitReceipt(1, sent.body.sender, sent.body.nonce, False, 1_000), replies.append)
    assert (len(receipts.waiting), replies) == (1, [])


def test_archived_blocks_come_back(before: Home, home: Home) -> None:
    """With their receipts; a node that keeps everything goes on with them."""
    file = file_of(home)
    run("archive", "import", file, "--home", home.layout.root)
    with lone_node(before) as never_let_go:
        whole = counts(never_let_go)
    assert lives(home, 30_000_000, Retention(), PEOPLE + 2)[: len(whole)] == whole
    (row, *_) = json.loads(run("--output", "json", "archive", "list", "--home", home.layout.root).stdout)
    assert row["file"] == str(file)


def test_a_thinned_node_saves_snapshots_and_takes_its_archives_back(
    home: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    """On a chain that release 0.2.0 can run, thinning waits until the operator asks for it."""
    with lone_node(home) as node:
        gone = node.ledger.gone()
    monkeypatch.setattr("p2pledger.engine.retention.PACK_HEIGHTS", gone)
    for number, (policy, thinned) in enumerate([(NOTHING, 0), (replace(NOTHING, thin="always"), gone)], start=2):
        lives(home, number * 10_000_000, policy, PEOPLE + number)
        with lone_node(home) as node:
            assert node.ledger.thinned() == thinned
    file = io.BytesIO()
    assert snapshot.save(home, file) == snapshot.check(home.founding, io.BytesIO(file.getvalue())).saved
    run("archive", "import", *(one.path for one in archives_in(home.archives)), "--home", home.layout.root)
    assert lives(home, 40_000_000, Retention(), PEOPLE + 4)[0] == 1


def test_a_crash_after_the_archive_leaves_everything_in_the_stores(before: Home, tmp_path: Path) -> None:
    """The next life makes that archive again, and then lets the blocks go."""
    shutil.copytree(before.layout.root, tmp_path / "home")
    home = Home.load(tmp_path / "home", {})
    with lone_node(home, 10_000_000) as node:
        node.engine.flushing.letting_go.retention = NOTHING
        node.dies_after_archive = True
        node.perform(node.engine.start())
        node.register(PEOPLE + 1)
        assert (node.ledger.gone(), node.state.snapshot().gone()) == (0, 0)
        assert min(counts(node)[:1]) == 1
    assert file_of(home).exists()
    assert lives(home, 20_000_000, person=PEOPLE + 2)[0] == 0
    run("archive", "verify", file_of(home))


def test_a_snapshot_has_headers_of_what_was_let_go(home: Home, tmp_path: Path) -> None:
    """A new node goes on from it, and so does the old one from its own when its state is executed again."""
    file = tmp_path / "chain.snapshot"
    run("snapshot", "save", file, "--home", home.layout.root)
    shutil.copytree(home.layout.root, tmp_path / "new")
    new = Home.load(tmp_path / "new", {})
    shutil.rmtree(new.data)
    new.layout.sign_floor.unlink(missing_ok=True)
    run("snapshot", "install", file, "--home", new.layout.root)
    with stopped(home, KNOWN) as node:
        node.rebuild(lambda *_: None)
    assert lives(new, 30_000_000, person=PEOPLE + 2) == lives(home, 30_000_000, person=PEOPLE + 2)
