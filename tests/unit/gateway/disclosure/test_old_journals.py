"""The journal folders of release 0.3.0 are imported whole, wherever a kill interrupts that.

That release wrote `journals-0.3.0.tar.xz`. Its `journal/` is from a gateway that was killed during an outage, and
`journal-1/` has a refusal, two contradictions, and a lease with the answers `detail(3)`, `detail(1)` and `detail(2)`.
"""

import json
import shutil
import sqlite3
import sys
import tarfile
from contextlib import closing
from functools import reduce
from pathlib import Path

import pytest
import trio

from p2pledger.cli.common.output import CommandContext
from p2pledger.cli.services.gateway_contradicted import list_or_remove
from p2pledger.gateway import old_files
from p2pledger.gateway.disclosure import old_journals
from p2pledger.gateway.disclosure.journal import contradictions
from p2pledger.gateway.disclosure.journal.store import Journal, JournalledReader
from p2pledger.gateway.disclosure.leases import chains
from p2pledger.gateway.old_files import import_at_start, import_old_files
from p2pledger.gateway.people.staff_keys import StaffKeys
from p2pledger.gateway.stores import Stores
from p2pledger.health.access.leases import LeaseClose
from p2pledger.primitives.codec import decode
from p2pledger.primitives.errors import InvalidInput, UnusableStore
from p2pledger.records.audit.leases import first_hash, next_hash
from p2pledger.records.wire.details_wire import AccessDetail
from tests.unit.gateway.stores import LEASE, PID, detail, stores_in


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    with tarfile.open(Path(__file__).with_name("journals-0.3.0.tar.xz")) as archive:
        archive.extractall(tmp_path / "gateway", filter="data")
    (tmp_path / "gateway/staff.secret").chmod(0o600)
    return tmp_path / "gateway"


def keys_in(folder: Path) -> StaffKeys:
    return StaffKeys.load(folder / "staff.secret", bytes(16))


def imported(folder: Path) -> Stores:
    stores = stores_in(folder)
    import_old_files(folder, stores.main, keys_in(folder))
    return stores


def contents(stores: Stores) -> tuple[list, list, list, list]:
    """Return what the receivers will get. The custodian service ignores a detail that it has."""
    store = stores.main
    details = [decode(AccessDetail, one.value, len(one.value)) for one in store.queue(chains.DETAILS).peek()]
    waiting = Journal(stores).waiting()
    return waiting, [*dict.fromkeys(details)], chains.ended_leases(store), contradictions.load_all(store)


@pytest.mark.usefixtures("each_database")
def test_everything_that_waits_is_imported(folder: Path) -> None:
    files = {path.read_bytes(): path.suffix == ".shown" for path in folder.glob("journal*/waiting/*")}
    waiting, details, leases, contradicted = contents(imported(folder))
    assert {one.transaction.data: one.is_shown for one in waiting} == files and len(files) == 4
    assert all(one.reader is not None for one in waiting)
    assert [one.reader for one in waiting if not one.is_shown] == [JournalledReader("https://idp.example", "lab", True)]
    answers = [detail(3), detail(1), detail(2)]
    assert details[-3:] == answers and any("gil-" in name for one in details[:-3] for name in one.records)
    head = reduce(next_hash, answers, first_hash(LEASE))
    assert leases[0].close == LeaseClose(LEASE, 3, 4, head, answers[-1].time_ms) and len(leases) > 1
    assert [(one.access_id, one.pid, one.shown_ms, one.revoked_ms) for one in contradicted] == [
        (b"p2gw" + b"\3" * 12, PID, 1_790_000_000_000, None),
        (b"p2gl" + b"c" * 12, None, 1_790_000_040_456, 1_790_000_000_123),
    ]
    assert not [*folder.glob("journal*")]


@pytest.mark.slow
def test_a_kill_at_any_point_loses_nothing(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The folder is copied whenever a line of the import has changed it, and each copy is then imported again."""
    monkeypatch.setattr(old_journals, "DETAILS_BYTES", 1)
    copies: dict[int, Path] = {}

    def copy_if_changed(frame, event, _):
        if frame.f_code.co_filename != old_journals.__file__:
            return None
        state = hash(tuple((path, path.is_file() and path.read_bytes()) for path in sorted(folder.rglob("*"))))
        if state not in copies:
            copies[state] = shutil.copytree(folder, folder.with_name(f"killed-{len(copies)}"))
        return copy_if_changed

    before = sys.gettrace()
    sys.settrace(copy_if_changed)
    try:
        stores = imported(folder)
    finally:
        sys.settrace(before)
    assert len(copies) > 30
    for copy in copies.values():
        assert contents(imported(copy)) == contents(stores), copy.name
        assert not [*copy.glob("journal*")], copy.name


def test_the_files_of_a_running_gateway_are_left_alone(folder: Path) -> None:
    with closing(sqlite3.connect(folder / "journal-1/details.db")) as running:
        running.execute("SELECT COUNT(*) FROM details").fetchall()
        with pytest.raises(UnusableStore, match="Stop the gateway of the earlier release"):
            imported(folder)
    assert contents(stores_in(folder)) == ([], [], [], [])


@pytest.mark.parametrize("name", ["waiting/*", "readers/*", "contradicted/*.lease", "details.db"])
def test_a_damaged_file_is_named_and_kept(folder: Path, name: str) -> None:
    (path,) = folder.glob(f"journal-1/{name}")
    path.with_name("details.db-wal").unlink(missing_ok=True)
    path.write_bytes(b"\xff" * 200)
    with pytest.raises(UnusableStore, match=f"{path.name} cannot be imported"):
        imported(folder)
    assert path.exists()


def test_details_under_another_secret_and_files_of_the_operator_are_kept(folder: Path) -> None:
    (folder / "journal/contradicted/notes.txt").write_text("reviewed in May")
    with pytest.raises(UnusableStore, match=r"another staff\.secret"):
        import_old_files(folder, stores_in(folder).main, StaffKeys(bytes(32), bytes(16)))
    assert len(contents(imported(folder))[1]) > 3
    assert [path.name for path in folder.glob("journal*/**/*") if path.is_file()] == ["notes.txt"]


async def test_a_gateway_that_starts_without_its_database_imports_later(
    folder: Path, nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(old_files, "RETRY_S", 0.01)
    stores = stores_in(folder, has_spool=True)
    async with trio.open_nursery() as importing:
        await importing.start(import_at_start, folder, stores, keys_in(folder))
        assert stores.is_degraded and (folder / "journal").exists()
        await nursery.start(stores.watch_always)
    assert len(Journal(Stores(stores.main))) == 4


def test_the_privacy_officer_lists_contradictions_and_removes_the_reviewed_ones(folder: Path, capsys) -> None:
    session = CommandContext(None, "json")
    list_or_remove(session, stores_in(folder), ())
    assert "not listed" in capsys.readouterr().err
    stores = imported(folder)
    capsys.readouterr()
    list_or_remove(session, stores, ())
    access, lease = json.loads(capsys.readouterr().out)
    assert (access["patient"], lease["shown"]) == (PID.hex(), "2026-09-21T14:14:00.456Z")
    with pytest.raises(InvalidInput, match="nothing was removed"):
        list_or_remove(session, stores, [access["access"], "00"])
    list_or_remove(session, stores, [access["access"]])
    assert json.loads(capsys.readouterr().out) == [access]
    assert [one.access_id.hex() for one in contradictions.load_all(stores.main)] == [lease["access"]]


def test_a_recorded_store_of_format_1_keeps_its_meaning(folder: Path, tmp_path: Path) -> None:
    """It has what the import gives, and an open lease of which `detail(4)` was delivered and `detail(5)` is queued."""
    with closing(sqlite3.connect(tmp_path / "gateway.db")) as file:
        file.executescript((Path(__file__).parents[1] / "store_format_1.sql").read_text())
    recorded, lease_id = stores_in(tmp_path), b"p2gl" + b"o" * 12
    waiting, _, leases, contradicted = contents(imported(folder))
    answers = [detail(4, lease_id), detail(5, lease_id)]
    assert contents(recorded) == (waiting, answers[1:], leases, contradicted)
    assert trio.run(Journal(recorded).nonce_after, waiting[0].transaction.body.sender)
    chains.seal(chains.open_leases(recorded.main), recorded.main)
    close = LeaseClose(lease_id, 2, 3, reduce(next_hash, answers, first_hash(lease_id)), answers[1].time_ms)
    assert chains.ended_leases(recorded.main)[0].close == close
