"""Two machines that share a store act on one copy of each file that their operator edits: the newest edit."""

import os
import random
import time
from unittest.mock import patch

import pytest

from p2pledger.custodian.ingest.label_files import LabelFiles
from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.staff import last_usable
from p2pledger.custodian.staff.list_file import StaffListReader, staff_files
from p2pledger.gateway.labels.shared_tables import SharedTables
from p2pledger.home.store_settings import Location
from p2pledger.primitives.errors import InvalidInput, Unavailable
from p2pledger.service.database.errors import StoreUnreachable
from p2pledger.service.database.store import Store
from tests.support.client.readers import CUSTODIAN

pytestmark = pytest.mark.usefixtures("each_database")
TABLE = "system,code,label\nurn:own,{},PSY\n"


class Shared(Tables):
    """Two folders cannot tell an SQLite file that they both open from a server."""

    is_shared = True


class Machine:
    def __init__(self, root, name):
        self.folder = root / name
        (self.folder / "labels").mkdir(parents=True)
        self.tables = Shared(Location(root / "office.db"), CUSTODIAN)
        self.tables.local = Store(Location(self.folder / "spool.db"), self.tables.keys)
        self.labels = LabelFiles(self.folder / "labels", self.tables, self.tables.local)
        self.reader = StaffListReader()

    def write(self, name, text, age_s=None):
        """Write a file. The file system's clock is coarse, so an edit is stamped until it is later than the last."""
        path, after_ms = self.folder / name, self.tables.now_ms()
        path.write_text(text)
        while path.stat().st_mtime_ns // 1_000_000 <= after_ms:
            path.touch()
        if age_s is not None:
            os.utime(path, (after_ms / 1000 - age_s,) * 2)

    def list_staff(self, subject, age_s=None):
        self.write("staff.csv", f"subject,role,until\n{subject},nurse,\n", age_s)

    def staff(self):
        return [*self.reader.current(self.folder / "staff.csv", self.tables).contracts]

    def read_without_saving(self, clock_ahead_s):
        """Share this machine's staff list, and read it just when the database has stopped taking writes."""
        self.reader.revision(self.folder / "staff.csv", self.tables)
        with (
            patch.object(self.tables, "transaction", side_effect=StoreUnreachable("down")),
            patch.object(time, "time_ns", return_value=time.time_ns() + clock_ahead_s * 10**9),
        ):
            self.staff()

    def fallback(self):
        return [*self.reader.usable(self.folder / "staff.csv", self.tables, 0).contracts]

    def label_files(self):
        return self.labels.files.read()


@pytest.fixture
def machines(tmp_path):
    return Machine(tmp_path, "a"), Machine(tmp_path, "b")


def test_a_file_that_was_left_behind_never_comes_back(machines):
    a, b = machines
    a.list_staff("anna")
    assert a.staff() == b.staff() == ["anna"]
    b.list_staff("leaver", age_s=60)
    assert b.staff() == a.staff() == ["anna"]
    b.list_staff("ben")
    assert [one.staff() for one in (b, a, b, a)] == [["ben"]] * 4
    assert len({one.reader.revision(one.folder / "staff.csv", one.tables) for one in machines}) == 1


def test_an_older_file_that_is_put_in_place_of_the_current_one_counts(machines):
    a, b = machines
    for one in machines:
        one.list_staff("anna")
        one.staff()
    a.list_staff("restored", age_s=3600)
    assert a.staff() == b.staff() == a.staff() == ["restored"]


def test_a_machine_whose_clock_is_ahead_does_not_undo_a_later_edit(machines):
    a, b = machines
    a.list_staff("leaver")
    a.staff()
    staff_files(b.folder / "staff.csv", b.tables).write_back()
    assert b.staff() == ["leaver"]
    b.list_staff("anna", age_s=600)
    b.tables._now_s = lambda: time.time() - 600
    assert b.staff() == a.staff() == b.staff() == ["anna"]


@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize("ahead_s", [600, -600])
def test_the_fallback_is_the_last_usable_edit_whatever_the_clocks_say(machines, order, ahead_s):
    a, b = machines
    a.list_staff("leaver")
    a.read_without_saving(ahead_s)
    b.list_staff("anna")
    b.read_without_saving(0)
    b.write("staff.csv", "")
    for one in machines[::order]:
        one.reader.try_saving(one.tables)
    assert b.fallback() == a.fallback() == ["anna"]


def test_a_list_that_is_replaced_while_it_is_being_read_is_not_the_fallback(machines):
    a, b = machines
    a.list_staff("leaver")
    get_many = a.tables.get_many

    def after_an_edit(table, names):
        if table == last_usable.TABLE and not (b.folder / "staff.csv").exists():
            b.list_staff("anna")
            b.staff()
        return get_many(table, names)

    with patch.object(a.tables, "get_many", after_an_edit):
        a.staff()
    b.write("staff.csv", "")
    assert b.fallback() == a.fallback() == ["anna"]


def test_a_table_is_deleted_only_where_it_came_from(machines):
    a, b = machines
    for one in machines:
        one.write("labels/own.csv", TABLE.format(1))
        one.label_files()
    b.write("labels/more.csv", TABLE.format(2))
    (b.folder / "labels/own.csv").unlink()
    assert b.labels.policy().names == a.labels.policy().names
    assert a.label_files().keys() == {"labels/own.csv", "labels/more.csv"}
    b.labels.files.write_back()
    (a.folder / "labels/own.csv").unlink()
    assert a.label_files().keys() == b.label_files().keys() == {"labels/more.csv"}


@pytest.mark.slow
def test_after_any_edits_both_machines_have_the_last_one_of_each_file(machines):
    chance, expected = random.Random(1), {}
    for number in range(25):
        editor, name = chance.choice(machines), chance.choice(["labels/x.csv", "labels/y.csv", "unclassified.csv"])
        editor.write(name, TABLE.format(number))
        expected[name] = TABLE.format(number).encode()
        assert [one.label_files() for one in (editor, *machines)] == [expected] * 3


def test_unknown_codes_are_added_to_the_newest_table_of_unclassified_codes(machines):
    a, b = machines
    a.write("unclassified.csv", TABLE.format(1))
    a.label_files()
    assert b.labels.unclassified() == TABLE.format(1).encode()
    b.write("unclassified.csv", TABLE.format(2))
    assert b.labels.unclassified() is None


def test_a_machine_without_the_labelling_program_refuses_to_label(machines):
    a, b = machines
    a.write("labels/ask", "#!/bin/sh\n")
    (a.folder / "labels/ask").chmod(0o700)
    assert a.labels.policy().program == a.folder / "labels/ask"
    b.labels.files.write_back()
    with pytest.raises(InvalidInput, match="install the same one here"):
        b.labels.policy()


def test_gateways_follow_the_tables_of_the_one_that_started_last(machines, monkeypatch):
    def start(machine):
        gateway = SharedTables(machine.folder / "labels", machine.tables, machine.tables.local)
        gateway.load()
        return gateway

    a, b = machines
    running = start(b)
    a.write("labels/own.csv", TABLE.format(1))
    names = start(a)().names
    running.update()
    assert running().names == names and names[0].startswith("own.csv")

    def down(*_):
        raise StoreUnreachable("down")

    monkeypatch.setattr(Shared, "get", down)
    assert start(b)().names == names
    with pytest.raises(Unavailable, match="lacks the label tables"):
        start(Machine(a.folder.parent, "new"))()
