"""Staff lists as personnel systems export them: only a known yes grants, and a doubtful row costs only itself."""

import json
import sqlite3
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from p2pledger.custodian.access_log import spool
from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.staff import list_file as staff_file
from p2pledger.custodian.staff.last_usable import TABLE
from p2pledger.custodian.staff.list_file import FALLBACK_MS, StaffListReader
from p2pledger.custodian.staff.list_report import report_on
from p2pledger.custodian.staff.list_rules import read_rules
from p2pledger.custodian.staff.staff_list import ListedPerson, read_staff
from p2pledger.primitives.errors import InvalidInput, Unavailable
from p2pledger.service.database.errors import DatabaseError
from p2pledger.service.database.store import Store
from p2pledger.wallet.keyring import Custodian

DAY_MS = 24 * 3_600_000
NOW_MS = 1_801_353_600_000
"""2027-01-31T00:00Z."""
NURSE = ListedPerson("nurse", None, None)


def scim(*users: Any, **more: Any) -> str:
    return json.dumps({"Resources": users, **more})


def anna(column: str, value: str) -> ListedPerson | None:
    return read_staff(f"subject,role,until,{column}\nanna,nurse,,{value}\n").employee("anna", NOW_MS)


@pytest.mark.parametrize(
    "value",
    [
        *("", "no", "No.", "FALSE", "0", "N", "none", "-", "n/a", "not allowed", "\uff4e\uff4f"),
        *('"no, ended"', "Revoked", "inactive", "\\N", "FALSO", "hamis", "нет", "tbd", "?", "#N/A", "North Wing"),
    ],
)
def test_only_a_known_yes_allows_breaking_the_glass(value: str) -> None:
    assert anna("emergency", value) == NURSE


@pytest.mark.parametrize("value", ["yes", "VERDADERO", "Sì", "1", "emergency room", "ward", "ER"])
def test_a_yes_names_the_emergency_group_as_it_is_written(value: str) -> None:
    assert anna("Emergency", value) == ListedPerson("nurse", None, value)


@pytest.mark.parametrize(
    ("column", "admits", "denies"),
    [
        ("Active", "TRUE", "no"),
        ("accountEnabled", "yes", ""),
        ("Locked", "false", "yes"),
        ("Status", "part time", "Terminated"),
        *(("Status", "Active", one) for one in ("", "no", "0", "1", "T", "On Leave", "STAGED", "Pre-hire", "n/a")),
        ("Worker Status", "Unlocked", "Contract ended"),
        ("Employment status", "Attivo", "Désactivé"),
        *(("userAccountControl", "66048", one) for one in ("514", "528", "", "disabled")),
        ("LockedOut", "FALSO", "True"),
        *(("IsDeleted", "0", one) for one in ("1", "✓", "no longer here")),
        ("Term Date", "", "2020-01-31"),
        ("accountExpires", "9223372036854775807", "134458272000000000"),
        ("AccountExpirationDate", "2/13/2027 12:00:00 AM", "1/31/2027 12:00:00 AM"),
        ("Disabled", "NULL", "disabled"),
        ("AccountExpirationDate", "Never", "1/30/2027 11:59:59 PM"),
        ("employeeLeaveDateTime", "NULL", "2027-01-30T23:59:59Z"),
        ("Last day", "-", "30.01.2027"),
        ("End_Date", "2027-01-31", "2027-01-30"),
        ("StartDate", "2027-01-31", "2027-02-01"),
    ],
)
def test_further_columns_can_deny_access(column: str, admits: str, denies: str) -> None:
    assert anna(column, admits) is not None
    assert anna(column, denies) is None


def test_unknown_columns_and_letter_case_do_not_matter() -> None:
    staff = read_staff(
        'Name,SUBJECT,Role,Emergency contact,Until\n"A, B",Anna@City.example,Nurse,Ben,\nC,Bea,NURSE.,,\n'
    )
    assert [staff.employee(name, NOW_MS) for name in ("anna@city.example", "Bea", "bea")] == [NURSE, NURSE, None]


@pytest.mark.parametrize(
    ("until", "ends_ms"),
    [
        *((day, NOW_MS + DAY_MS) for day in ("2027-01-31", "31.01.2027", "1/31/2027", "31/01/2027", "31-Jan-2027")),
        *((instant, NOW_MS) for instant in ("2027-01-31T02:00+02:00", "2027-01-31T00:00Z")),
        *((day, NOW_MS + DAY_MS) for day in ("2027-01-31 00:00", "2027-01-31 00:00:00.000", "2027-01-31T00:00:00")),
        *((day, NOW_MS + DAY_MS) for day in ("01-31-2027", '"Jan 31, 2027"')),
        *((day, NOW_MS + DAY_MS) for day in ("1/31/2027 12:00:00 AM", "31.01.2027 00:00", "31/01/2027 0:00:00")),
        ("1/31/2027 5:00 PM", NOW_MS + 17 * 3_600_000),
        ("9999-12-31", 253_402_300_800_000),
    ],
)
def test_a_date_is_the_last_day_of_work_and_a_time_is_the_end(until: str, ends_ms: int) -> None:
    staff = read_staff(f"subject,role,until\nanna,nurse,{until}\n")
    assert [staff.employee("anna", at) is None for at in (ends_ms - 1, ends_ms)] == [False, True]


def test_each_contract_grants_only_its_own_rights_and_only_while_it_lasts() -> None:
    rows = ["anna,cook,,", "anna,nurse,2027-02-28,", "anna,nurse,2027-01-31,ER", "anna,clerk,,ward"]
    staff = read_staff("\n".join(["subject,role,until,emergency", *rows]))
    found = [staff.employee("anna", NOW_MS + days * DAY_MS) for days in (0, 1, 30)]
    assert [(one.role, one.emergency) for one in found] == [("nurse", "ER"), ("nurse", None), ("clerk", "ward")]
    assert (staff.without_role, staff.problems) == (1, ())


def test_scim_ignores_letter_case() -> None:
    nurse = [{"value": "porter"}, {"Value": "Nurse"}]
    staff = read_staff(
        scim(
            {"ExternalID": "4711", "userName": "a", "active": "True", "ROLES": [*nurse, {"value": "Emergency"}]},
            {"username": "b", "Active": False, "roles": nurse},
            {"userName": "c", "active": "False", "roles": nurse},
            {"userName": "d"},
            totalResults="4",
        )
    )
    assert (staff.contracts, staff.problems) == ({"4711": (ListedPerson("nurse", None, "emergency"),)}, ())


@pytest.mark.parametrize(
    ("row", "problem"),
    [
        ("anna,nurse,soon", "line 3: the column 'until' is not a date"),
        ("anna,nurse,#N/A", "line 3: the column 'until' is not a date"),
        ("anna,nurse,01/02/2031", "line 3: day and month could be either way round"),
        ("anna,nurse,,2020-01-31", "line 3: it has more values than the header"),
        ('"anna,nurse,', "line 3: a quotation mark is out of place"),
        (",nurse,", "line 3: the subject is missing"),
        ({"active": None}, "resource 2: active must be true or false"),
        ({"active": True, "Active": False}, "resource 2: an attribute appears twice"),
        ({"roles": "nurse"}, "roles must be an array"),
    ],
)
def test_a_doubtful_row_grants_nothing_and_costs_nobody_else(row: Any, problem: str) -> None:
    bea = {"userName": "bea", "roles": [{"value": "nurse"}]}
    is_csv = isinstance(row, str)
    staff = read_staff(f"subject,role,until\nbea,nurse,\n{row}" if is_csv else scim(bea, bea | {"userName": "a"} | row))
    assert staff.contracts == {"bea": (NURSE,)}
    assert [problem in one for one in staff.problems] == [True]


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("subject,role\n", "first line must name the columns subject, role, until"),
        ("subject,role,until\n", "names nobody"),
        ("subject,role,until\ngateway,clerk,\na,nurse,46418\nb,nurse,46419\n", "no usable row.*line 3.*not a date"),
        ("subject,role,until\n" + "a,Staff Nurse Band 5,\n" * 10, "nobody one of the ledger's roles"),
        ("subject,role,until,Until\nanna,nurse,,\n", "'until' twice"),
        ("subject,role,until,emergancy\nanna,nurse,,ward\n", "looks like 'emergency' misspelt"),
        ("subject,role,until,status\n" + "a,nurse,,A1\n" * 10, "no usable row.*line 2.*'status' is not known"),
        ('{"schemas": []}', "not a SCIM list response"),
        (scim(), "names nobody"),
        (scim({"userName": "a"}, TotalResults=2), "1 of 2 people"),
    ],
)
def test_an_unusable_list_is_refused_with_the_reason(text: str, words: str) -> None:
    with pytest.raises(InvalidInput, match=words):
        read_staff(text)


@pytest.mark.parametrize(
    ("roles", "role"),
    [
        ([{"value": json.dumps({"id": "7", "value": "nurse", "displayName": "Nursing"})}], "nurse"),
        ([{"value": "clerk"}, {"value": "physician", "primary": True}], "physician"),
        ([{"value": "clerk", "primary": "False"}, {"value": "nurse", "primary": "True"}], "nurse"),
    ],
)
def test_scim_roles_as_entra_id_sends_them(roles: list[Any], role: str) -> None:
    assert read_staff(scim({"userName": "anna", "roles": roles})).employee("anna", NOW_MS).role == role


OWN_CODES = b"""
status = { yes = ["A1", ""], no = ["part time"] }
emergency = { yes = ["north wing"], no = ["ward"] }
columns = { "Out of Service" = "blocked", "Password expires" = "ignore" }
roles = { "Staff Nurse Band 5" = "nurse" }
"""


def test_the_operator_can_list_the_hospitals_own_codes() -> None:
    rows = ["a,staff nurse band 5,,North Wing,a1,,", "b,nurse,,ward,,,", "c,nurse,,,part time,,", "d,nurse,,,A1,x,"]
    text = "\n".join(["subject,role,until,emergency,status,out_of_service,Password expires", *rows])
    staff = read_staff(text, read_rules(OWN_CODES))
    assert (staff.contracts, staff.problems) == ({"a": (ListedPerson("nurse", None, "North Wing"),), "b": (NURSE,)}, ())
    renamed = read_staff("subject,role,until\na,nurse,", read_rules(OWN_CODES))
    assert renamed.problems == ("the column 'Out of Service' of staff.toml is missing",)


@pytest.mark.parametrize(
    "text", ["[statuses]", "status = {yes = ['A'], no = ['a']}", "roles = {x = 'doctor'}", "status = {yes = 'A'}", "="]
)
def test_a_mistake_in_the_rules_is_refused(text: str) -> None:
    with pytest.raises(InvalidInput, match=r"staff\.toml"):
        read_rules(text.encode())


@pytest.mark.parametrize(
    ("column", "value", "is_reported"),
    [
        *((one, "", True) for one in ("EmplStatus", "LeaveOfAbsence", "Gültig bis", "Date de fin", "Estado", "stauts")),
        *((one, "", True) for one in ("nsAccountLock", "END_DT", "isArchived", "Untill")),
        ("Code", "Terminated", True),
        *((one, "x", False) for one in ("Department", "Gender", "Last name", "Emergency contact", "Attending")),
    ],
)
def test_a_column_that_looks_as_if_it_ends_access_is_reported(column: str, value: str, is_reported: bool) -> None:
    staff = read_staff(f"subject,role,until,{column}\nanna,nurse,,{value}\n")
    assert [repr(column) in one for one in staff.problems] == [True] * is_reported


@pytest.mark.parametrize(
    ("rows", "granted", "problems"),
    [
        (['a,nurse,,"Anna', "b,nurse,,Bea", 'c,nurse,,"Cruz, C"'], "bc", 1),
        (['a,nurse,,"Ann" Adler', 'b,nurse,,Bea "B" Berg'], "b", 1),
        (['a,nurse,,"two', 'lines"', "b,nurse,,"], "ab", 0),
        (['a,nurse,,"a note', "x,physician,,", 'ends"', "b,nurse,,"], "ab", 0),
        (['a,nurse,,"Anna', "x,physician,,", 'y,nurse,,Yan"', "b,nurse,,"], "b", 1),
    ],
)
def test_a_quotation_mark_costs_its_row_and_a_note_adds_nobody(rows: list[str], granted: str, problems: int) -> None:
    staff = read_staff("\r\n".join(["subject,role,until,display name", *rows]))
    assert ("".join(staff.contracts), len(staff.problems)) == (granted, problems)


def test_the_report_counts_the_people_with_each_value_and_what_they_may_do() -> None:
    rows = ["a,nurse,,ER,Active,x", "b,nurse,2020-01-31,ER,Active,", "c,nurse,,Wing 2,Active,", "d,nurse,,,T,"]
    text = "\n".join(["subject,role,until,emergency,status,Phone", *rows])
    report = report_on(lambda: read_staff(text), NOW_MS)
    assert {(one.column, one.value, one.people, one.allowed, one.meaning) for one in report.values} == {
        ("everybody", None, 4, 2, "may sign in"),
        ("everybody", None, 4, 1, "may break the glass"),
        ("role", "nurse", 4, 2, "gives a role"),
        ("until", None, 1, 0, "limits the period of access"),
        ("emergency", "ER", 2, 1, "may break the glass"),
        ("emergency", "", 1, 0, "may not break the glass"),
        ("emergency", "Wing 2", 1, 0, "NOT UNDERSTOOD: may not break the glass"),
        ("status", "Active", 3, 2, "may sign in"),
        ("status", "T", 1, 0, "NOT UNDERSTOOD: no access"),
        ("Phone", None, 4, 2, "ignored"),
    }
    assert "line 4" in report.problem and "line 5" in report.problem and "Wing" not in report.problem


@pytest.fixture
def tables(tmp_path: Path) -> Tables:
    return Tables(tmp_path / "office.db", Custodian.of_box_seed(bytes(16), bytes(32)))


def test_the_last_usable_list_counts_for_three_days_even_across_restarts(tmp_path: Path, tables: Tables) -> None:
    path = tmp_path / "staff.csv"

    def anna_at(now_ms: int) -> ListedPerson | None:
        return StaffListReader().usable(path, tables, now_ms).employee("anna", now_ms)

    with pytest.raises(Unavailable):
        anna_at(0)
    path.write_text("subject,role,until\nanna,nurse,\n")
    assert anna_at(0) == NURSE
    path.write_text("")
    assert anna_at(NOW_MS) == anna_at(NOW_MS + FALLBACK_MS - 1) == NURSE
    with pytest.raises(Unavailable):
        anna_at(NOW_MS + FALLBACK_MS)


@pytest.mark.parametrize("is_retried", [True, False])
def test_a_new_list_counts_while_it_cannot_be_saved_and_is_the_fallback_later(
    tmp_path: Path, tables: Tables, monkeypatch: pytest.MonkeyPatch, is_retried: bool
) -> None:
    path, reader = tmp_path / "staff.csv", StaffListReader()
    path.write_text("subject,role,until\nanna,nurse,\nbea,nurse,\n")
    assert reader.employee(path, tables, "bea", NOW_MS) is not None
    path.write_text("subject,role,until\nanna,nurse,\n")
    monkeypatch.setattr(spool, "WAIT_S", 0.01)
    with closing(sqlite3.connect(tables.location.file)) as locker:
        locker.execute("BEGIN IMMEDIATE")
        for one in (reader, StaffListReader()):
            assert [one.employee(path, tables, name, NOW_MS) for name in ("anna", "bea")] == [NURSE, None]
    monkeypatch.undo()
    if is_retried:
        reader.try_saving(tables)
        reader = StaffListReader()
    path.write_text("")
    assert [reader.employee(path, tables, name, NOW_MS) for name in ("anna", "bea")] == [NURSE, None]


@contextmanager
def refusing_writes(*stores: Store) -> Iterator[None]:
    with ExitStack() as stack:
        for store in stores:
            stack.enter_context(patch.object(store, "transaction", side_effect=DatabaseError("the disk is full")))
        yield


def read_while_unwritable(path: Path, tables: Tables, *names: str) -> StaffListReader:
    """Return a process's reader that has read a new list of these nurses, and could not save it."""
    path.write_text("subject,role,until\n" + "".join(f"{name},nurse,\n" for name in names))
    reader = StaffListReader()
    tables.check()
    with refusing_writes(tables):
        reader.current(path, tables)
    return reader


@pytest.mark.parametrize("order", [1, -1])
def test_a_list_that_is_saved_late_replaces_only_an_older_one(tmp_path: Path, tables: Tables, order: int) -> None:
    path = tmp_path / "staff.csv"
    readers = [read_while_unwritable(path, tables, "anna", "bea"), read_while_unwritable(path, tables, "anna")]
    path.write_text("")
    for reader in readers[::order]:
        reader.try_saving(tables)
    for reader in readers:
        assert [reader.employee(path, tables, name, NOW_MS) for name in ("anna", "bea")] == [NURSE, None]


def test_a_list_that_is_saved_late_does_not_replace_one_of_release_0_4_0(tmp_path: Path, tables: Tables) -> None:
    path = tmp_path / "staff.csv"
    reader = read_while_unwritable(path, tables, "anna", "bea")
    tables.put(TABLE, {b"text": b"subject,role,until\nanna,nurse,\n", b"rules": b"", b"unusable since": b""})
    path.write_text("")
    assert [reader.employee(path, tables, name, NOW_MS) for name in ("anna", "bea")] == [NURSE, None]


def test_a_list_that_loses_to_a_fast_clock_is_saved_at_its_next_use(tmp_path: Path, tables: Tables) -> None:
    path = tmp_path / "staff.csv"
    reader = read_while_unwritable(path, tables, "anna")
    tables.put(TABLE, {b"text": b"subject,role,until\nanna,nurse,\nbea,nurse,\n", b"read at": b"9" * 20})
    reader.try_saving(tables)
    reader.current(path, tables)
    path.write_text("")
    assert [reader.employee(path, tables, name, NOW_MS) for name in ("anna", "bea")] == [NURSE, None]


def test_a_list_that_is_saved_late_does_not_prolong_the_three_days(tmp_path: Path, tables: Tables) -> None:
    path = tmp_path / "staff.csv"
    vault_service, staff_server = (read_while_unwritable(path, tables, "anna") for _ in range(2))
    path.write_text("")
    assert vault_service.employee(path, tables, "anna", NOW_MS) == NURSE
    with pytest.raises(Unavailable):
        staff_server.usable(path, tables, NOW_MS + FALLBACK_MS)


def test_a_usable_list_ends_a_failed_export_although_it_is_saved_late(tmp_path: Path, tables: Tables) -> None:
    path = tmp_path / "staff.csv"
    tables.put(TABLE, {b"unusable since": b"1", b"read at": b"9" * 20})  # The clock was wrong then.
    reader = read_while_unwritable(path, tables, "anna")
    path.write_text("")
    assert reader.employee(path, tables, "anna", NOW_MS) == NURSE


def nurses(reader: StaffListReader, path: Path, tables: Tables, now_ms: int = NOW_MS) -> list[str]:
    return [name for name in ("anna", "bea") if reader.employee(path, tables, name, now_ms)]


@pytest.fixture
def path(tmp_path: Path, tables: Tables) -> Path:
    """Return the path of a list with Anna and Bea, which the database has saved."""
    (path := tmp_path / "staff.csv").write_text("subject,role,until\nanna,nurse,\nbea,nurse,\n")
    StaffListReader().current(path, tables)
    return path


def test_a_list_that_the_database_refused_is_the_fallback_after_a_restart(path: Path, tables: Tables) -> None:
    read_while_unwritable(path, tables, "anna")
    path.write_text("")
    with refusing_writes(tables):
        assert nurses(StaffListReader(), path, tables) == ["anna"]
    assert nurses(StaffListReader(), path, tables) == ["anna"]
    StaffListReader().try_saving(tables)
    assert [*StaffListReader().last_usable(tables).contracts] == ["anna"]
    assert tables.local.count(TABLE) == 0


@pytest.mark.parametrize("has_new_list", [True, False])
def test_a_failed_export_waits_only_once_for_a_locked_database(
    path: Path, tables: Tables, monkeypatch: pytest.MonkeyPatch, has_new_list: bool
) -> None:
    reader = read_while_unwritable(path, tables, "anna") if has_new_list else StaffListReader()
    path.write_text("")
    monkeypatch.setattr(spool, "WAIT_S", 0.01)
    with (
        closing(sqlite3.connect(tables.location.file)) as locker,
        patch.object(tables, "transaction", wraps=tables.transaction) as writes,
    ):
        locker.execute("BEGIN IMMEDIATE")
        for one in (reader, reader, StaffListReader()):
            assert nurses(one, path, tables) == (["anna"] if has_new_list else ["anna", "bea"])
        assert writes.call_count <= 1


def test_the_three_days_run_while_the_database_takes_no_writes(path: Path, tables: Tables) -> None:
    path.write_text("")
    with refusing_writes(tables):
        for now_ms in (NOW_MS, NOW_MS + FALLBACK_MS - 1):
            assert nurses(StaffListReader(), path, tables, now_ms) == ["anna", "bea"]
        with pytest.raises(Unavailable, match="unusable"):
            nurses(StaffListReader(), path, tables, NOW_MS + FALLBACK_MS)
    StaffListReader().try_saving(tables)
    with pytest.raises(Unavailable, match="unusable"):
        nurses(StaffListReader(), path, tables, NOW_MS + FALLBACK_MS)


def test_an_export_that_works_again_ends_a_failure_that_the_database_never_saw(path: Path, tables: Tables) -> None:
    reader, text = StaffListReader(), path.read_text()
    with refusing_writes(tables):
        for content in ("", text):
            path.write_text(content)
            nurses(reader, path, tables)
    reader.try_saving(tables)
    path.write_text("")
    assert nurses(reader, path, tables, NOW_MS + FALLBACK_MS) == ["anna", "bea"]


def test_a_running_service_bridges_a_failed_export_on_a_full_disk(path: Path, tables: Tables) -> None:
    reader = StaffListReader()
    tables.local.location.file.write_text("SQLite cannot even open the spool on a full disk")
    with refusing_writes(tables):
        for content in ("subject,role,until\nanna,nurse,\n", ""):
            path.write_text(content)
            assert nurses(reader, path, tables) == ["anna"]
    reader.try_saving(tables)
    assert nurses(StaffListReader(), path, tables) == ["anna"]
    with pytest.raises(Unavailable, match="unusable"):
        nurses(StaffListReader(), path, tables, NOW_MS + FALLBACK_MS)


def test_a_list_that_only_another_process_saw_is_not_the_fallback_once_it_is_undone(path: Path, tables: Tables) -> None:
    vault_service, staff_server, both = StaffListReader(), StaffListReader(), path.read_text()
    path.write_text(without_bea := "subject,role,until\nanna,nurse,\n")
    vault_service.current(path, tables)
    path.write_text(both)
    staff_server.current(path, tables)
    path.write_text(without_bea)
    vault_service.try_saving(tables)
    vault_service.current(path, tables)
    path.write_text("")
    assert nurses(vault_service, path, tables) == ["anna"]


def test_a_list_in_the_spool_counts_as_waiting(path: Path, tables: Tables) -> None:
    reader = read_while_unwritable(path, tables, "anna")
    assert spool.waiting(tables) == 1
    reader.try_saving(tables)
    assert spool.waiting(tables) == 0


def test_the_spooled_copy_is_encrypted(path: Path, tables: Tables) -> None:
    read_while_unwritable(path, tables, "rosalind.franklin")
    spool_file = tables.local.location.file
    assert tables.local.count(TABLE)
    assert all(b"rosalind" not in one.read_bytes() for one in spool_file.parent.glob(f"{spool_file.name}*"))


def test_the_spooled_copy_keeps_its_format(tmp_path: Path, tables: Tables) -> None:
    old = {b"text": b"subject,role,until\nanna,nurse,\nbea,nurse,\n", b"read at": b"9"}
    tables.put(TABLE, old)
    tables.local.put("last usable staff list, as seen", old)
    tables.local.put(TABLE, {b"text": b"subject,role,until\nanna,nurse,\n", b"read at": b"8"})
    assert nurses(StaffListReader(), tmp_path / "missing.csv", tables) == ["anna"]


def test_the_stored_copy_keeps_its_format(tmp_path: Path, tables: Tables) -> None:
    assert TABLE == "last usable staff list"
    tables.put(TABLE, {b"text": b"subject,role,until\nanna,nurse,\n", b"unusable since": b"1801353600000"})
    assert StaffListReader().usable(tmp_path / "missing.csv", tables, NOW_MS).get("anna") == (NURSE,)
    with pytest.raises(Unavailable):
        StaffListReader().usable(tmp_path / "missing.csv", tables, NOW_MS + FALLBACK_MS)


@pytest.mark.parametrize(
    "data",
    [
        "subject,role,until,display name\nmüller,nurse,,Jürgen\n".encode("cp1252"),
        b"subject,role,until,display name\nb,nurse,,B" + b"\x81\xc3\n" + "müller,nurse,,Jürgen\n".encode(),
        "subject,role,until,display name\nmüller,nurse,,Jürgen\nb,nurse,,\ud800B\n".encode("utf-16", "surrogatepass"),
    ],
)
def test_windows_1252_is_read_and_a_bad_byte_costs_no_other_row(tmp_path: Path, tables: Tables, data: bytes) -> None:
    (tmp_path / "staff.csv").write_bytes(data)
    assert StaffListReader().current(tmp_path / "staff.csv", tables).employee("müller", NOW_MS).name == "Jürgen"


def test_a_list_above_the_limit_is_refused_as_too_long(
    tmp_path: Path, tables: Tables, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(staff_file, "LIST_BYTES_MAX", 100)
    (tmp_path / "staff.csv").write_text("subject,role,until\n" + "üüüüüü,nurse,\n" * 10)
    with pytest.raises(InvalidInput, match="longer than the limit of 100 bytes"):
        StaffListReader().current(tmp_path / "staff.csv", tables)


def test_the_rules_count_without_a_restart_and_are_part_of_the_fallback(tmp_path: Path, tables: Tables) -> None:
    path, reader = tmp_path / "staff.csv", StaffListReader()
    path.write_text("subject,role,until,status\nanna,nurse,,A1\n")
    assert reader.employee(path, tables, "anna", NOW_MS) is None
    for rules in ("status.yes = ['A1']", "status.yes = ["):
        (tmp_path / "staff.toml").write_text(rules)
        assert reader.employee(path, tables, "anna", NOW_MS) == NURSE


@pytest.mark.parametrize(
    ("title", "cells", "is_reported"),
    [
        ("Slutdato", ("", "31.01.2020"), True),
        ("Furloughed", ("no", "yes"), True),
        ("Geboortedatum", ("1980-03-14", "1955-01-01"), False),
        ("Room", ("", "2.14"), False),
    ],
)
def test_a_column_in_any_language_that_may_end_access_is_reported(title, cells, is_reported):
    rows = "".join(f"person{number},nurse,,{cell}\n" for number, cell in enumerate(cells))
    assert bool(read_staff(f"subject,role,until,{title}\n{rows}").problems) == is_reported
