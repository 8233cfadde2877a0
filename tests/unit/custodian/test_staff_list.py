"""Staff lists as personnel systems export them: a denial is always understood, and a doubtful row grants nothing."""

import json
from pathlib import Path
from typing import Any

import pytest

from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.service.staff_file import FALLBACK_MS, TABLE, StaffListReader
from p2pledger.custodian.service.staff_list import ListedPerson, read_staff
from p2pledger.primitives.errors import InvalidInput, Unavailable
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
        *('"no, ended"', "Revoked", "inactive", "\\N"),
    ],
)
def test_no_is_not_an_emergency_group(value: str) -> None:
    assert anna("emergency", value) == NURSE


@pytest.mark.parametrize("value", ["yes", "North Wing", "ER"])
def test_other_text_names_an_emergency_group(value: str) -> None:
    assert anna("Emergency", value) == ListedPerson("nurse", None, value)


@pytest.mark.parametrize(
    ("column", "admits", "denies"),
    [
        ("Active", "TRUE", "no"),
        ("accountEnabled", "yes", ""),
        ("Locked", "false", "yes"),
        ("Status", "part time", "Terminated"),
        ("Status", "", "no"),
        ("Status", "1", "0"),
        ("Worker Status", "Extended", "Contract ended"),
        ("Employment status", "n/a", "Resigned"),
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
        *((instant, NOW_MS) for instant in ("2027-01-31T02:00+02:00", "2027-01-31T00:00Z", "2027-01-31 00:00")),
        *((day, NOW_MS + DAY_MS) for day in ("01-31-2027", '"Jan 31, 2027"')),
        *((instant, NOW_MS) for instant in ("1/31/2027 12:00:00 AM", "31.01.2027 00:00", "31/01/2027 0:00:00")),
        ("1/31/2027 5:00 PM", NOW_MS + 17 * 3_600_000),
        ("9999-12-31", 253_402_300_800_000),
    ],
)
def test_a_date_is_the_last_day_of_work_and_a_time_is_the_end(until: str, ends_ms: int) -> None:
    staff = read_staff(f"subject,role,until\nanna,nurse,{until}\n")
    assert [staff.employee("anna", at) is None for at in (ends_ms - 1, ends_ms)] == [False, True]


def test_each_contract_grants_only_its_own_rights_and_only_while_it_lasts() -> None:
    rows = ["anna,cook,,", "anna,nurse,2027-02-28,", "anna,nurse,2027-01-31,ER", "anna,clerk,,desk"]
    staff = read_staff("\n".join(["subject,role,until,emergency", *rows]))
    found = [staff.employee("anna", NOW_MS + days * DAY_MS) for days in (0, 1, 30)]
    assert [(one.role, one.emergency) for one in found] == [("nurse", "ER"), ("nurse", None), ("clerk", "desk")]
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
        ('subject,role,until,emergency\na,nurse,,"ward\nb,nurse,,\n', "not a valid CSV table"),
        ('{"schemas": []}', "not a SCIM list response"),
        (scim(), "names nobody"),
        (scim({"userName": "a"}, TotalResults=2), "1 of 2 people"),
    ],
)
def test_an_unusable_list_is_refused_with_the_reason(text: str, words: str) -> None:
    with pytest.raises(InvalidInput, match=words):
        read_staff(text)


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


def test_the_stored_copy_keeps_its_format(tmp_path: Path, tables: Tables) -> None:
    assert TABLE == "last usable staff list"
    tables.put(TABLE, {b"text": b"subject,role,until\nanna,nurse,\n", b"unusable since": b"1801353600000"})
    assert StaffListReader().usable(tmp_path / "missing.csv", tables, NOW_MS).get("anna") == (NURSE,)
    with pytest.raises(Unavailable):
        StaffListReader().usable(tmp_path / "missing.csv", tables, NOW_MS + FALLBACK_MS)
