"""The newcomer's, the officer's and the operator's tasks in `p2pledger demo --pages`, without a terminal."""

from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Locator, expect

from p2pledger.demo.front_door import COMPLAINT, PASSWORD, PATIENT_NUMBERS
from p2pledger.demo.participants import AGENCY, MEMBERS, A, B
from p2pledger.demo.portal import DOCTOR
from p2pledger.demo.staff import NURSE, OFFICER, PEOPLE, PRACTITIONER
from tests.processes.browser.demo import Demo, can_use_anywhere, running_demo
from tests.processes.browser.visitor import Visitor

pytestmark = pytest.mark.pages

WRITTEN = "Found without papers; <b>which</b> medicines?"


@pytest.fixture(scope="module")
def started(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Demo]:
    with running_demo(browser, tmp_path_factory.mktemp("demo")) as demo:
        yield demo


@pytest.fixture
def demo(started: Demo) -> Iterator[Demo]:
    started.script_errors.clear()
    yield started
    for context in started.browser.contexts:
        print(*(page.inner_text("body")[:2000] for page in context.pages))  # Shown if the test has failed.
        context.close()
    assert started.script_errors == []


def item(visitor: Visitor, text: str) -> Locator:
    return visitor.page.get_by_role("listitem").filter(has_text=text).first


def searches(visitor: Visitor, text: str) -> None:
    visitor.type("Height or hash", text)
    visitor.press("Search")


def test_a_newcomer_watches_the_network_and_searches_it(demo: Demo) -> None:
    newcomer = demo.visit()
    page = newcomer.page
    expect(page.get_by_text("Voting", exact=True)).to_have_count(4)
    expect(page.get_by_text("Primary", exact=True)).to_have_count(1)
    expect(page.get_by_role("table", name="Open proposals")).to_contain_text(AGENCY)
    newest = page.get_by_role("table", name="Blocks").locator("tbody th").first
    expect(newest).not_to_have_text(newest.inner_text())
    newcomer.sees("in blocks 1 to")
    can_use_anywhere(newcomer, "The ledger is running.")

    page.get_by_role("table", name="Transactions").get_by_role("link").first.click()
    can_use_anywhere(newcomer, "This block contains the transaction")
    title, block_hash = page.locator("h1").inner_text(), page.locator("dd code").first.inner_text()
    searches(newcomer, "1")
    expect(page.locator("h1")).to_have_text("Block 1")
    searches(newcomer, block_hash.upper())
    expect(page.locator("h1")).to_have_text(title)
    assert sum(name in page.locator("dl").inner_text() for name, _ in MEMBERS) >= 3
    searches(newcomer, "0" * 64)
    newcomer.can_use("Nothing was found in blocks 1 to")
    searches(newcomer, "<b>Bins</b>")
    newcomer.sees("or a hash of 64 characters")
    can_use_anywhere(demo.visit("de-DE"), "Das Register läuft.")


def test_each_role_is_one_button_away(demo: Demo) -> None:
    demo.patient().sees(f"{A}: Complete up to")
    demo.staff("Doctor", A).sees("Patient's number")
    clerk = demo.staff("Front desk")
    clerk.type("Patient's number", PATIENT_NUMBERS[B])
    clerk.press("Find")
    clerk.sees("Fidel Bins")
    demo.staff("Privacy officer").sees("Reason given")
    can_use_anywhere(demo.staff("Operator"), "Nothing is wrong.")


def test_an_emergency_is_named_reported_reviewed_answered_and_exported(demo: Demo) -> None:
    """The doctor works at the other hospital and has a new browser, so his name has to travel."""
    doctor, name = demo.staff("Doctor", A), PEOPLE[PRACTITIONER]
    doctor.sees("Patient's number")
    doctor.go("In an emergency")
    doctor.type("Written reason", WRITTEN)
    doctor.type("Patient's number", PATIENT_NUMBERS[A])
    doctor.press("Break the glass")
    doctor.sees(f"Records from {A} and {B}.")
    for fact in ("Lisinopril", "5.9 mmol/L"):
        expect(doctor.page.get_by_role("row").filter(has_text=fact).first).to_contain_text(B)
    doctor.misses("Loading…")
    doctor.page.set_viewport_size({"width": 1280, "height": 800})
    doctor.can_use(f"Records from {A} and {B}.")
    expect(doctor.page.get_by_text("Critical value: Potassium 5.9 mmol/L")).to_be_in_viewport(ratio=1)
    expect(doctor.page.get_by_role("row").filter(has_text="Difficult intubation").first).to_be_in_viewport(ratio=1)
    for title in ("Allergies", "Alerts, directives and implants", "Medicines", "Problems"):
        expect(doctor.page.get_by_role("region", name=title, exact=True)).to_be_in_viewport(ratio=1)

    patient = demo.patient()
    patient.renews_until(f"{name}, {A}")
    expect(patient.page.get_by_role("listitem").filter(has_text=DOCTOR).last).to_contain_text("Opened up to 7 records")
    patient.renews()  # The accesses at the two hospitals may be in different blocks.
    entries = patient.page.get_by_role("listitem").filter(has_text=name).filter(has_text="allergies")
    expect(entries).to_have_count(2)
    entry = entries.filter(has_text=f"Records at {B}")
    expect(entry).to_contain_text("Physician")
    entry.get_by_text("Why?").click()
    patient.sees(WRITTEN)
    entry.get_by_text("Which records?").click()
    patient.type("Your password", PASSWORD)
    patient.press("Show their names")
    expect(entry).to_contain_text("Potassium")
    expect(entry).to_contain_text("Your device has checked this list against the ledger")
    entry.get_by_text("recognise this").click()
    patient.type("What seems wrong?", "I was in <i>Łódź</i> that day.")
    can_use_anywhere(patient, "Send to the privacy officer")
    patient.press("Send to the privacy officer")
    expect(entry).to_contain_text("You reported this on")

    officer = demo.staff("Privacy officer")
    reviews(officer, name)
    answers(officer, name)
    searches_the_log(officer, name)
    officer.go("Disclosures")
    officer.sees("Accounting to print")
    officer.type("Patient's number", PATIENT_NUMBERS[B])
    assert officer.saves("Save the file").read_bytes().startswith(b"%PDF")

    patient.renews()
    expect(entry).to_contain_text(f"{PEOPLE[OFFICER]} answered on")
    expect(entry).to_contain_text("He mistyped the number.")
    can_use_anywhere(patient, "complain to your data protection authority")
    patient.go("Block this person")
    choice = patient.page.get_by_role("radio", name=name)
    expect(choice).to_have_count(1)  # His browser and his key at the gateway are joined once their groups have loaded.
    choice.check()


def test_an_officer_finds_a_search_by_name_in_a_german_console(demo: Demo) -> None:
    doctor = demo.staff("Doctor")
    doctor.type("Patient's number", "fidel")
    doctor.press("Find the patient")
    doctor.sees("Matches: 1")

    officer = demo.visit("de-CH")
    officer.go("Datenschutz")
    can_use_anywhere(officer, "Dringendstes zuerst")
    officer.go("Suchen")
    officer.type("Patientennummer", PATIENT_NUMBERS[B])
    officer.press("Suchen")
    expect(officer.page.get_by_role("row").filter(has_text="fidel")).to_contain_text(PEOPLE[PRACTITIONER])
    can_use_anywhere(officer, "Wer Patienten nach Name")
    officer.go("Zugriffe")
    officer.page.get_by_role("row").filter(has_text="erlaubt").get_by_role("button").last.click()
    can_use_anywhere(officer, "Behandlung (TREAT)")


def reviews(officer: Visitor, doctor: str) -> None:
    review = item(officer, WRITTEN)
    for fact in ("Fidel Bins (2001)", doctor, f"Physician, {A}"):
        expect(review).to_contain_text(fact)
    item(officer, DOCTOR).get_by_text("List the records").click()
    can_use_anywhere(officer, "Medication request, 1977-11-01")
    review.get_by_label("Not justified").check()
    review.get_by_label("Findings").fill("Another patient was meant.")
    review.get_by_role("button", name="sign").click()
    officer.sees("Your decision is on the ledger")


def answers(officer: Visitor, doctor: str) -> None:
    officer.go("Complaints")
    complaint = item(officer, "I was in <i>Łódź</i> that day.")
    expect(complaint).to_contain_text(doctor)
    complaint.get_by_label("Not justified").check()
    complaint.get_by_label("Answer to the patient").fill("He mistyped the number.")
    can_use_anywhere(officer, "Accesses that patients do not recognise")
    complaint.get_by_role("button", name="Send the answer").click()
    officer.sees("can now read your answer")
    officer.press("Open")
    officer.sees(COMPLAINT)
    officer.misses("Łódź")
    officer.press("Answered")
    officer.can_use("He mistyped the number.")


def searches_the_log(officer: Visitor, doctor: str) -> None:
    officer.go("Access log")
    officer.page.get_by_role("row").filter(has_text="Not justified").get_by_role("button").click()
    can_use_anywhere(officer, "Another patient was meant.")
    officer.type("Employee", "keller")
    officer.press("Search")
    officer.sees("3 accesses")
    officer.misses(doctor)
    assert officer.saves("Export as CSV").read_text().count(DOCTOR) == 3
    officer.type("Patient's number", PATIENT_NUMBERS[B])
    officer.choose("Only emergencies")
    officer.type("Last day", officer.page.evaluate("new Date().toLocaleDateString('sv')"))
    officer.press("Search")
    officer.sees("1 access")
    officer.type("Last day", "2020-01-01")
    officer.press("Search")
    officer.sees("0 accesses")
    officer.type("Employee", "nobody")
    officer.press("Search")
    officer.sees("No employee has this name")


def test_a_deletion_is_requested_and_decided_without_a_file(demo: Demo) -> None:
    patient = demo.patient()
    patient.go("My records")
    patient.type("Your password", PASSWORD)
    patient.press("Open my records")
    patient.sees("Discharge summary")
    can_use_anywhere(patient, "Anaphylaxis")
    for record in ("Lisinopril", "Essential hypertension"):
        patient.press(record)
        patient.choose("Mark for deletion")
        patient.press("Close")
    patient.press("Ask for deletion")
    patient.sees("The hospital has received the list")

    officer = demo.staff("Privacy officer")
    officer.sees("Most urgent first")
    officer.go("Deletions")
    asked, earlier = item(officer, "2 records, requested"), item(officer, "1 record, requested")
    asked.get_by_label("Delete, but keep some").check()
    asked.get_by_label("Keep Condition").check()
    asked.get_by_label("cannot be undone").check()
    earlier.get_by_label("Refuse").check()
    can_use_anywhere(officer, "Deleting 1 record")
    for request in (earlier, asked):
        request.get_by_label("Legal basis").select_option("retention-law")
        request.get_by_role("button", name="Record the decision").click()
    officer.can_use(f"Accepted in part by {PEOPLE[OFFICER]}")
    expect(earlier).to_have_count(0)
    patient.page.reload()
    patient.sees("Being deleted. A part is kept.")
    patient.sees("Refused.")


def test_a_waiting_device_moves_on_when_the_operator_approves_it(demo: Demo) -> None:
    nurse = demo.staff("Operator")
    nurse.press("Sign out")
    nurse.press("Sign in")
    nurse.go(PEOPLE[NURSE])
    nurse.press("Ask for approval")
    nurse.sees("is waiting for approval")
    operator = demo.staff("Operator")
    operator.go("Devices")
    operator.press("Approve")
    nurse.sees("Patient's number")


def test_records_open_while_the_hospitals_own_node_is_stopped(demo: Demo) -> None:
    newcomer = demo.visit()
    item(newcomer, B).get_by_role("button", name="Stop this node").click()
    try:
        expect(item(newcomer, B)).to_contain_text("No answer")
        demo.staff("Operator").sees("p2pledger start")
        doctor = demo.staff("Doctor")
        doctor.type("Patient's number", PATIENT_NUMBERS[B])
        doctor.page.keyboard.press("Enter")
        doctor.sees("Anaphylaxis")
    finally:
        newcomer.press("Start this node")
    newcomer.sees("1 node may fail.")


def test_the_chain_survives_its_primary_and_stalls_without_a_quorum(demo: Demo) -> None:
    newcomer = demo.visit()
    switch = demo.address.replace("?network", f"demo/nodes/{B}/stop")
    assert newcomer.page.request.post(switch).status == 403, "only the demo's own page may stop a node"
    first = item(newcomer, "Primary").get_by_role("heading").inner_text()
    item(newcomer, first).get_by_role("button", name="Stop this node").click()
    expect(item(newcomer, first)).to_contain_text("No answer")
    expect(item(newcomer, "Primary")).not_to_contain_text(first)
    newcomer.sees("If one more node fails")
    expect(newcomer.page.get_by_role("table", name="Blocks").locator("tbody tr").first).not_to_contain_text(first)
    newcomer.press("Stop this node")
    can_use_anywhere(newcomer, "The ledger has stalled.")
    for left in (1, 0):
        newcomer.press("Start this node")
        expect(newcomer.page.get_by_role("button", name="Start this node")).to_have_count(left)
    newcomer.sees("1 node may fail.")
