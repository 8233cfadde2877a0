"""The tables about identities, refused messages and restores keep opening as they were first stored."""

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from p2pledger.custodian.adt.refusals import RefusedMessage, refused_messages
from p2pledger.custodian.backup.restore_comparison import Restore, restores_of
from p2pledger.custodian.patients.deaths import DeathReport
from p2pledger.custodian.patients.details import Demographics
from p2pledger.custodian.patients.enrolment_hold import MissingPatient, missing_patients
from p2pledger.custodian.patients.enrolment_rows import PROVISIONAL, EnrolmentRows
from p2pledger.custodian.patients.reviews import Review
from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.staff.list_file import StaffListReader
from p2pledger.records.wire.enrolment_wire import DetailedEntry
from tests.unit.custodian.patients.test_enrolment_rows import CUSTODIAN, MRN, NATIONAL, SERVER


@pytest.fixture
def tables(tmp_path):
    with closing(sqlite3.connect(tmp_path / "office.db")) as store:
        store.executescript(Path(__file__).with_name("recorded_identities.sql").read_text())
    return Tables(tmp_path / "office.db", CUSTODIAN)


@pytest.mark.slow
def test_recorded_reviews_details_and_deaths(tables):
    """Records 1 and 2 share a national number and were told apart. Record 3 was split from 1, and 2 has died."""
    with tables.transaction() as rows:
        patients = EnrolmentRows(rows, CUSTODIAN)
        ann, bert, third = (patients.own((MRN, number)) for number in "123")
        shared = Review(bert, ann, "shared identifier", (NATIONAL, "n"), "m.rossi", b"f" * 32)
        assert (patients.reviews.find(ann, bert), patients.reviews.sharers((NATIONAL, "n"))) == (shared, (ann, bert))
        assert (patients.reviews.find(ann, third).reason, patients.reviews.binding(third)) == ("split", [ann])
        assert (patients.details.of(bert), patients.details.record_systems()) == (
            Demographics("Roth, Bert", "1955-01-02"),
            {MRN},
        )
        assert patients.details.update(third, Demographics("Bert Roth", "1955-01-02")) == bert
        assert patients.deaths.report(bert) == DeathReport(bert, "2026-03-01")
        patients.hold.dismiss([b"m" * 16], "m.rossi")
        (heir,) = patients.enrol(SERVER, [DetailedEntry("heir", old=((NATIONAL, "dropped"),))])
        assert patients.reviews.binding(heir.pid) == [bert]


def test_recorded_restores_and_refusals(tables):
    assert refused_messages(tables) == [RefusedMessage(1_800_000_000_000, "HIS", "77", "ADT^A40", 204, "unknown")]
    assert restores_of(tables) == [Restore(5, 1_000, 9, 2_000, is_accepted=True)]
    assert missing_patients(tables) == [MissingPatient(b"m" * 16, 7, has_wallet=True, has_restrictions=False)]
    with tables.reading() as rows:
        patients = EnrolmentRows(rows, CUSTODIAN)
        decisions = [patients.hold.decision_about(pid) for pid in (b"d" * 16, patients.own((SERVER, "arrival")))]
        assert decisions == ["dismissed by m.rossi", "enrolled by m.rossi"]
        assert [patients.identity_for(pid) for pid, _ in tables.all(PROVISIONAL)] == [patients.own((SERVER, "arrival"))]


def test_the_recorded_last_usable_staff_list_has_its_rules(tables, tmp_path):
    assert StaffListReader().employee(tmp_path / "staff.csv", tables, "anna", 0).role == "nurse"
