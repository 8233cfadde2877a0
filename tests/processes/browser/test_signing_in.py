"""A patient whose browser has lost its data signs in with her passkey, or has had to choose another way back."""

from collections.abc import Iterator

import pytest
from playwright.sync_api import expect

from p2pledger.custodian.wallet_recovery.wallet_copies import COPIES
from p2pledger.demo.participants import A, B
from p2pledger.demo.staff import tables_of
from tests.processes.browser.conftest import Visit
from tests.processes.browser.hospital import Hospital, hospital_in
from tests.processes.browser.test_joining import LOCKED_OUT, allows, finds, joins, phone, reads_allergies, staff
from tests.processes.browser.visitor import Visitor

__all__ = ["phone", "staff"]
pytestmark = [pytest.mark.pages, pytest.mark.timeout(600)]

IN_STORE = """([action, names]) => new Promise((done) => indexedDB.open('p2pledger').onsuccess = ({target}) => {
    const store = target.result.transaction('kept', 'readwrite').objectStore('kept')
    const requests = names.map((name) => store[action](name))
    store.transaction.oncomplete = () => done(requests.map((one) => one.result))
})"""


@pytest.fixture(scope="module")
def hospital(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hospital]:
    with hospital_in(tmp_path_factory.mktemp("signing-in"), rules=4, validators=2) as running:
        yield running


def copies_of(hospital: Hospital) -> dict[bytes, bytes]:
    return dict(tables_of(hospital.world.stage, A).all(COPIES))


def waits_for_new_copy(patient: Visitor, hospital: Hospital, before: dict[bytes, bytes]) -> None:
    for _ in range(600):
        if copies_of(hospital) != before:
            return
        patient.page.wait_for_timeout(100)
    raise AssertionError("the vault got no new copy")


def signs_in(patient: Visitor) -> None:
    patient.loses_site_data()
    patient.press("Sign in with my passkey")
    patient.sees("Complete up to")


def shows_code(clerk: Visitor, number: str) -> None:
    finds(clerk, number)
    clerk.press("Show the code")


def test_the_passkey_brings_back_the_current_wallet_and_the_browsers_notes(
    hospital: Hospital, phone: Visit, staff: Visit
) -> None:
    patient, clerk, of_others = phone(), staff("desk"), copies_of(hospital).keys()
    patient.press("Sign in with my passkey")
    patient.can_use("No passkey answered")
    joins(patient, clerk, hospital.admits("Fidel_Bins"))
    clerk.page.close()
    signs_in(patient)
    before = copies_of(hospital)
    allows(patient, f"Staff of {B}")
    patient.sees("has been told")
    waits_for_new_copy(patient, hospital, before)
    patient.go("People I trust")
    patient.type("Your name", "Patricia")
    patient.press("Continue")
    patient.type("Name of a person", "Adelheid")
    patient.press("Add this person")
    patient.sees("Send the link to Adelheid")
    patient.go("This device")
    patient.go("Choose your way back in")
    patient.press("Store the copy now")  # It is stored by itself too, but the page does not say when.
    patient.sees_heading("Your passkey gets you back in")
    assert not any(b"Adelheid" in one or len(one) % 4096 for one in copies_of(hospital).values())

    signs_in(patient)
    patient.go("People I trust")
    patient.sees("Send the link to Adelheid")
    patient.go("This device")
    patient.can_use("You can sign in again with your passkey")
    before = copies_of(hospital).keys() - of_others
    patient.press("Lock out my other devices")
    patient.sees(f"Your old phone is locked out at {A}.")
    assert before and not before & copies_of(hospital).keys(), "the lost device's passkey finds nothing"

    patient.loses_site_data()
    patient.press("I lost my phone")
    patient.can_use("Use my passkey")
    patient.press("Use my passkey")
    patient.can_use("You will get a new passkey")
    patient.press("Lock out the old phone")
    patient.sees(f"Your old phone is locked out at {A}.")

    signs_in(patient)
    patient.misses(LOCKED_OUT)
    patient.go("Who may look")
    expect(patient.page.locator(".cards h2")).to_have_text([f"Staff of {B}"])
    reads_allergies(patient)


def test_a_patient_of_an_earlier_release_is_offered_a_passkey_and_a_lost_copy_is_stored_again(
    hospital: Hospital, phone: Visit, staff: Visit
) -> None:
    patient, tables = phone(), tables_of(hospital.world.stage, A)
    joins(patient, staff("desk"), hospital.admits())
    patient.page.evaluate(IN_STORE, ["delete", ["copyKey", "copied"]])  # Release 0.3.0 stored all but these.
    patient.page.reload()
    patient.can_use("you cannot sign in again yet")
    patient.go("Choose your way back in")
    patient.can_use("Two ways back")
    patient.press("Set up the passkey")
    patient.can_use("If this browser forgets you")
    signs_in(patient)

    patient.page.goto("about:blank")
    tables.put(COPIES, dict.fromkeys(copies_of(hospital), bytes(4096)))
    spoiled = copies_of(hospital)
    patient.page.goto(hospital.portal)
    waits_for_new_copy(patient, hospital, spoiled)
    signs_in(patient)

    patient.loses_site_data()
    tables.put(COPIES, spoiled)
    patient.press("Sign in with my passkey")
    patient.can_use(f"no usable answer from {A}")
    assert patient.page.evaluate(IN_STORE, ["get", ["wallet"]]) == [None]


def test_without_prf_she_chooses_a_way_back_before_the_record_is_hers(
    hospital: Hospital, visit: Visit, staff: Visit
) -> None:
    patient, clerk, before = visit(hospital.portal), staff("desk"), copies_of(hospital)
    patient.gets_passkeys(has_prf=False)
    shows_code(clerk, hospital.admits())
    link = clerk.shown_qr_code()
    patient.follows(link)
    patient.press("Claim my record")
    patient.sees("The passkey did not work.")
    patient.unlocks("Claim my record")
    patient.can_use("You need one of these")
    patient.follows(link)  # Starting again is no way around it.
    patient.unlocks("Claim my record")
    patient.sees("You need one of these")
    clerk.misses("The patient has joined")
    patient.press("Let the desk help")
    patient.sees("Complete up to")
    patient.go("This device")
    patient.sees("Do not let the desk help")
    assert copies_of(hospital) == before, "a hospital could guess a password, so it never gets such a wallet"

    patient.press("Do not let the desk help")
    patient.unlocks("Do not let the desk help")
    patient.sees("The desk cannot move my access")
    patient.press("Lock out my other devices")
    patient.unlocks("Lock out my other devices")
    patient.sees("You need one of these")  # Her new keys have no backup.
    patient.press("Make a paper backup")
    patient.unlocks("Show my words")
    patient.sees("Write down these 24 words")
    words = patient.page.locator("ol.words li").all_inner_texts()
    patient.press("I have written them down")
    for label in patient.page.locator("label").all():
        label.fill(words[int(label.inner_text().split()[-1]) - 1])
    patient.press("Continue")
    patient.sees("Your backup is ready")
    patient.press("Continue")
    patient.sees("Complete up to")
