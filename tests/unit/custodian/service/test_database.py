"""Threads and processes of a home share the office's file."""

import subprocess
import sys

import pytest

from p2pledger.custodian.service.database import Tables
from p2pledger.node.home.backup_mark import UNKNOWN_AGE, mark_if_never_marked
from p2pledger.primitives.errors import StoreError
from p2pledger.service.database.sql import connection
from tests.support.custodian.stage import CUSTODIAN

WRITER = "import sqlite3, sys; sqlite3.connect(sys.argv[1], timeout=0).execute('BEGIN EXCLUSIVE')"


def test_a_second_reader_leaves_the_first_one_its_lock(tmp_path):
    """Or another process would write into a transaction that is under way."""
    path = tmp_path / "office.db"
    tables = Tables(path, CUSTODIAN)
    tables.put("cards", {bytes([number]): b"card" for number in range(5)})
    with tables.connect() as store:
        reading = store.raw.execute("SELECT name FROM entries")
        next(reading)
        assert tables.count("cards") == 5
        other = subprocess.run([sys.executable, "-c", WRITER, path], capture_output=True, text=True, check=False)
        assert "database is locked" in other.stderr
        assert len(list(reading)) == 4


def test_the_file_is_private_and_no_link(tmp_path):
    path, link = tmp_path / "office.db", tmp_path / "link"
    assert Tables(path, CUSTODIAN).count("cards") == 0
    assert path.stat().st_mode & 0o777 == 0o600
    link.symlink_to(path)
    with pytest.raises(StoreError, match="symbolic link"):
        Tables(link, CUSTODIAN).count("cards")


def test_a_kept_connection_sees_writes_holds_no_lock_and_follows_a_restore(tmp_path, monkeypatch):
    monkeypatch.setattr(connection, "WAIT_S", 0)
    path, backup = tmp_path / "office.db", tmp_path / "backup.db"
    tables = Tables(path, CUSTODIAN)
    for value in b"first", b"second":
        Tables(path, CUSTODIAN).put("cards", {b"ann": value})
        assert tables.get("cards", b"ann") == tables.get("cards", b"ann") == value
    Tables(backup, CUSTODIAN).put("cards", {b"ann": b"restored"})
    backup.replace(path)
    assert tables.get("cards", b"ann") == b"restored"


def test_a_database_that_has_lost_a_commit_counts_as_a_copy_until_it_is_compared(tmp_path):
    path = tmp_path / "office.db"
    tables = Tables(path, CUSTODIAN)

    def is_copy():
        with tables.reading() as rows:
            return rows.backup_mark() is not None

    tables.put("cards", {b"ann": b"first"})
    older = path.read_bytes()
    with tables.transaction() as rows:
        rows.get("cards", b"ann")
    with pytest.raises(KeyboardInterrupt), tables.transaction() as rows:
        rows.put("cards", {b"ann": b"discarded"})
        raise KeyboardInterrupt
    path.write_bytes(older)
    assert not is_copy()
    for roll_back in (lambda: path.write_bytes(older), path.unlink):
        tables.put("cards", {b"ann": b"second"})
        roll_back()
        assert is_copy()
        tables.put("cards", {b"ben": b"later"})
        assert is_copy()
        with tables.transaction() as rows:
            rows.remove_backup_mark()
        assert not is_copy()


def test_a_backup_by_release_0_3_0_is_marked_even_after_its_upgrade_but_only_once(tmp_path):
    tables = Tables(tmp_path / "office.db", CUSTODIAN)
    tables.put("cards", {b"ann": b"card"})
    for expected in (UNKNOWN_AGE, None):
        mark_if_never_marked(tmp_path / "office.db")
        with tables.transaction() as rows:
            assert rows.backup_mark() == expected
            rows.remove_backup_mark()
