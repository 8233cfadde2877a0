"""The desk decides about records that may be one person."""

import pytest
from playwright.sync_api import expect

from p2pledger.custodian.patients.admissions import Admissions
from p2pledger.custodian.patients.details import Demographics, PatientRecord
from p2pledger.custodian.patients.enrolment_rows import EnrolmentRows
from p2pledger.custodian.patients.merges import MergeRows
from p2pledger.custodian.patients.reviews import ReviewRows
from p2pledger.demo.participants import A
from p2pledger.demo.staff import tables_of
from p2pledger.primitives.crypto import sha256
from tests.processes.browser.hospital import hospital_in
from tests.processes.browser.test_joining import staff  # noqa: F401

pytestmark = [pytest.mark.pages, pytest.mark.timeout(600)]
MRN, NATIONAL = "https://city.example/mrn", "urn:oid:2.999.1"
ADMITTED = (
    ("1001", "Müller-Lüdenscheidt, Anna Maria", "1980-03-14", "756.1234.5678.97"),
    ("1002", "Roth, Bert", "1955", "756.1234.5678.97"),
    ("1003", "Vos, Cem", "1991-07-02", "756.1"),
    ("1004", "Vos, Cem", "1991-07-02", "756.2"),
)


@pytest.fixture(scope="module")
def hospital(tmp_path_factory):
    with hospital_in(tmp_path_factory.mktemp("duplicates"), modes=["overlay"], validators=1) as running:
        yield running


def test_a_clerk_tells_two_people_apart_and_merges_a_duplicate(hospital, staff):  # noqa: F811
    stage = hospital.world.stage
    tables, custodian = tables_of(stage, A), stage.organisations[A].custodian
    with tables.transaction() as rows:
        pids = [
            Admissions(EnrolmentRows(rows, custodian)).admit(
                PatientRecord([(MRN, number), (NATIONAL, national)], Demographics(name, born), frozenset({MRN}))
            )
            for number, name, born, national in ADMITTED
        ]
    clerk = staff("desk")
    clerk.press("Show the list")
    clerk.can_use("Pairs to decide: 2")
    shared, namesakes = (clerk.page.locator("section.card", has_text=name) for name in ("Roth, Bert", "Vos, Cem"))
    expect(shared.locator("td", has_text="756.1234.5678.97")).to_have_count(2)
    clerk.page.route("**/desk/decide", lambda route: route.fulfill(json={"needsForm": True}), times=1)
    shared.get_by_role("button", name="They are two people").click()
    clerk.can_use("Add the scan of the form")
    shared.get_by_label("Add the scan").set_input_files({"name": "form.pdf", "mimeType": "", "buffer": b"signed"})
    shared.get_by_role("button", name="They are two people").click()
    clerk.sees("Pairs to decide: 1")
    namesakes.get_by_label("I have checked").check()
    clerk.press("Merge the records")
    clerk.can_use("Pairs to decide: 0")
    with tables.reading() as rows:
        assert [MergeRows(rows).group(pid) for pid in pids[::2]] == [[], [pids[3]]]
        assert ReviewRows(rows).find(*pids[:2]).document == sha256(b"signed")


def test_a_clerk_chooses_among_the_patients_who_have_a_number(hospital, staff):  # noqa: F811
    stage = hospital.world.stage
    records = (
        PatientRecord([(MRN, "7001")], Demographics("Ott, Ann", "1980-03-15"), frozenset({MRN})),
        PatientRecord(
            [(MRN, "7002"), (NATIONAL, "7001"), ("urn:lab", "7003")],
            Demographics("Aydın, Deniz", "1962-11-30"),
            frozenset({MRN}),
        ),
    )
    with tables_of(stage, A).transaction() as rows:
        for record in records:
            Admissions(EnrolmentRows(rows, stage.organisations[A].custodian)).admit(record)
    clerk = staff("desk")
    clerk.page.get_by_label("Patient's number").fill("7001")
    clerk.press("Find")
    clerk.can_use("Several patients have this number")
    clerk.page.get_by_role("region", name="Ann Ott").get_by_role("button").click()
    clerk.can_use("Has not joined yet")
    expect(clerk.page.get_by_role("heading", name="Ann Ott")).to_be_visible()
    clerk.press("Next patient")
    clerk.page.get_by_label("Patient's number").fill("7003")
    clerk.press("Find")
    clerk.can_use("7003 is another of this patient's numbers")
    clerk.press("New patient with the number 7003")
    clerk.can_use("No record has this number")
