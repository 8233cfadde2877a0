"""Every machine empties its own spool, because only one of them runs the staff checks."""

from types import SimpleNamespace

from p2pledger.custodian.access_log import spool
from p2pledger.custodian.backup.restore_losses import tables_of
from p2pledger.custodian.staff.list_file import StaffListReader
from p2pledger.custodian.two_machines.upkeep import Upkeep
from tests.unit.custodian.staff.test_staff_list import read_while_unwritable
from tests.unit.hospital.test_service_checks import home_with


def test_a_spooled_staff_list_is_stored_once_the_database_takes_writes(tmp_path):
    tables = tables_of(home := home_with(tmp_path, ""))
    read_while_unwritable(home.layout.root / "staff.csv", tables, "anna")
    Upkeep(home, tables, SimpleNamespace(epochs=SimpleNamespace(can=lambda _: True))).empty_spool()
    assert spool.waiting(tables) == 0
    assert [*StaffListReader().last_usable(tables).contracts] == ["anna"]
