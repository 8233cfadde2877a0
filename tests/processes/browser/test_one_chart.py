"""A doctor's one summary from two hospitals, of which one has a vault and the other a FHIR server with a gateway.

The tests share one consortium, and run in order: later ones add permissions and a policy, and stop services.
"""

import re
import signal
from collections import Counter
from collections.abc import Iterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Locator, expect

from p2pledger.custodian.emergency.journal import ENTRIES
from p2pledger.custodian.emergency.reasons import EmergencyReasons
from p2pledger.custodian.service.database import tables_beside
from p2pledger.demo.participants import A, B, client_of
from p2pledger.demo.staff import CLERK, OFFICER, PATIENT_NUMBER, PRACTITIONER, tables_of
from tests.processes.browser import charts
from tests.processes.browser.hospitals import Hospitals, two_hospitals
from tests.processes.browser.test_chart import breaks_the_glass, finds, row, section
from tests.processes.browser.visitor import SCREENSHOTS, Visitor
from tests.processes.browser.world import run
from tests.support.health.policy_world import TWO_PHYSICIANS

pytestmark = [pytest.mark.pages, pytest.mark.timeout(900)]
NOTE = "Call my daughter Zoë"
SENSITIVE = {"security": [{"system": f"{charts.TERMS}v3-Confidentiality", "code": "R"}]}


@pytest.fixture(scope="module")
def started(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hospitals]:
    with two_hospitals(browser, tmp_path_factory.mktemp("whole"), results=3, are_connected=True) as found:
        yield found


@pytest.fixture
def hospitals(started: Hospitals) -> Iterator[Hospitals]:
    started.problems.clear()
    yield started
    for context in started.browser.contexts:
        print(*(page.inner_text("body")[:2500] for page in context.pages))  # Shown if the test has failed.
        context.close()
    assert started.problems == []


def reviews(hospitals: Hospitals) -> Counter[str]:
    """Count the emergency accesses that wait for a review, by the hospital whose records they opened."""
    stage = hospitals.world.stage

    async def count() -> Counter[str]:
        async with AsyncExitStack() as stack:
            waiting = await (await client_of(stack, stage, stage.organisations[A].account, A)).reviews()
        return Counter(name for one in waiting for name in (A, B) if one.pid == stage.patient[name].did)

    return run(count)


def sees_both(doctor: Visitor) -> None:
    expect(row(doctor, "Penicillin")).to_contain_text(A)
    expect(row(doctor, "Latex")).to_contain_text(B)
    doctor.sees(f"Records from {A} and {B}.")
    doctor.misses("Loading…")
    doctor.misses("Not asked")
    doctor.misses("Incomplete")


def refreshes(doctor: Visitor) -> None:
    with doctor.page.expect_websocket():
        doctor.press("Refresh")
    doctor.misses("Refreshing…")


def alert(doctor: Visitor, text: str) -> Locator:
    return doctor.page.get_by_role("alert").filter(has_text=text)


def looks(doctor: Visitor, text: str, name: str) -> None:
    for width in (390, 1280):
        doctor.page.set_viewport_size({"width": width, "height": 900})
        if SCREENSHOTS:
            doctor.page.screenshot(path=Path(SCREENSHOTS, f"{name}-{width}.png"), full_page=True)
        assert doctor.page.evaluate("document.documentElement.scrollWidth <= innerWidth")
    doctor.can_use(text)


def prints(doctor: Visitor) -> str:
    """Return the text that the browser would print."""
    page = doctor.page
    if SCREENSHOTS:
        page.pdf(path=Path(SCREENSHOTS, "summary.pdf"), format="A4")
    page.emulate_media(media="print")
    page.evaluate("dispatchEvent(new Event('beforeprint'))")
    text = page.inner_text("body")
    page.evaluate("dispatchEvent(new Event('afterprint'))")
    page.emulate_media(media="screen")
    return text


def test_one_broken_glass_opens_both_hospitals_and_is_reviewed_at_each(hospitals: Hospitals) -> None:
    """The doctor's hospital has no gateway of its own. He also gets the patient's note, and prints the summary."""
    stage, patient = hospitals.world.stage, hospitals.patient()
    patient.sees(f"{B}: Complete up to")
    patient.go("Emergency")
    assert patient.shown_qr_code() == ",".join(stage.patient[name].did.hex() for name in (A, B))
    patient.type("Allergies, medicines", NOTE)
    patient.press("Send to my hospitals")
    looks(patient, f"Your note is at {A} and {B}.", "card")

    brand = {"medicationCodeableConcept": {"text": "Eliquis"}, "dateAsserted": "2024-05-02"}
    hospitals.upstream.put(charts.record("MedicationStatement", "brand", status="not-taken", **brand))
    doctor = hospitals.doctor(A)
    breaks_the_glass(doctor, PATIENT_NUMBER)
    sees_both(doctor)
    expect(section(doctor, "Medicines")).to_contain_text(re.compile("under another name.*Eliquis Not taken"))
    looks(doctor, NOTE, "emergency")
    expect(doctor.page).to_have_title(re.compile("Erika Müller.*1001"))
    assert reviews(hospitals).keys() == {A, B}
    for name in (A, B):
        kept = run(EmergencyReasons(tables_of(stage, name)).of, stage.patient[name].did)
        assert len(kept) == reviews(hospitals)[name] and all("arrhythmia" in one for one in kept)

    expect(section(doctor, "Problems")).to_contain_text(B)
    doctor.press("More records")
    section(doctor, "Vaccinations").get_by_role("button", name="Load").click()
    expect(section(doctor, "Vaccinations")).to_contain_text("None recorded.")
    doctor.press("Timeline")
    printed = prints(doctor)
    for fact in ("Erika Müller", f"Records from {A} and {B}", "As of", "Dr Jonas Weber", NOTE, "Warfarin", "Family"):
        assert fact in printed
    assert "Refresh" not in printed
    expect(section(doctor, "Timeline")).to_be_visible()


def test_an_emergency_chart_refreshes_whole_and_is_one_review_at_each_hospital(hospitals: Hospitals) -> None:
    """The doctor's hospital has the gateway, and he has scanned the emergency card."""
    stage, doctor, earlier = hospitals.world.stage, hospitals.doctor(B), reviews(hospitals)
    breaks_the_glass(doctor, ",".join(stage.patient[name].did.hex() for name in (A, B)))
    sees_both(doctor)
    opened = reviews(hospitals) - earlier
    assert opened[A] == 1 and opened[B] <= 4, "three searches, and one access for the patient's note"

    secrets = [charts.observation("laboratory", f"{at}-8", f"Secret at {at}", 0, meta=SENSITIVE) for at in (1, 2)]
    hospitals.ingest(stage.patient[A], charts.bundle([charts.allergy("Amoxicillin"), secrets[0]]))
    for record in charts.allergy("Iodine"), secrets[1]:
        hospitals.upstream.put(record)
    refreshes(doctor)
    for text, hospital in {"Amoxicillin": A, "Secret at 1": A, "Iodine": B, "Secret at 2": B}.items():
        expect(row(doctor, text)).to_contain_text(hospital)
    sees_both(doctor)
    doctor.misses("Open with emergency access")

    officer = hospitals.visit(hospitals.consoles[B].replace(PRACTITIONER, OFFICER))
    whole = f"first of {opened[B] + 3} accesses"
    officer.renews_until(whole)
    opening = officer.page.get_by_role("listitem").filter(has_text=whole).filter(has_text=f"Physician, {B}")
    expect(opening.get_by_text("arrhythmia")).to_have_count(1)
    looks(officer, whole, "review")
    opening.get_by_text("List the records").click()
    headings = opening.locator("details li.heading")
    on_first_page = headings.count()
    opening.get_by_role("button", name="Next").click()
    expect(headings).to_have_count(opened[B] + 3 - on_first_page)
    opening.get_by_label("Justified", exact=True).check()
    opening.get_by_label("Findings").fill("The ward confirms it.")
    opening.get_by_role("button", name="sign").click()
    officer.sees("Your decision is on the ledger")
    assert reviews(hospitals)[B] == earlier[B]


def test_the_consulting_room_shows_one_summary_once_the_patient_agrees(hospitals: Hospitals) -> None:
    doctor = hospitals.doctor(A)
    finds(doctor, PATIENT_NUMBER)
    doctor.unfolds(f"May be missing: {B}")
    doctor.sees(f"Asked without a result: {B}.")
    doctor.sees("Penicillin")
    doctor.misses("Latex")

    doctor.go("With the patient")
    patient = hospitals.patient()
    patient.sees(f"{B}: Complete up to")
    patient.scans(doctor)
    patient.sees(B)
    patient.unlocks("I allow this")
    sees_both(doctor)
    looks(doctor, "Permission given", "room")
    letter = section(doctor, "Letters and reports").get_by_role("row").filter(has_text=B)
    letter.get_by_role("button", name="Operation note").click()
    doctor.sees("Page 1 of 2")


def test_a_second_signature_opens_another_hospitals_server(hospitals: Hospitals) -> None:
    hospitals.upstream.put(charts.observation("laboratory", "2-6", "Confidential test", 0, meta=SENSITIVE))
    hospitals.permit(B, reader=A, is_sensitive=True)
    hospitals.adopt(TWO_PHYSICIANS)
    hospitals.make_clerk_a_physician(A)
    colleague = hospitals.visit(hospitals.consoles[A].replace(PRACTITIONER, CLERK))
    colleague.sees("Patient's number or name")
    colleague.go("Second signature")

    doctor = hospitals.doctor(A)
    finds(doctor, PATIENT_NUMBER)
    sees_both(doctor)
    doctor.misses("Confidential test")
    asking = section(doctor, f"Second signature, {B}")
    asking.get_by_label("Colleague").select_option(CLERK)
    asking.get_by_role("button", name="Ask to confirm").click()
    colleague.press("Confirm")
    expect(row(doctor, "Confidential test")).to_contain_text(B)


def test_a_hospital_that_is_down_is_named_and_the_note_still_opens(hospitals: Hospitals) -> None:
    hospitals.region.lakeside.stop("vault", by=signal.SIGKILL)
    doctor = hospitals.doctor(A)
    breaks_the_glass(doctor, PATIENT_NUMBER)
    expect(row(doctor, "Penicillin")).to_be_visible()
    expect(alert(doctor, f"{B} did not answer.")).to_be_in_viewport()
    expect(section(doctor, "Allergies")).to_contain_text(f"Incomplete: records from {B}")
    doctor.misses("Loading…")
    looks(doctor, f"Records from {A}.", "down")
    assert f"{B} did not answer." in prints(doctor)

    hospitals.region.city.stop("vault", by=signal.SIGKILL)
    doctor.press("Close the chart")
    breaks_the_glass(doctor, PATIENT_NUMBER)
    expect(alert(doctor, f"{A} did not answer.")).to_be_visible()
    assert not re.search(r"127\.0\.0\.1|refused|Sign in again", doctor.page.inner_text("main"))
    doctor.press("Open the emergency note")
    looks(doctor, NOTE, "all-down")
    assert tables_beside(hospitals.world.stage.cluster.member(A).layout.emergency).count(ENTRIES) == 1
