"""The subscriptions, exports and positions that earlier releases kept in files are imported, whenever a kill comes.

`recorded/services-0.3.0` was written by a gateway of release 0.3.0, for synthetic people.
"""

import json
import os
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from p2pledger.gateway.old_files import import_old_files
from p2pledger.gateway.operations.export_files import MANIFEST_FILE
from p2pledger.gateway.operations.export_jobs import owner_of
from p2pledger.gateway.operations.export_store import ExportStore
from p2pledger.gateway.people.staff_keys import StaffKeys
from p2pledger.home.store_settings import Location
from p2pledger.records.objects.objects import MemoryStore
from p2pledger.service.database.sql.sqlite import SqliteConnection
from p2pledger.service.database.store import Store
from p2pledger.service.http.auth.scopes import Scopes
from p2pledger.service.http.auth.tokens import Bearer
from p2pledger.service.http.errors import RequestError

RECORDED, KEYS = Path(__file__).with_name("recorded") / "services-0.3.0", StaffKeys(bytes(32), bytes(16))
EXPIRES_S, JOB = 1_791_674_507, "2b9609e5c3403101532bffbf4b27607c4d9398625b3a285df231fb68e2fc8287"
DOCTOR = Bearer("http://127.0.0.1:21417", "doctor", Scopes.parse("user/*.cruds"), None, False, None, 0)
OWNER = owner_of(SimpleNamespace(caller=DOCTOR))
POSITIONS = {
    "links.json": b'{"format":"p2pledger/links-position/1","since_ms":1767225600000}',
    "enrolment.json": b'{"format":"p2pledger/enrolment-position/1","upstream":"https://ehr.example/fhir",'
    b'"next_url":"https://ehr.example/fhir?page=3","seen":4000,"new":3990,"failed":1,"noted":2}',
}


def put_old_files(folder):
    shutil.copytree(RECORDED, folder, dirs_exist_ok=True)
    for name, data in POSITIONS.items():
        (folder / name).write_bytes(data)
    (folder / "enrolment.lock").write_text("4711\n")


def imported(folder):
    store = Store(Location(folder / "gateway.db", journal="wal"), KEYS.store_keys(), lambda: EXPIRES_S - 1)
    import_old_files(folder, store, KEYS)
    return store


def check_everything(folder, store):
    (subscription,) = RECORDED.glob("subscriptions/*")
    assert dict(store.all("subscriptions")) == {subscription.stem.encode(): subscription.read_bytes()}
    assert sorted(value for _, value in store.all("positions")) == sorted(POSITIONS.values())
    files = ExportStore(store, folder)
    files.sweep_own_folder()
    state = files.state(OWNER, JOB)
    assert (state.is_finished, state.expires_s, state.size) == (True, EXPIRES_S, 943 + 74 + 268)
    assert [one["count"] for one in json.loads(files.read(JOB, MANIFEST_FILE))["files"]] == [3]
    lines = files.read(JOB, "Observation.ndjson").splitlines()
    assert [json.loads(line)["id"] for line in lines] == ["gil-o0", "gil-o1", "gil-o2"]
    left = {path.name for path in (*folder.iterdir(), *folder.glob("exports/*")) if not path.name.startswith("gateway")}
    assert left == {"exports", "files"}


@pytest.mark.usefixtures("each_database")
def test_files_that_outlive_their_import_do_not_bring_back_what_was_deleted_since(tmp_path):
    put_old_files(tmp_path)
    check_everything(tmp_path, store := imported(tmp_path))
    store.delete("subscriptions", [name for name, _ in store.all("subscriptions")])
    store.delete("positions", [b"bulk enrolment"])
    (files := ExportStore(store, tmp_path)).delete(OWNER, JOB)
    files.sweep()
    put_old_files(tmp_path)
    imported(tmp_path)
    assert [store.count(table) for table in ("subscriptions", "exports", "positions")] == [0, 0, 1]
    assert not any(path.is_file() for path in tmp_path.glob("exports/**/*"))


@pytest.mark.slow
def test_a_kill_before_any_change_to_a_file_or_to_the_store_loses_nothing(tmp_path, monkeypatch):
    folder, remains, is_copying = tmp_path / "gateway", [], []

    def after_a_copy(change):
        def copy_and_change(*arguments, **options):
            if not is_copying:  # The copy is what a kill at this moment would leave.
                is_copying.append(True)
                remains.append(shutil.copytree(folder, tmp_path / str(len(remains))))
                is_copying.clear()
            return change(*arguments, **options)

        return copy_and_change

    put_old_files(folder)
    with monkeypatch.context() as patch:
        for owner, name in (*((os, one) for one in ("unlink", "rmdir", "replace")), (SqliteConnection, "commit")):
            patch.setattr(owner, name, after_a_copy(getattr(owner, name)))
        imported(folder)
    assert len(remains) > 15
    for one in remains:
        check_everything(one, imported(one))


def test_an_unfinished_export_keeps_its_request_and_an_unreadable_subscription_its_file(tmp_path):
    put_old_files(tmp_path)
    next(tmp_path.glob(f"exports/*/{MANIFEST_FILE}")).unlink()
    (damaged := tmp_path / "subscriptions" / "other.json").write_text("{}")
    files = ExportStore(imported(tmp_path), tmp_path)
    assert not files.state(OWNER, JOB).is_finished and not any(tmp_path.glob("exports/*"))
    assert json.loads(files.begin_run(JOB)[1])["patients"] == ["gil"]
    assert damaged.exists() and files.store.count("subscriptions") == 1


def test_a_gateways_own_files_move_to_the_shared_place(tmp_path):
    put_old_files(tmp_path)
    store, shared = imported(tmp_path), MemoryStore()
    elsewhere = ExportStore(store, tmp_path / "elsewhere", shared=shared)
    with pytest.raises(RequestError, match="410"):
        elsewhere.read(JOB, MANIFEST_FILE)
    ExportStore(store, tmp_path, shared=shared).sweep_own_folder()
    assert elsewhere.read(JOB, MANIFEST_FILE) and not any(path.is_file() for path in tmp_path.glob("exports/**/*"))
