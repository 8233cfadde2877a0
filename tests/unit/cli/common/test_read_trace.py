"""A command does not wait for a locked database, and its trace is listed all the same."""

import sqlite3
from contextlib import closing

import pytest

from p2pledger.cli.common.read_trace import SUBJECT, trace_read
from p2pledger.custodian.access_log import spool
from p2pledger.custodian.access_log.staff_searches import StaffSearches
from p2pledger.custodian.node_client import OwnNode
from p2pledger.custodian.service.database import custodian_of, open_tables
from p2pledger.custodian.two_machines.upkeep import Upkeep
from p2pledger.service.database.sql import connection
from tests.unit.hospital.test_service_checks import home_with


@pytest.mark.parametrize("lock", ["IMMEDIATE", "EXCLUSIVE"])
def test_a_trace_is_spooled_while_the_database_is_locked_and_then_listed_once(tmp_path, monkeypatch, lock):
    monkeypatch.setattr(spool, "WAIT_S", 0.01)
    monkeypatch.setattr(connection, "WAIT_S", 3600)
    home, pids = home_with(tmp_path, ""), [bytes(16), b"\1" * 16]
    (tables := open_tables(home, custodian_of(home))).check()
    with closing(sqlite3.connect(home.layout.office_tables)) as other:
        other.execute(f"BEGIN {lock}")
        for pid in pids:
            trace_read(home, [pid])
        spooled = [*spool.items(tables, "emergency searches")]
    assert len(spooled) == 2
    tables.local.queue("emergency searches").append(spooled)  # This stands for the slow writes, which may succeed too.
    Upkeep(home, tables, OwnNode(home, list, home.office().account)).empty_spool()
    assert sorted(one.pids[0] for one in StaffSearches(tables).page(SUBJECT, b"", slice(9))[1]) == pids
    assert not spool.waiting(tables)
