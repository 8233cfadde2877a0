"""A patient of two hospitals writes a note, has a record corrected, and downloads her record as FHIR and as PDF."""

import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from fhir.resources.R4B.bundle import Bundle
from playwright.sync_api import Browser, expect

from p2pledger.demo.participants import A, B
from p2pledger.demo.staff import OFFICER, PATIENT_NUMBER, PRACTITIONER
from tests.processes.browser import charts
from tests.processes.browser.hospitals import Hospitals, two_hospitals
from tests.processes.browser.visitor import SCREENSHOTS, Visitor
from web.build import SOURCES, node

pytestmark = [pytest.mark.pages, pytest.mark.timeout(900)]

RESULTS = 210
"""More than one page of a gateway's answer."""
LINES = ("Dr Weber: stop apixaban.", "Łukasz zażółć, Ελένη, Ирина: ≥ 5 mg", "لدي حساسية من البنسلين", "青霉素过敏")
READ_PDF = """
const { getDocument } = await import('pdfjs-dist/legacy/build/pdf.mjs')
const pdf = await getDocument({ url: process.argv[1], verbosity: 0 }).promise
const pictures = (node) => (node.alt ? [node.alt] : (node.children ?? []).flatMap(pictures))
for (let number = 1; number <= pdf.numPages; number++) {
  const page = await pdf.getPage(number)
  console.log((await page.getTextContent()).items.map((one) => one.str + (one.hasEOL ? ' ' : '')).join(''))
  console.log(...pictures(await page.getStructTree()).map((text) => `[picture: ${text}]`))
}"""


@pytest.fixture(scope="module")
def started(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hospitals]:
    with two_hospitals(browser, tmp_path_factory.mktemp("rights"), RESULTS) as found:
        yield found


@pytest.fixture
def hospitals(started: Hospitals) -> Iterator[Hospitals]:
    yield started
    for context in started.browser.contexts:
        print(*(page.inner_text("body")[:2500] for page in context.pages))  # Shown if the test has failed.
        context.close()
    assert started.problems == []


def with_open_records(hospitals: Hospitals) -> Visitor:
    patient = hospitals.patient()
    patient.page.set_viewport_size({"width": 390, "height": 800})
    patient.go("My records")
    patient.unlocks("Open my records")
    for allergen in ("Penicillin", "Latex"):
        patient.sees(allergen)
    return patient


def saves(patient: Visitor, button: str) -> Path:
    path = patient.saves(button)
    if SCREENSHOTS:
        shutil.copy(path, SCREENSHOTS)
    return path


def text_of(pdf: Path) -> str:
    """Read a PDF with PDF.js, which did not write it."""
    command = [node()[0], "--input-type=module", "--eval", READ_PDF, pdf]
    return " ".join(subprocess.run(command, cwd=SOURCES, capture_output=True, text=True, check=True).stdout.split())


def writes_a_note(hospitals: Hospitals, patient: Visitor) -> None:
    patient.press("Write a note")
    patient.choose(A)
    patient.type("Your note", "\n".join(LINES))
    patient.can_use("Nobody is alerted")
    patient.press("Add the note")
    patient.sees(f"Your note is now in your records at {A}")
    patient.sees("Note by the patient")

    doctor = hospitals.doctor(A)
    doctor.type("Patient's number", PATIENT_NUMBER)
    doctor.press("Find the patient")
    row = doctor.page.get_by_role("row").filter(has_text=LINES[0])
    expect(row.get_by_role("rowheader")).to_contain_text(re.compile("^Note by the patient.*From the patient"))
    doctor.press("Note by the patient")
    doctor.can_use("Note by the patient, not by a clinician")
    doctor.page.context.close()


def downloads_everything(patient: Visitor) -> None:
    patient.press("Download")
    file = saves(patient, "Whole record as FHIR")
    patient.can_use("The file has")
    assert "incomplete" not in file.name
    Bundle.model_validate_json(file.read_bytes())
    entries = {one["fullUrl"]: one["resource"] for one in json.loads(file.read_bytes())["entry"]}
    held = {
        one["agent"][0]["who"]["display"]: {entries[target["reference"]]["id"] for target in one["target"]}
        for one in entries.values()
        if one["resourceType"] == "Provenance"
    }
    for hospital, allergen in ((A, "Penicillin"), (B, "Latex")):
        assert {one["id"] for one in (*charts.chart("", allergen), *charts.results(RESULTS))} <= held[hospital]
    assert any(name.startswith("patient-note-") for name in held[A])

    text = text_of(saves(patient, "Summary as PDF"))
    expected = ("Erika Müller", "Penicillin", "Latex", "Apixaban", "No clinician has reviewed", "From the patient")
    pictures = (f"[picture: {line}]" for line in LINES[2:])
    assert [one for one in (*expected, *LINES[:2], *pictures, "Lines with this mark") if one not in text] == []
    assert "Records may be missing" not in text


def is_told_of_a_silent_hospital(hospitals: Hospitals, patient: Visitor) -> None:
    second = re.compile(re.escape(urlsplit(hospitals.world.addresses[B]).netloc))
    patient.page.route(second, lambda route: route.abort())
    file = saves(patient, "Whole record as FHIR")
    patient.can_use(f"{B} did not answer")
    bundle = json.loads(file.read_bytes())
    assert "incomplete" in file.name
    assert bundle["entry"][0]["resource"]["issue"][0]["details"]["text"].startswith(f"{B} did not answer")
    patient.page.reload()
    patient.unlocks("Open my records")
    patient.press("Download")
    text = text_of(saves(patient, "Summary as PDF"))
    assert f"Records may be missing: {B} did not answer" in text
    assert "Penicillin" in text
    assert "None recorded" not in text


def test_her_note_is_marked_for_the_doctor_and_her_downloads_are_whole_or_say_so(hospitals: Hospitals) -> None:
    patient = with_open_records(hospitals)
    writes_a_note(hospitals, patient)
    downloads_everything(patient)
    is_told_of_a_silent_hospital(hospitals, patient)


def test_a_correction_reaches_the_officer_of_that_hospital_and_is_answered(hospitals: Hospitals) -> None:
    patient = with_open_records(hospitals)
    for allergen in ("Latex", "Penicillin"):
        patient.page.get_by_role("row").get_by_role("button", name=allergen).click()
        patient.unfolds("Ask for a correction")
        patient.type("What is wrong", f"{allergen} gave me only a rash.")
        if allergen == "Latex":
            patient.can_use("will have it checked")
        patient.press("Send the request")
        patient.sees("Your request has arrived")
        patient.press("Close")

    officer = hospitals.visit(hospitals.consoles[B].replace(PRACTITIONER, OFFICER))
    officer.go("Complaints and corrections")
    officer.sees("AllergyIntolerance/Latex")
    officer.misses("Penicillin")
    officer.choose("Corrected")
    officer.type("Answer to the patient", "Dr Keller has changed the reaction.")
    officer.can_use("Latex gave me only a rash")
    officer.press("Send the answer")
    officer.sees("The patient can now read your answer")

    patient.press("Corrections")
    patient.sees("An answer is due by")
    patient.sees("The record was corrected")
    patient.can_use("Dr Keller has changed the reaction")
