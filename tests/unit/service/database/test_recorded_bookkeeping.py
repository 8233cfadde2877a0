"""The rows in which the services of release 0.4.0 note their own progress keep their meaning.

`bookkeeping-0.4.0.sql` has them in one store, although they belong to several. It is never recorded again.
"""

import sqlite3
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from p2pledger.custodian.backup.restore_comparison import Comparison
from p2pledger.custodian.emergency import store as emergency_store
from p2pledger.custodian.two_machines.operator_files import OperatorFiles, Version
from p2pledger.gateway.labels.shared_tables import SharedTables
from p2pledger.gateway.operations import export_store
from p2pledger.home.store_settings import Location
from p2pledger.portal.notices import old_addresses
from p2pledger.service.database import local_copy
from p2pledger.service.database.change_log import Changes, Head
from p2pledger.service.database.errors import StoreUnreachable
from p2pledger.service.database.restores import BackupMark
from p2pledger.service.database.store import Store
from tests.unit.service.database.test_recorded_services import GATEWAY_KEYS, ID, NOW_MS, STAFF_FILES


@pytest.fixture
def store(tmp_path):
    with closing(sqlite3.connect(tmp_path / "own.db")) as file:
        file.executescript(Path(__file__).with_name("bookkeeping-0.4.0.sql").read_text())
    return Store(Location(tmp_path / "own.db"), GATEWAY_KEYS)


def test_the_operator_files_that_a_machine_has_seen_and_sent(store):
    seen, sent = OperatorFiles(store, store, STAFF_FILES)._memory()
    assert seen == {"staff.csv": Version(b"1" * 32, NOW_MS, "two:/home/staff.csv")}
    assert sent == {"staff.csv": Version(b"2" * 32, NOW_MS - 1, "one:/home/staff.csv")}


def test_the_label_tables_with_which_a_gateway_starts_in_an_outage(store):
    def update():
        raise StoreUnreachable("the database is down")

    used, server = [], SimpleNamespace(is_shared=True)
    SharedTables.load(SimpleNamespace(update=update, _store=server, _local=store, _use=used.append))
    assert used == [{"settings.toml": b'inheritance = "wide"\n'}]


def test_how_far_a_local_copy_and_the_comparison_with_the_chain_have_come(store):
    with store.reading() as rows:
        assert local_copy._position(rows) == local_copy.Position(Head(5, ID), NOW_MS, NOW_MS + 60_000, True)
        assert local_copy._own_changes(rows) == Changes((("cards", (ID,)),))
        assert Comparison._last(SimpleNamespace(chain=ID), rows) == BackupMark(17, NOW_MS)


def test_a_discarded_export_is_remembered_until_no_file_of_it_can_arrive(store, tmp_path):
    for now_ms, left in ((NOW_MS - 1_000, 1), (NOW_MS, 0)):
        export_store.ExportStore(Store(store.location, store.keys, lambda at=now_ms: at / 1000), tmp_path).sweep()
        assert store.queue(export_store._DISCARDED).count() == left


def test_a_machines_emergency_sequence_and_the_imported_addresses(store):
    assert (store.get(emergency_store._OWN, b""), store.get(old_addresses._IMPORTED, ID)) == (ID, b"")
