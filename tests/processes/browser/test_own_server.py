"""The tasks of carers, patients and doctors at the reference hospital, whose records are on its own FHIR server.

The tests share one consortium, and run in order: the last one stops the gateway.
"""

import signal
from collections.abc import Iterator
from contextlib import ExitStack

import pytest
from playwright.sync_api import Browser, expect

from p2pledger.demo.participants import A, B
from p2pledger.demo.reference import charts
from p2pledger.demo.reference.browsing import approving_devices
from p2pledger.demo.reference.clients import admission, send_adt
from p2pledger.demo.reference.hospital import Hospital
from p2pledger.demo.reference.region import Plan, Region, open_region
from p2pledger.demo.staff import CLERK, NAMED_STAFF_LIST, NURSE, OFFICER, PEOPLE, PRACTITIONER
from p2pledger.wallet.keyring import Wallet
from tests.processes.browser.browsers import PATIENCE_MS
from tests.processes.browser.charts import NATIONAL_NUMBERS
from tests.processes.browser.conftest import Visit
from tests.processes.browser.test_chart import breaks_the_glass, finds, section
from tests.processes.browser.test_joining import finds as finds_at_the_desk
from tests.processes.browser.test_joining import joins
from tests.processes.browser.test_rights import saves
from tests.processes.browser.visitor import Visitor

pytestmark = [pytest.mark.pages, pytest.mark.timeout(900)]


def known_as(national: str, chart: charts.Chart) -> charts.Chart:
    chart[0]["identifier"].append({"system": NATIONAL_NUMBERS, "value": national})
    return chart


@pytest.fixture(scope="module")
def region(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Region]:
    limits = {"request_s": 80, "decision_s": 20, "upstream_s": 60}
    national = {"vault.identifiers": NATIONAL_NUMBERS, "adt.systems.NATION^NI": NATIONAL_NUMBERS}
    plan = Plan(settings={"gateway.limits": limits, **national})
    with open_region(tmp_path_factory.mktemp("own"), plan) as found, ExitStack() as stack:
        stack.enter_context(approving_devices(found.city))
        (found.city.home / "staff.csv").write_text(NAMED_STAFF_LIST)
        stack.enter_context(approving_devices(found.lakeside))
        found.city.keep(charts.plain("1003", "Ida"))
        found.lakeside.keep(charts.plain("2003", "Ida"))
        found.city.keep(charts.summarised("1001"), known_as("900-1", charts.plain("1002")))
        found.lakeside.keep(known_as("900-1", charts.plain("2001")), known_as("900-2", charts.summarised("2002")))
        yield found


@pytest.fixture
def person(region: Region, browser: Browser, visit: Visit) -> Visit:
    """Open the console as an employee, or else the portal on a phone with passkeys. `visit` closes them."""

    def opened(employee: str = "", at: Hospital = region.city) -> Visitor:
        size = {"width": 1280 if employee else 390, "height": 800}
        page = browser.new_context(locale="en-GB", viewport=size, service_workers="block").new_page()
        page.set_default_timeout(PATIENCE_MS)
        page.goto(at.sign_in_url(employee) if employee else at.portal)
        visitor = Visitor(page, region.city.desk)
        visitor.gets_passkeys()
        return visitor

    return opened


def sees_the_document(reader: Visitor, hospital: str) -> None:
    for name, text in {"Allergies": "Penicillin", "Medicines": "Warfarin", "Problems": "Atrial fibrillation"}.items():
        expect(section(reader, name)).to_contain_text(text)
        expect(section(reader, name)).to_contain_text(hospital)
    reader.misses("Loading…")
    reader.misses("Incomplete")


def joins_lakeside(region: Region, patient: Visitor, clerk: Visitor, number: str) -> None:
    """Claim a record at Lakeside Hospital in City Hospital's portal."""
    finds_at_the_desk(clerk, number)
    clerk.press("Show the code")
    patient.follows(f"{region.city.portal}#{clerk.shown_qr_code().partition('#')[2]}")
    clerk.page.close()
    patient.press("Claim my record")
    patient.sees("Complete up to")


def appoints(patient: Visitor, carer: Visitor) -> None:
    patient.go("People I trust")
    patient.go("Let somebody act for me")
    patient.type("Your name", "Mum")
    patient.type("Their name", "Pat")
    patient.choose("Only those that are not sensitive")
    patient.press("Make the link")
    carer.follows(patient.shares("Send the link to Pat"))
    carer.press("I will do this")
    patient.follows(carer.shares("Send my answer"))
    carer.go("Continue")
    patient.choose("They read me the same code.")
    patient.press("I allow this")
    patient.sees("Pat, acting for you")
    carer.press("Check again")


def hides_her_visit(patient: Visitor) -> None:
    patient.go("Who may look")
    patient.go("Restrict access")
    patient.choose("Hide a visit from all staff")
    patient.press("Open my records")
    patient.page.get_by_role("group", name="Which visits?").get_by_role("checkbox").check()
    patient.can_use("The same as now, except the visit of")
    patient.press("Restrict this")
    patient.sees("Lift the restriction")


def test_patient_carer_and_doctor_read_and_each_opening_is_one_entry(region: Region, person: Visit) -> None:
    """The carer is enrolled at the other hospital."""
    patient, carer, clerk = person(), person(), person(CLERK)
    joins(patient, clerk, "1001")
    clerk.page.close()
    joins_lakeside(region, carer, person(CLERK, region.lakeside), "2001")
    patient.can_use("My results")
    patient.go("My medicines")
    patient.can_use("Warfarin")
    expect(section(patient, "Medicines")).to_be_in_viewport()
    patient.go("My results")
    patient.can_use("Potassium")
    patient.go("My letters")
    patient.can_use("Continuity of care document")

    appoints(patient, carer)
    carer.page.get_by_role("link", name="Records", exact=True).first.click()
    carer.press("Open the records")
    sees_the_document(carer, A)
    carer.can_use("Atrial fibrillation")
    carer.press("Download")
    assert "1001-result-0-0" in saves(carer, "Whole record as FHIR").read_text()
    carer.page.close()

    hides_her_visit(patient)
    doctor = person(PRACTITIONER)
    finds(doctor, "1001")
    doctor.sees("Penicillin")
    doctor.misses("Loading…")
    patient.go("Who looked")
    patient.renews_until(PEOPLE[PRACTITIONER])
    expect(patient.page.get_by_role("heading", name="Pat, acting for you")).to_have_count(1)
    patient.renews()
    his = patient.page.get_by_role("listitem").filter(has_text=PEOPLE[PRACTITIONER])
    patient.can_use("Kinds of records")
    expect(his).to_have_count(1)
    for absent in ("vaccinations", "treatments", "medical devices"):
        patient.misses(absent)

    doctor.go("With the patient")
    patient.scans(doctor)
    patient.can_use("I allow this")
    expect(patient.page.get_by_role("button", name="I allow this")).to_be_in_viewport(ratio=1)


def asks_for_a_deletion(patient: Visitor, officer: Visitor) -> None:
    patient.go("My results")
    patient.press("Potassium")
    patient.choose("Mark for deletion")
    patient.press("Close")
    patient.press("Ask for deletion")
    patient.can_use("Your request has arrived")

    officer.go("Deletions")
    officer.sees("Ida Sample (1003)")
    officer.can_use("Observation/1003-result-0-0")
    officer.choose("Deleted")
    officer.type("Answer to the patient", "The laboratory has removed it.")
    officer.press("Send the answer")
    officer.sees("The patient can now read your answer")
    officer.page.close()

    patient.go("My records")
    patient.press("Corrections and deletions")
    patient.can_use("The hospital says that it has deleted the record")


def test_she_asks_for_a_deletion_blocks_a_stranger_and_takes_the_block_along(region: Region, person: Visit) -> None:
    patient, clerk, nurse = person(), person(CLERK), f"{PEOPLE[NURSE]}, {A}"
    joins(patient, clerk, "1003")
    clerk.page.close()
    asks_for_a_deletion(patient, person(OFFICER))

    patient.go("Who may look")
    patient.go("Block somebody")
    for name, answer in (("Okafor", "This name was not found"), ("grace okafor", "added to the list")):
        patient.type("First and last name", name)
        patient.press("Find this person")
        patient.sees(answer)
    patient.choose(f"{nurse} (Nurse)")
    expect(patient.page.locator(".effects")).to_contain_text(nurse)
    patient.can_use("Block them")
    patient.press("Block them")
    blocked = patient.page.get_by_role("listitem").filter(has_text="Lift the block")
    expect(blocked).to_contain_text(nurse)
    assert region.city.results("1003") == ["1003-result-0-0"]
    assert region.city.results("1003", NURSE) in ([], 403)

    joins_lakeside(region, patient, person(CLERK, region.lakeside), "2003")
    patient.sees(f"For your records at {B}, you have not blocked: {nurse}")
    patient.can_use("Equal blocks at two hospitals")
    patient.press("Block them there too")
    expect(blocked.filter(has_text=f"Records at {B}")).to_contain_text(nurse)
    patient.can_use("Lift the block")
    patient.go(A)
    patient.sees("My results")
    patient.misses("you have not blocked")


def test_a_chart_that_nobody_has_read_since_her_admission_opens_at_every_way_in(region: Region, person: Visit) -> None:
    """Nobody types her record number, by which the gateway would first find her on the FHIR server."""
    city = region.city
    city.keep(charts.plain("1004", "Işık"), known_as("900-5", charts.plain("1005", "Eva")), charts.plain("1006", "Uma"))
    wallet = Wallet.load(city.join("1006").file)
    for hospital, text in ((city, "Isik Sample 14.3.1980"), (region.lakeside, "900-5 14.3.1980")):
        doctor = person(PRACTITIONER, hospital)
        doctor.sees("Patient's number")
        breaks_the_glass(doctor, text)
        if hospital is city:
            doctor.press("Open the chart of")
        doctor.sees("Potassium")
        doctor.page.close()
    patient = person()
    patient.restores(wallet.phrase)
    patient.go("My results")
    patient.sees("Potassium")


def test_an_emergency_finds_a_stranger_and_opens_without_the_own_gateway(region: Region, person: Visit) -> None:
    doctor = person(PRACTITIONER)
    doctor.sees("Patient's number")
    breaks_the_glass(doctor, "900-2 1980-03-15")
    doctor.can_use("No patient was found.")
    breaks_the_glass(doctor, "900-2 14.3.1980")
    sees_the_document(doctor, B)
    doctor.can_use("Penicillin")
    doctor.press("Close the chart")

    region.city.pid("1002")
    region.city.stop("gateway", by=signal.SIGKILL)
    breaks_the_glass(doctor, "1002")
    doctor.sees(f"Not asked: {B}.")  # Only the FHIR server has her national number, and nobody has read her chart.
    doctor.press("Close the chart")

    message = admission(charts.plain("1002")[0], region.city.authority).replace("^MR|", "^MR~900-1^^^NATION^NI|")
    assert send_adt(("127.0.0.1", region.city.ports["adt"]), message) == "AA"
    breaks_the_glass(doctor, "1002")
    doctor.sees(f"Records from {B}.")
    doctor.can_use("FHIR server cannot be reached")
