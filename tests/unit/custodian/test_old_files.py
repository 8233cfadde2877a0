"""The files in which release 0.3.0 keeps a custodian's state are imported whole, wherever the import is killed.

files-of-0.3.0.tar.xz was written by that release's classes, on the chain of `tests.support.client.chain`.
The files `.aside` and `.returned` are from the last commit that wrote files, because the release has neither.
"""

import os
import shutil
import sys
import tarfile
from itertools import count
from pathlib import Path
from types import SimpleNamespace

import pytest

from p2pledger.custodian.audit_result import last_audit
from p2pledger.custodian.emergency.store import EmergencyStore
from p2pledger.custodian.erasure.steps import ErasureFiles
from p2pledger.custodian.erasure.versions import ErasurePlans
from p2pledger.custodian.old_files import import_old_files
from p2pledger.custodian.reads.withheld import WithheldRows
from p2pledger.custodian.service.database import tables_beside
from p2pledger.custodian.wallet_recovery.guardian_copies import TABLE as CARDS
from p2pledger.health.records.commitments import RecordRef
from p2pledger.home.home import Home
from p2pledger.home.layout import Layout
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import StoreError
from p2pledger.records.withheld import WithheldFile
from p2pledger.service.database.sql.sqlite import SqliteConnection
from tests.support.client.chain import Chain
from tests.support.health.world import PID
from tests.support.ledger.ledger import id16
from tests.unit.home.test_home import consortium
from tests.unit.records.test_emergency import READER, SUMMARY, capsule, house, shelf_in, tables_in

pytestmark = pytest.mark.slow

REF = RecordRef(id16("batch"), 3)


@pytest.fixture
def chain():
    made = Chain()
    made.tick()
    return made


def unpack(folder):
    with tarfile.open(Path(__file__).with_name("files-of-0.3.0.tar.xz")) as archive:
        archive.extractall(folder, filter="data")
    return folder


def import_all(folder):
    import_old_files(SimpleNamespace(layout=Layout(folder)), tables_in(folder))


def assert_imported(folder, chain, card):
    """Everything is in the rows, and only the list that earlier releases must obey is still a file."""
    assert {path.name for path in folder.rglob("*") if path.is_file() and "office" not in path.name} == {".withheld"}
    tables, shelf = tables_in(folder), shelf_in(chain, folder)
    assert [(one.opening.number, one.is_anchored) for one in shelf.listed()] == [(1, True), (2, False), (3, False)]
    assert shelf.content(PID) == SUMMARY
    erasures = ErasureFiles(folder / "erasures", tables)
    assert (
        erasures.order(id16("running")).names == erasures.order_set_aside(id16("aside")).names == (sha256(b"object"),)
    )
    assert erasures.report(id16("done")).steps == ("objects",)
    assert erasures.returned() == {sha256(b"manifest")}
    assert ErasurePlans(folder / "erasures", tables).of(id16("planned"))[0].refs == (REF,)
    assert [data for _, data in tables.all(CARDS)] == [card]
    assert WithheldRows(tables, WithheldFile(folder / "no file")).read() == {str(REF)}
    assert last_audit(tables) == (7.0, 1)


def card_in(folder):
    (path,) = (folder / "guardian-cards").iterdir()
    return path.read_bytes()


async def test_everything_is_imported_and_the_journal_goes_on(each_database, chain, tmp_path):
    card = card_in(unpack(tmp_path))
    import_all(tmp_path)
    assert_imported(tmp_path, chain, card)
    shelf = shelf_in(chain, tmp_path)
    async with house(chain) as ledger:
        await ledger.submit(shelf._shared.entries(b"")[0].operation(b""))  # Release 0.3.0 has anchored this one.
        assert shelf.open(PID, READER, "after the upgrade", chain.now_ms).entry.number == 4
        assert await shelf.anchor(ledger) == 3
    assert len(chain.log()) == 4


def import_until_killed(folder, step):
    """Import in a child that dies at this step, and return whether it did. A step opens, deletes or commits."""
    if child := os.fork():
        status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        assert status in (0, 9)
        return status == 9
    steps, commit = count(), SqliteConnection.commit

    def die_in_turn(event="open", arguments=(folder,)):
        if event in ("open", "os.remove", "os.rmdir") and str(folder) in str(arguments[0]) and next(steps) == step:
            os._exit(9)

    SqliteConnection.commit = lambda self: (die_in_turn(), commit(self), die_in_turn())
    sys.addaudithook(die_in_turn)
    try:
        import_all(folder)
        os._exit(0)
    finally:
        os._exit(1)


@pytest.mark.extended("exhaustive")
def test_an_import_that_is_killed_at_any_step_loses_nothing(chain, tmp_path):
    card = card_in(unpack(tmp_path / "warm"))
    import_all(tmp_path / "warm")  # The children need not compile the statements again.
    for step in count():
        folder = unpack(tmp_path / str(step))
        was_killed = import_until_killed(folder, step)
        import_all(folder)
        assert_imported(folder, chain, card)
        if not was_killed:
            break
    assert step > 30


async def test_the_files_of_an_older_backup_replace_nothing_newer(each_database, chain, tmp_path):
    shelf, tables = shelf_in(chain, unpack(tmp_path)), tables_in(tmp_path)
    async with house(chain) as ledger:
        await shelf.keep(ledger, capsule(chain, made_ms=9, content=b"newer"))
        shelf.open(PID, READER, "fourth", chain.now_ms)
        import_all(tmp_path)
        tables.put(CARDS, {name: b"newer card" for name, _ in tables.all(CARDS)})
        import_all(unpack(tmp_path))
    assert (shelf.content(PID), len(shelf.openings()), len(shelf.unanchored())) == (b"newer", 4, 3)
    assert [data for _, data in tables.all(CARDS)] == [b"newer card"]


async def test_openings_that_contradict_the_journal_are_kept_and_reported(each_database, chain, tmp_path):
    shelf = shelf_in(chain, tmp_path)
    async with house(chain) as ledger:
        await shelf.keep(ledger, capsule(chain))
        own = shelf.open(PID, READER, "with the number 1 too", chain.now_ms).entry
        unpack(tmp_path)
        with pytest.raises(StoreError, match="3 openings from before an upgrade or after a restore cannot be logged"):
            await shelf.anchor(ledger)
    assert shelf.openings() == [own] and shelf.unanchored() == []
    assert len([*(tmp_path / "emergency" / "conflicting-openings").iterdir()]) == 3


def test_a_program_that_names_the_old_folders_finds_the_homes_rows(chain, tmp_path):
    home = Home.load(consortium(tmp_path / "net")[0], {})
    unpack(tmp_path / "old")
    for name in ("emergency", "erasures"):
        shutil.move(tmp_path / "old" / name, home.layout.root)
    import_old_files(home, tables_beside(home.layout.erasures))
    assert not home.layout.erasures.exists()
    assert ErasureFiles(home.layout.erasures).report(id16("done")).names == 2
    shelf = EmergencyStore(home.layout.emergency, chain.chain, home.card.organisation, home.office().box)
    assert len(shelf.openings()) == 3


async def test_the_database_has_no_content(each_database, chain, tmp_path, request):
    card = card_in(unpack(tmp_path))
    private = [card[40:80], PID, PID.hex().encode(), b"unconscious", str(REF).encode(), REF.batch_id, id16("running")]
    private += [READER.account, (tmp_path / "emergency" / "capsules" / PID.hex()).read_bytes()[-32:]]
    import_all(tmp_path)
    if (server := tables_in(tmp_path).location.server) is None:
        raw = (tmp_path / "office.db").read_bytes()
    else:
        found = request.getfixturevalue("postgres").sql(f"SELECT kind::bytea, name, value FROM {server.schema}.entries")
        raw = b"".join(b"".join(row) for row in found)
    assert b"emergency openings" in raw
    assert [one for one in private if one in raw] == []
