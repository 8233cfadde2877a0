"""Threads and processes of a home share the office's file."""

import subprocess
import sys

import pytest

from p2pledger.custodian.service import database
from p2pledger.custodian.service.database import Tables
from p2pledger.primitives.errors import StoreError
from tests.unit.custodian.stage import CUSTODIAN

WRITER = "import sqlite3, sys; sqlite3.connect(sys.argv[1], timeout=0).execute('BEGIN EXCLUSIVE')"


def test_a_second_reader_leaves_the_first_one_its_lock(tmp_path):
    """Or another process would write into a transaction that is under way."""
    path = tmp_path / "office.db"
    tables = Tables(path, CUSTODIAN)
    tables.put("cards", {bytes([number]): b"card" for number in range(5)})
    with tables._opened() as store:
        reading = store.execute("SELECT name FROM entries")
        next(reading)
        assert tables.count("cards") == 5
        other = subprocess.run([sys.executable, "-c", WRITER, path], capture_output=True, text=True, check=False)
        assert "database is locked" in other.stderr
        assert len(list(reading)) == 4


def test_a_slow_reader_does_not_block_writers(tmp_path, monkeypatch):
    """A waiting writer would in turn block every patient look-up. Each row is still read exactly once."""
    monkeypatch.setattr(database, "_PAGE_BYTES", 100)
    monkeypatch.setattr(database, "_WAIT_S", 0)
    tables, rows = Tables(tmp_path / "office.db", CUSTODIAN), {bytes([number]): b"event" for number in range(9)}
    tables.put("events", rows)
    read = []
    for name, value in tables.all("events"):
        tables.put("people", {name: b"pid"})
        read.append((name, value))
    assert sorted(read) == sorted(rows.items())


def test_the_file_is_private_and_no_link(tmp_path):
    path, link = tmp_path / "office.db", tmp_path / "link"
    assert Tables(path, CUSTODIAN).count("cards") == 0
    assert path.stat().st_mode & 0o777 == 0o600
    link.symlink_to(path)
    with pytest.raises(StoreError, match="symbolic link"):
        Tables(link, CUSTODIAN).count("cards")
