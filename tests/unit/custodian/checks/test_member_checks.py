"""`doctor` fails for what would otherwise go wrong in silence, and passes again once that is put right."""

import time

import pytest
import trio

from p2pledger.applications.vitals.senders import AllowedSenders
from p2pledger.custodian.backup.restore_losses import tables_of
from p2pledger.custodian.checks import database as store_checks
from p2pledger.custodian.checks.emergency import check_emergency_openings
from p2pledger.custodian.checks.staff import check_staff_list
from p2pledger.custodian.checks.vitals import check_vitals
from p2pledger.custodian.emergency.journal import ORGANISATION, Entry, Journal, Progress
from p2pledger.custodian.staff.list_file import StaffListReader
from p2pledger.health.access.emergency import OfflineOpening
from p2pledger.home.config import Address
from p2pledger.service.database.restores import UNKNOWN_AGE
from tests.unit.custodian.staff.test_staff_list import read_while_unwritable
from tests.unit.hospital.test_service_checks import home_with

DAY_MS = 86_400_000
STAFF = "subject,role,until\ndr-weber,physician,\n"


@pytest.fixture
def home(tmp_path):
    return home_with(tmp_path, f'vault.gateways.ward = "{"ab" * 32}"')


def faults(check, home, now_ms=0):
    return " ".join(one.reason for one in trio.run(check, home, None, now_ms).findings)


def test_a_broken_export_of_the_staff_list(home):
    (file := home.layout.root / "staff.csv").write_text(STAFF)
    StaffListReader().current(file, tables_of(home))
    assert not faults(check_staff_list, home)
    for text, words in (("", "removes nobody"), (f"{STAFF}dr-roth,nurse,01/02/2027\n", "not understood")):
        file.write_text(text)
        assert words in faults(check_staff_list, home)
    file.unlink()
    assert "removes nobody" in faults(check_staff_list, home)


def test_a_broken_export_whose_first_list_is_only_in_the_spool(home):
    read_while_unwritable(file := home.layout.root / "staff.csv", tables_of(home), "anna")
    file.write_text("")
    assert "removes nobody" in faults(check_staff_list, home)


def test_a_broken_export_after_a_restore(home):
    (file := home.layout.root / "staff.csv").write_text(STAFF)
    StaffListReader().current(file, tables := tables_of(home))
    file.write_text("")
    assert "backup" not in faults(check_staff_list, home)
    with tables.transaction() as rows:
        rows.add_backup_mark(UNKNOWN_AGE)
    assert "as old as the backup" in faults(check_staff_list, home)


def test_an_opening_that_is_not_anchored_within_a_day(home):
    journal, short, long = Journal(tables_of(home)), bytes(16), bytes(32)
    opening = OfflineOpening(short, 1, long, short, short, long, 0, long, long)
    journal.append(ORGANISATION, Entry(opening, bytes(64), long, "unconscious"))
    assert not faults(check_emergency_openings, home, DAY_MS)
    assert "lack 1 opening" in faults(check_emergency_openings, home, DAY_MS + 1)
    journal.advance(ORGANISATION, Progress(anchored=1))
    assert not faults(check_emergency_openings, home, DAY_MS + 1)


def test_an_open_port_for_monitors_and_old_unfiled_samples(home):
    (folder := home.layout.vitals).mkdir()
    AllowedSenders().note_port(port := Address.parse("192.0.2.1:7427"), folder)
    assert "anybody who reaches" in faults(check_vitals, home)
    AllowedSenders.parse("192.0.2.0/24, 0.0.0.0/0").note_port(port, folder)
    assert "anybody who reaches" in faults(check_vitals, home)
    AllowedSenders.parse("192.0.2.0/24").note_port(port, folder)
    (folder / "1.minute").touch()
    assert not faults(check_vitals, home, time.time() * 1000 + 6 * DAY_MS)
    assert "not filed" in faults(check_vitals, home, time.time() * 1000 + 8 * DAY_MS)


def test_a_nearly_full_disk_that_no_node_reports_on(home, monkeypatch):
    home.layout.config.write_text('node.data = "elsewhere"')
    home = type(home).load(home.layout.root, {})
    for free_mib, is_fault in ((2048, False), (2047, True)):
        monkeypatch.setattr(store_checks, "free_bytes", {home.layout.root: free_mib << 20}.get)
        assert ("2047 MiB left" in faults(store_checks.check_disk_space, home)) == is_fault
    home.data.mkdir()
    assert not faults(store_checks.check_disk_space, home)


def test_stores_on_a_network_file_system(home, monkeypatch):
    for kind, is_fault in (("xfs", False), ("nfs4", True)):
        monkeypatch.setattr(store_checks, "file_system_of", {home.state.resolve(): kind}.get)
        assert ("network file system" in faults(store_checks.check_file_systems, home)) == is_fault
