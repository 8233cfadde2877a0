"""The clinical summary for doctors and patients, from a vault and from an upstream FHIR server.

CHART_RESULTS sets the number of laboratory values. With `-s`, the tests print how long the summary took to appear.
"""

import os
import re
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import Browser, Locator, expect

from p2pledger.demo.participants import A, B
from p2pledger.demo.r4_server import sample
from p2pledger.demo.staff import PATIENT_NUMBER
from tests.processes.browser import charts
from tests.processes.browser.hospitals import SECOND_NUMBER, Hospitals, two_hospitals
from tests.processes.browser.visitor import SCREENSHOTS, Visitor

pytestmark = [pytest.mark.pages, pytest.mark.timeout(900)]  # The first test also starts both hospitals.

RESULTS = int(os.environ.get("CHART_RESULTS", "1100"))
ALLERGENS = {A: "Penicillin", B: "Latex"}
at_both = pytest.mark.parametrize("hospital", [A, B], ids=["vault", "upstream"])


@pytest.fixture(scope="module")
def started(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hospitals]:
    with two_hospitals(browser, tmp_path_factory.mktemp("hospitals"), RESULTS) as found:
        yield found


@pytest.fixture
def hospitals(started: Hospitals) -> Iterator[Hospitals]:
    started.problems.clear()
    yield started
    for context in started.browser.contexts:
        print(*(page.inner_text("body")[:2500] for page in context.pages))  # Shown if the test has failed.
        context.close()
    assert started.problems == []


def section(visitor: Visitor, name: str) -> Locator:
    return visitor.page.get_by_role("region", name=name, exact=True)


def row(visitor: Visitor, text: str) -> Locator:
    return visitor.page.get_by_role("row").filter(has_text=text).first


def finds(doctor: Visitor, text: str) -> None:
    doctor.type("Patient's number", text)
    doctor.press("Find the patient")


def breaks_the_glass(doctor: Visitor, text: str) -> None:
    doctor.go("In an emergency")
    doctor.type("Written reason", "arrhythmia")
    doctor.type("Patient's number", text)
    doctor.press("Break the glass")


def waits_for_summary(visitor: Visitor, allergen: str, what: str) -> None:
    began = time.monotonic()
    expect(row(visitor, allergen)).to_contain_text(re.compile("High risk.*Severe.*Anaphylaxis"))
    expect(row(visitor, "Apixaban")).to_contain_text("2.5 mg · 2× a day")
    first_s = time.monotonic() - began
    visitor.misses("Loading…")
    print(f"{what}, {RESULTS} results: medicines after {first_s:.1f} s, all after {time.monotonic() - began:.1f} s")
    visitor.misses("Incomplete")
    expect(section(visitor, "Patient")).to_contain_text(re.compile("Alerts.*Do not resuscitate"))
    expect(row(visitor, "INR")).to_contain_text("2.4")  # All other results are newer.
    expect(row(visitor, "Potassium")).to_contain_text(re.compile("6.8 mmol/L.*Critically high.*3.5–5.1 mmol/L"))


def is_usable(visitor: Visitor, text: str, name: str) -> None:
    """Check the screen with axe at phone and desktop size, light and dark."""
    for width in (320, 1280):
        visitor.page.set_viewport_size({"width": width, "height": 800})
        visitor.can_use(text)
        for scheme in ("dark", "light") if SCREENSHOTS else ():
            visitor.page.emulate_media(color_scheme=scheme)
            is_whole = not visitor.page.get_by_role("dialog").count()
            visitor.page.screenshot(path=Path(SCREENSHOTS, f"{name}-{width}-{scheme}.png"), full_page=is_whole)


def reads_letters(visitor: Visitor) -> None:
    section(visitor, "Letters and reports").get_by_role("button", name="Discharge summary").first.click()
    visitor.sees("Never give <b>heparin</b>.")
    visitor.page.keyboard.press("Escape")
    visitor.press("Cardiology letter")
    visitor.page.get_by_text("Review in six months").click()
    expect(visitor.page.get_by_role("cell", name="55 %").locator("s")).to_have_text("35")
    is_usable(visitor, "embedded content not shown: ECG", "html")
    assert visitor.page.evaluate("window.letterRan") is None
    visitor.page.keyboard.press("Escape")
    visitor.press("Operation note")
    visitor.press("Next page")
    expect(visitor.page.get_by_role("dialog")).to_contain_text("No complications.")
    is_usable(visitor, "Page 2 of 2", "pdf")
    visitor.page.keyboard.press("Escape")
    for more in section(visitor, "Letters and reports").get_by_role("button", name="Show more").all():
        more.click()  # With two hospitals, the oldest letters are behind it.
    visitor.press("Transfer letter")
    expect(visitor.page.get_by_role("heading", name="Problems", level=4)).to_be_visible()
    is_usable(visitor, "Type 2 diabetes", "cda")
    visitor.page.keyboard.press("Escape")


@at_both
def test_a_doctor_finds_a_patient_by_name_and_reads_the_chart(hospitals: Hospitals, hospital: str) -> None:
    doctor = hospitals.doctor(hospital)
    finds(doctor, "Muller 1957-03-04")
    doctor.sees("No patient was found.")
    finds(doctor, "muller, eri 4.3.1956")
    is_usable(doctor, "4 Mar 1956", "search")
    doctor.press("Open the chart of Erika Müller")
    waits_for_summary(doctor, ALLERGENS[hospital], f"doctor at {hospital}")
    doctor.sees("Critical value: Potassium 6.8 mmol/L")
    expect(row(doctor, "Potassium")).to_contain_text("up from 4.1 mmol/L")
    expect(doctor.page.get_by_role("img", name="Blood pressure over time").locator("canvas")).to_be_visible()
    is_usable(doctor, "148/88 mmHg", "doctor")
    section(doctor, "Vital signs").scroll_into_view_if_needed()
    expect(section(doctor, "Patient")).to_be_in_viewport()
    expect(section(doctor, "Patient")).to_contain_text(re.compile("Erika Müller.*4 Mar 1956.*No. (1001|L-77)"))

    ended = {"Aspirin": "Refuted", "Peanut": "Entered in error", "Warfarin": "Stopped"}
    assert not any(name in doctor.page.inner_text("main") for name in ended)
    for folded in doctor.page.locator("summary").all():
        folded.click()
    for name, label in ended.items():
        expect(row(doctor, name)).to_contain_text(label)
    reads_letters(doctor)
    doctor.press("More records")
    expect(section(doctor, "Vaccinations")).to_contain_text("None among the")  # Sensitive ones are not allowed.


@at_both
def test_an_emergency_opens_the_newest_results_and_then_older_ones(hospitals: Hospitals, hospital: str) -> None:
    doctor, asked = hospitals.doctor(hospital), list[str]()
    doctor.page.on("request", lambda request: asked.append(request.url))
    breaks_the_glass(doctor, PATIENT_NUMBER if hospital == A else SECOND_NUMBER)
    waits_for_summary(doctor, ALLERGENS[hospital], f"emergency at {hospital}")
    assert sum(url.endswith("/staff/gateway") for url in asked) <= 5, "each of these is an emergency access"
    expect(section(doctor, "Results")).to_contain_text(re.compile(r"are loaded \(1\d\d\)"))
    section(doctor, "Results").get_by_role("button", name="Load older entries").click()
    expect(section(doctor, "Results")).to_contain_text(re.compile(r"are loaded \([345]\d\d\)"))
    doctor.press("Potassium")
    is_usable(doctor, "Reference range: 3.5", "history")
    doctor.page.keyboard.press("Escape")
    doctor.press("More records")
    if hospital == B:
        section(doctor, "Vaccinations").get_by_role("button", name="Load").click()
    expect(section(doctor, "Vaccinations")).to_contain_text("None among the")
    doctor.unfolds(f"May be missing: {B if hospital == A else A}")
    doctor.sees(f"Not asked: {B if hospital == A else A}.")


def test_an_empty_section_is_not_confused_with_not_shown(hospitals: Hospitals) -> None:
    records = [charts.person("erika", "2002", "Sparse"), charts.allergy("Nickel"), *charts.results(3)]
    patient, doctor = hospitals.admit("2002", charts.bundle(records)), hospitals.doctor(A)
    finds(doctor, "Sparse")
    doctor.sees("No patient was found.")
    finds(doctor, "2002")
    is_usable(doctor, "Access was refused: no consent.", "refused")
    doctor.misses("Sparse")

    hospitals.allow(patient, "allergy")
    doctor.press("Close the chart")
    finds(doctor, "2002")
    expect(row(doctor, "Nickel")).to_contain_text("Risk unknown")
    for name in ("Medicines", "Results"):  # She has results and no medicines, and both look the same.
        expect(section(doctor, name)).to_have_text(f"{name} Not shown: the permission does not cover this.")
    is_usable(doctor, "Erika Sparse", "partial")
    breaks_the_glass(doctor, "2002")
    expect(section(doctor, "Medicines")).to_contain_text("None among the records")  # One hospital was not asked.


def test_a_chart_from_synthea_reads_well(hospitals: Hospitals) -> None:
    hospitals.admit("3003", sample("Fidel_Bins"))
    doctor = hospitals.doctor(A)
    breaks_the_glass(doctor, "Bins")
    doctor.press("Open the chart of")
    expect(section(doctor, "Allergies").locator("tbody tr")).to_have_count(7)
    doctor.misses("Loading…")
    is_usable(doctor, "Body Weight", "synthea")
    doctor.press("More records")
    section(doctor, "Bills and administration").get_by_role("button", name="Load").click()
    is_usable(doctor, "Visits and procedures", "synthea-more")
    doctor.misses("Loading…")
    doctor.misses("Unusual format")


def test_one_unlock_shows_both_hospitals_and_no_server_sees_both_ids(hospitals: Hospitals) -> None:
    patient, sent = hospitals.patient(), defaultdict[str, list[bytes]](list)
    page = patient.page
    page.on(
        "websocket", lambda one: one.on("framesent", lambda data: sent[urlsplit(one.url).netloc].append(bytes(data)))
    )
    page.on("request", lambda one: sent[urlsplit(one.url).netloc].append(one.post_data_buffer or b""))
    page.reload()
    patient.go("My records")
    patient.unlocks("Open my records")
    waits_for_summary(patient, "Penicillin", "patient")
    expect(row(patient, "Latex")).to_contain_text(B)
    is_usable(patient, "Erika Müller", "patient")
    reads_letters(patient)
    patient.press("More records")
    expect(section(patient, "Vaccinations")).to_contain_text("None recorded.")
    patient.press("Timeline")
    patient.type("Search the loaded entries", "anaphylaxis")
    expect(page.locator("tbody tr")).to_contain_text([A, B])
    is_usable(patient, "Older entries are not loaded yet for: Results", "timeline")

    for hospital, other in ((A, B), (B, A)):
        seen, keys = b"".join(sent[urlsplit(hospitals.world.addresses[hospital]).netloc]), hospitals.world.stage.patient
        assert keys[hospital].account in seen
        assert keys[other].account not in seen and keys[other].did not in seen


def test_one_log_and_one_list_of_permissions_name_a_silent_hospital(hospitals: Hospitals) -> None:
    for hospital in (A, B):
        doctor = hospitals.doctor(hospital)
        finds(doctor, hospitals.world.stage.patient[hospital].did.hex())
        doctor.sees(ALLERGENS[hospital])
    patient = hospitals.patient()
    for hospital in (A, B):
        patient.sees(f"{hospital}: Complete up to")
        patient.renews_until(f"Records at {hospital}")
    is_usable(patient, f"Records at {B}", "log")
    patient.go("Who may look")
    expect(patient.page.get_by_role("button", name="Stop access")).to_have_count(2)
    is_usable(patient, f"Records at {B}", "permissions")

    second = re.compile(re.escape(urlsplit(hospitals.world.addresses[B]).netloc))
    patient.page.route(second, lambda route: route.abort())
    patient.page.route_web_socket(
        second, lambda socket: socket.connect_to_server().on_message(lambda _: socket.close())
    )
    patient.page.reload()
    patient.sees(f"{B}: Nobody answers")
    patient.go("My records")
    patient.unlocks("Open my records")
    expect(row(patient, "Penicillin")).to_be_visible()
    is_usable(patient, f"Incomplete: records from {B} could not be loaded.", "silent")
    patient.misses("None recorded")
    patient.page.unroute(second)
    patient.page.get_by_role("button", name="Try again").last.click()
    expect(row(patient, "Latex")).to_be_visible()
