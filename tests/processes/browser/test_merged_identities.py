"""A patient has a duplicate at each of two hospitals, and every screen shows its records or says that it lacks them.

The tests share one consortium, and run in order: the last one claims the duplicates.
"""

import json
from collections.abc import Iterator
from operator import methodcaller

import pytest
from playwright.sync_api import Browser, expect

from p2pledger.client.patients import patient_status
from p2pledger.custodian.emergency.store import CAPSULES
from p2pledger.demo.participants import A, B, now_ms
from p2pledger.demo.staff import PATIENT_NUMBER, tables_of
from p2pledger.health.enrolment.merges import PatientMerge
from p2pledger.primitives.durations import DAY_MS
from p2pledger.records.emergency import seal_summary
from p2pledger.wallet.enrolment import custodial_persona, enrol_patients, offer_claim
from p2pledger.wallet.keyring import PersonKeys
from tests.processes.browser import charts
from tests.processes.browser.hospitals import SECOND_NUMBER, Hospitals, two_hospitals
from tests.processes.browser.test_chart import breaks_the_glass, finds, row
from tests.processes.browser.test_one_chart import hospitals, looks
from tests.processes.browser.test_rights import saves, with_open_records
from tests.support.ledger.ledger import id16

__all__ = ["hospitals"]
pytestmark = [pytest.mark.pages, pytest.mark.timeout(900)]
DUPLICATES = {A: id16("arrival at the vault"), B: id16("arrival at the server")}
ALLERGENS = {"Penicillin": A, "Iodine": A, "Latex": B, "Morphine": B}
RETIRED_NUMBER = "9001"


def staff_of(hospitals: Hospitals, name: str) -> PersonKeys:
    keys = hospitals.world.stage.organisations[name]
    return PersonKeys(keys.organisation, keys.organisation, keys.account, keys.custodian.box)


def add_duplicate(hospitals: Hospitals, name: str, allergen: str) -> None:
    """File an allergy for an unidentified arrival, who also has an emergency note, and merge her with the patient."""
    stage, pid, region = hospitals.world.stage, DUPLICATES[name], hospitals.region
    keys, patient = stage.organisations[name], stage.patient[name]
    arrival = custodial_persona(keys.custodian, pid)
    unknown = charts.person("arrival", RETIRED_NUMBER, "Unknown") | {"birthDate": "1900-01-01"}
    records = [unknown, charts.allergy(allergen) | {"patient": {"reference": "Patient/arrival"}}]
    hospitals.world.acts(staff_of(hospitals, name), lambda ledger: ledger.submit(enrol_patients(keys.custodian, [pid])))
    if name == A:
        hospitals.import_identifier(A, region.city.record_numbers, RETIRED_NUMBER, arrival)
        hospitals.ingest(arrival, charts.bundle(records))
        for author, text, made_ms in ((patient, b"An older note", 1), (arrival, b"Her newest note", now_ms())):
            place = keys.organisation, stage.cluster.founding.chain, keys.custodian.box.public
            tables_of(stage, A).put(CAPSULES, {author.did: seal_summary(author, *place, text, made_ms)})
    else:
        hospitals.import_identifier(B, region.lakeside.upstream, "arrival", arrival)
        link = {"type": "replaces", "other": {"reference": "Patient/arrival"}}
        for record in (*records, charts.person("erika", SECOND_NUMBER) | {"link": [link]}):
            hospitals.upstream.put(record)
    hospitals.world.acts(staff_of(hospitals, name), lambda ledger: ledger.submit(PatientMerge(patient.did, pid)))
    assert hospitals.world.acts(staff_of(hospitals, name), lambda ledger: patient_status(ledger, pid)).merged


@pytest.fixture(scope="module")
def started(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hospitals]:
    with two_hospitals(browser, tmp_path_factory.mktemp("merged"), results=3, are_connected=True) as found:
        add_duplicate(found, A, "Iodine")
        add_duplicate(found, B, "Morphine")
        yield found


@pytest.mark.parametrize("console", [A, B])
def test_an_emergency_opens_every_identity_and_both_notes(hospitals: Hospitals, console: str) -> None:
    """The second hospital has no shared identifier for her, so its doctor scans her emergency card."""
    doctor, card = hospitals.doctor(console), ",".join(hospitals.world.stage.patient[one].did.hex() for one in (A, B))
    breaks_the_glass(doctor, PATIENT_NUMBER if console == A else card)
    for allergen, hospital in ALLERGENS.items():
        expect(doctor.page.get_by_role("row").filter(has_text=allergen)).to_have_count(1)
        expect(row(doctor, allergen)).to_contain_text(hospital)
    notes = doctor.page.get_by_role("region", name="The patient's emergency note")
    expect(notes).to_contain_text(["Her newest note", "An older note"])
    for text in ("Loading…", "Incomplete", "missing from this summary", "Erika Unknown", "1900"):
        doctor.misses(text)
    looks(doctor, "Erika Müller", "merged-emergency")


def test_the_retired_number_opens_the_survivors_records(hospitals: Hospitals) -> None:
    doctor = hospitals.doctor(A)
    breaks_the_glass(doctor, RETIRED_NUMBER)
    for allergen in ("Penicillin", "Iodine"):
        expect(row(doctor, allergen)).to_be_visible()


def test_a_doctor_is_told_of_a_duplicate_that_no_consent_opens(hospitals: Hospitals) -> None:
    hospitals.permit(B, A, is_sensitive=False)
    doctor = hospitals.doctor(A)
    finds(doctor, PATIENT_NUMBER)
    for allergen in ("Penicillin", "Latex"):
        doctor.sees(allergen)
    for name in (A, B):
        doctor.sees(f"{name} has merged a second record with this patient's")
    for text in ("Loading…", "Iodine", "Morphine"):
        doctor.misses(text)
    looks(doctor, "closed to you", "merged-closed")


def test_the_patient_is_told_of_her_duplicates_and_reads_them_once_she_has_claimed_them(hospitals: Hospitals) -> None:
    patient, stage = with_open_records(hospitals), hospitals.world.stage
    for name in (A, B):
        patient.sees(f"{name} keeps a second record")
    looks(patient, "Ask at its desk for access", "merged-unclaimed")
    for name, pid in DUPLICATES.items():
        offer, code = offer_claim(stage.organisations[name].custodian, pid, now_ms() + DAY_MS)
        hospitals.world.acts(staff_of(hospitals, name), methodcaller("submit", offer))
        patient.follows(f"{hospitals.world.addresses[A]}#claim={code}")
        patient.unlocks("Claim my record")
        patient.sees("Claimed this")

    patient = with_open_records(hospitals)
    for allergen in ALLERGENS:
        patient.sees(allergen)
    for text in ("Loading…", "keeps a second record", "missing from this summary", "Erika Unknown"):
        patient.misses(text)
    looks(patient, "Iodine", "merged-claimed")
    patient.press("Download")
    entries = json.loads(saves(patient, "Whole record as FHIR").read_bytes())["entry"]
    assert {one["resource"].get("id") for one in entries} >= {*ALLERGENS}
