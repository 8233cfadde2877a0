"""A successor gets all of a closing custodian's records, or nothing."""

import shutil
import tarfile
from pathlib import Path

import pytest

from p2pledger.custodian.backup import handover
from p2pledger.custodian.backup.handover import open_all, taking_over, write_handover
from p2pledger.custodian.backup.restore_losses import tables_of
from p2pledger.custodian.daemon import committed_roots
from p2pledger.home.home import Home
from p2pledger.node.genesis.ceremony import init_member, install_genesis
from p2pledger.primitives.errors import InvalidInput, ProofError
from tests.support.postgres import environment_of
from tests.unit.custodian.backup.test_member_backup import member_with_chart

pytestmark = pytest.mark.slow


def quiet(*_progress):
    pass


@pytest.fixture(scope="module")
def closing(tmp_path_factory):
    home = member_with_chart(tmp_path_factory.mktemp("member") / "homes")
    home.layout.labels.mkdir(exist_ok=True)
    home.layout.withheld.write_text("a withheld record")
    return home


@pytest.fixture
def successor(closing, tmp_path):
    init_member(tmp_path / "successor", "Successor", "hospital")
    install_genesis(tmp_path / "successor", closing.founding.signed, joins=True)
    return Home.load(tmp_path / "successor", {})


@pytest.fixture
def file(closing, successor, tmp_path):
    assert write_handover(closing, successor.card.box, tmp_path / "file", quiet) == 61
    return tmp_path / "file"


def take(file, successor, roots):
    with taking_over(file, successor, file.with_name("new"), "", quiet) as new:
        return open_all(new, roots, quiet)


def test_the_new_home_has_the_records_and_their_restrictions_but_its_own_node(closing, successor, file):
    assert take(file, successor, committed_roots(closing)) == 61
    new = Home.load(file.with_name("new"), {})
    assert new.card.organisation == closing.card.organisation and new.node != closing.node
    assert new.layout.withheld.read_text() == "a withheld record"
    with pytest.raises(InvalidInput, match="already exists"):
        take(file, successor, {})


def test_a_misdirected_outdated_or_truncated_handover_leaves_nothing(closing, successor, file):
    with pytest.raises(InvalidInput, match="for another member"):
        take(file, closing, {})
    with pytest.raises(ProofError, match="incomplete"):
        take(file, successor, {bytes(16): bytes(32)})
    with pytest.raises(ProofError, match="differs from the chain"):
        take(file, successor, dict.fromkeys(committed_roots(closing), bytes(32)))
    file.write_bytes(file.read_bytes()[:-1])
    with pytest.raises(ProofError, match="truncated"):
        take(file, successor, {})
    assert not list(file.parent.glob("new*"))


@pytest.mark.parametrize("name", ["config.toml", "keys/node.key", "labels/../../outside"])
def test_only_a_custodian_s_files_are_unpacked(closing, successor, tmp_path, monkeypatch, name):
    monkeypatch.setattr(handover, "_add_files", lambda tar, _layout: tar.addfile(tarfile.TarInfo(name)))
    write_handover(closing, successor.card.box, tmp_path / "file", quiet)
    with pytest.raises(ProofError, match="it contains"):
        take(tmp_path / "file", successor, {})


def test_a_vault_that_has_lost_records_is_not_handed_over(closing, successor, tmp_path):
    emptied = shutil.copytree(closing.layout.root, tmp_path / "emptied", ignore=shutil.ignore_patterns("vault"))
    with pytest.raises(ProofError, match="vault repair"):
        write_handover(Home.load(emptied, {}), successor.card.box, tmp_path / "file", quiet)
    assert not list(tmp_path.glob("file*"))


def test_a_handover_of_a_newer_format_is_refused(successor, file):
    file.write_bytes(file.read_bytes().replace(b"p2pl/handover/2", b"p2pl/handover/10", 1))
    with pytest.raises(InvalidInput, match="has format 10"):
        take(file, successor, {})


@pytest.mark.system
def test_a_database_on_a_server_is_handed_over_as_a_file(closing, successor, tmp_path, postgres):
    root = shutil.copytree(closing.layout.root, tmp_path / "closing", ignore=shutil.ignore_patterns("office*"))
    home = Home.load(root, environment_of(postgres.new_store()))
    tables_of(home).put("cards", {b"ann": b"card"})
    write_handover(home, successor.card.box, tmp_path / "file", quiet)
    take(tmp_path / "file", successor, {})
    assert tables_of(Home.load(tmp_path / "new", {})).get("cards", b"ann") == b"card"


@pytest.mark.parametrize(("number", "records"), [(1, 61), (2, 0)])
def test_a_recorded_handover_opens(tmp_path, number, records):
    """Each archive has a handover file, and its successor's home."""
    with tarfile.open(Path(__file__).with_name(f"handover-{number}.tar.xz")) as archive:
        for member in filter(tarfile.TarInfo.isfile, archive):
            path = tmp_path / member.name
            path.parent.mkdir(0o700, parents=True, exist_ok=True)
            path.touch(0o600)
            path.write_bytes(archive.extractfile(member).read())
    assert take(tmp_path / "file", Home.load(tmp_path / "successor", {}), {}) == records
    assert number == 1 or tables_of(Home.load(tmp_path / "new", {})).get("cards", b"ann") == b"card"
