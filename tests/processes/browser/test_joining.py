"""Joining, permission in the consulting room, blocks and lost phones: without files or a terminal.

A step is a tap, a filled field, or an opened link or QR code. The device's own fingerprint prompt is not counted.
"""

import re
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from playwright.sync_api import Browser, WebSocketRoute, expect

from p2pledger.demo.participants import INSURER, A, B, enter
from p2pledger.demo.staff import PEOPLE, PRACTITIONER
from p2pledger.portal.notices.addresses import notices_location
from p2pledger.portal.notices.old_addresses import open_addresses
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code
from tests.processes.browser.browsers import PATIENCE_MS
from tests.processes.browser.conftest import Visit
from tests.processes.browser.hospital import Hospital, hospital_in
from tests.processes.browser.test_notices import Office
from tests.processes.browser.visitor import Visitor
from tests.processes.browser.world import run
from tests.unit.portal.mailbox import running_mailbox

pytestmark = [pytest.mark.pages, pytest.mark.timeout(600)]

WEBER = f"{PEOPLE[PRACTITIONER]}, {A}"
BUSY = b"\x01" + encode((30, 0, int(Code.E_BUSY), ""))
"""The frame in which a node says that it cannot take a request now."""
FORGET_NAMES = """new Promise((done) => indexedDB.open('p2pledger').onsuccess = ({target}) => {
    const store = target.result.transaction('kept', 'readwrite').objectStore('kept')
    store.delete(IDBKeyRange.bound('given/', 'given0')).onsuccess = () => done()
})"""
"""Makes a browser as ignorant of whom the permissions name as the patient's next device is."""
LOCKED_OUT = "This device is no longer recognised."


@pytest.fixture(scope="module")
def hospital(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hospital]:
    with hospital_in(tmp_path_factory.mktemp("joining")) as running:
        yield running


@pytest.fixture
def phone(hospital: Hospital, visit: Visit) -> Visit:
    """Open the portal on a new phone that has passkeys."""

    def opened(**options: object) -> Visitor:
        # Signing in asks each hospital's portal for a copy of the wallet.
        visitor = visit(hospital.portal, [one.portal for one in hospital.region.hospitals.values()], **options)
        visitor.gets_passkeys()
        return visitor

    return opened


@pytest.fixture
def staff(hospital: Hospital, browser: Browser, visit: Visit, tmp_path: Path) -> Visit:
    """Sign in with a new browser, which `visit` closes afterwards."""

    def signed_in(role: str, screen: str = "new-device") -> Visitor:
        page = browser.new_context(locale="en-GB", viewport={"width": 1280, "height": 800}).new_page()
        page.set_default_timeout(PATIENCE_MS)
        page.goto(hospital.sign_ins[role].replace("new-device", screen))
        return Visitor(page, tmp_path)

    return signed_in


def finds(clerk: Visitor, number: str) -> None:
    clerk.type("Patient's number", number)
    clerk.press("Find")
    clerk.page.get_by_label("I have checked").check()


def joins(patient: Visitor, clerk: Visitor, number: str) -> None:
    finds(clerk, number)
    if clerk.page.get_by_label("type the number again").count():
        clerk.type("type the number again", number)
    clerk.press("Show the code")
    patient.scans(clerk)
    patient.press("Claim my record")
    patient.sees("Complete up to")
    clerk.press("Next patient")


def reads_allergies(patient: Visitor) -> None:
    patient.go("My records")
    patient.press("Open my records")
    patient.sees("Allergies (7)")


def allows(patient: Visitor, whom: str) -> None:
    patient.go("Who may look")
    patient.go("Allow somebody")
    patient.choose(whom)
    patient.press("I allow this")


def test_a_patient_joins_at_the_desk_and_gets_her_record_back_there(
    hospital: Hospital, phone: Visit, staff: Visit
) -> None:
    number, clerk, old = hospital.admits("Fidel_Bins"), staff("desk"), phone()
    clerk.can_use("Help a patient to join")
    finds(clerk, number)
    expect(clerk.page.get_by_role("heading", level=1)).to_contain_text("Bins")
    clerk.can_use("Has not joined yet")
    clerk.press("Show the code")
    clerk.page.get_by_label("Patient's language").select_option("de")
    old.scans(clerk)
    clerk.can_use("Richten Sie die Kamera")
    old.can_use("This is called a passkey")
    expect(old.page.get_by_label("If I lose my phone")).not_to_be_checked()
    old.choose("If I lose my phone, the desk may check my ID and move my access to a new one.")
    old.press("Claim my record")
    old.can_use("When you have five minutes")
    assert old.steps == 3
    clerk.can_use("The patient has joined")

    def recovery_code() -> Visitor:
        clerk.press("Next patient")
        finds(clerk, number)
        clerk.can_use("Whoever gets this code")
        clerk.press("Issue a recovery code")
        new = phone()
        new.scans(clerk)
        new.sees("Lock out the old phone")
        return new

    impostor = recovery_code()
    old.renews_until("That is not me")
    old.can_use("The desk has issued a code")
    old.press("That is not me")
    old.misses("That is not me")
    impostor.press("Lock out the old phone")
    impostor.can_use("This code was cancelled")
    impostor.page.close()

    new = recovery_code()
    new.press("Lock out the old phone")
    new.can_use(f"Your old phone is locked out at {A}.")
    old.renews_until(LOCKED_OUT)
    reads_allergies(new)
    new.go("This device")
    new.press("Do not let the desk help")
    new.can_use("The desk cannot move my access")


def test_the_command_prints_a_letter_whose_qr_code_claims_the_record(
    hospital: Hospital, phone: Visit, visit: Visit, tmp_path: Path
) -> None:
    letter = tmp_path / "letter.html"
    hospital.admits()
    pid = hospital.world.stage.patient[A].did.hex()
    hospital.world.types("patient", "claim-code", pid, "--letter", letter, "--portal", hospital.portal)
    patient = phone()
    patient.scans(visit(letter.as_uri(), device_scale_factor=3))
    patient.sees("could take over your record")
    patient.press("Claim my record")
    patient.sees("Complete up to")


def test_a_recovery_code_is_announced_by_e_mail(hospital: Hospital, phone: Visit, staff: Visit, tmp_path: Path) -> None:
    number, clerk, patient, stage = hospital.admits(), staff("desk"), phone(), hospital.world.stage
    joins(patient, clerk, number)
    patient.go("This device")
    patient.press("Let the desk help")
    patient.sees("Do not let the desk help")
    book = open_addresses(notices_location(stage.cluster.homes[A], None), stage.organisations[A].custodian)
    book.add(stage.patient[A].did, "pat@example.org", "en", 0)
    with running_mailbox("starttls", tmp_path) as mailbox, ExitStack() as running:
        Office(hospital.world, mailbox, running).start()
        finds(clerk, number)
        clerk.press("Issue a recovery code")
        assert "move your access to a new device" in mailbox.next().get_content()


def test_a_letter_is_typed_in_another_language_and_a_new_phone_is_scanned(phone: Visit, staff: Visit) -> None:
    clerk, patient = staff("desk"), phone(locale="de-CH")
    finds(clerk, "new 1")
    clerk.type("type the number again", "new 7")
    clerk.press("Enrol and show the code")
    clerk.can_use("The two numbers differ")
    clerk.type("type the number again", "new 1")
    clerk.press("Enrol and show the code")
    patient.press("Code")
    patient.type("Ihr Code", clerk.page.locator(".letter .sentence").inner_text().lower())
    patient.press("Weiter")
    patient.can_use("Das nennt sich Passkey")
    patient.press("Akte")
    patient.sees("Vollständig bis")
    assert patient.steps == 4

    other = phone(device_scale_factor=3)  # This code is dense, and needs the resolution of a real phone.
    other.press("I am new here")
    other.press("Continue")
    other.sees("Where are you a patient?")
    other.misses(INSURER)
    other.enters(A)
    clerk.press("Next patient")
    finds(clerk, "new 2")
    clerk.unfolds("The patient's phone shows a QR code")
    clerk.type("barcode scanner", other.shown_qr_code())
    other.can_use("Waiting for the desk")
    clerk.press("Register this phone")
    other.sees("Complete up to")


def test_a_doctors_code_opens_the_chart_in_all_his_browsers_until_he_is_blocked(
    hospital: Hospital, phone: Visit, staff: Visit
) -> None:
    number, patient, doctor = hospital.admits("Fidel_Bins"), phone(), staff("doctor")
    doctor.sees("Open a chart")
    doctor.go("With the patient")
    patient.scans(doctor)
    doctor.can_use("Ask the patient to scan this")
    patient.can_use("ask at the desk for your code")
    joins(patient, staff("desk"), number)
    link = doctor.shown_qr_code()
    patient.follows(link[:-10] + link[-10:].swapcase())
    patient.sees("This link is incomplete")
    patient.steps = 0
    patient.scans(doctor)
    patient.can_use(f"{WEBER} may read my records that are not sensitive, and all my allergies and medicines")
    patient.press("I allow this")
    patient.can_use(f"{A} has been told")
    doctor.sees("Latex allergy")
    doctor.can_use("Permission given")
    assert patient.steps == 2
    doctor.page.close()

    second = staff("doctor")
    second.type("Patient's number", number)
    second.page.keyboard.press("Enter")
    second.sees("Latex allergy")
    second.page.close()

    patient.go("Who may look")
    patient.renews_until("Used by")
    patient.go("Block somebody")
    patient.choose(WEBER)
    patient.can_use("may not read my records, except in an emergency")
    patient.press("Block them")
    patient.can_use("Lift the block")
    third = staff("doctor")
    third.type("Patient's number", number)
    third.page.keyboard.press("Enter")
    patient.go("Who looked")
    patient.renews_until("stood in the way")
    third.misses("Latex allergy")
    third.go("With the patient")
    patient.scans(third)
    patient.press("I allow this")
    patient.sees("Lift the block first")
    patient.go("Who may look")
    patient.ends("Lift the block", unlocks=True)
    patient.sees("This block has ended")

    patient.go("Allow somebody")
    patient.choose(WEBER)
    patient.can_use("Is your doctor not in the list?")
    patient.press("I allow this")
    patient.sees("has been told")
    patient.page.evaluate(FORGET_NAMES)
    patient.go("Who may look")
    expect(patient.page.locator(".cards li:not(.over) h2")).to_have_text([WEBER, WEBER])


def test_the_words_lock_out_the_old_phone_and_names_and_records_follow(
    hospital: Hospital, phone: Visit, staff: Visit
) -> None:
    old, doctor = phone(), staff("doctor")
    joins(old, staff("desk"), hospital.admits("Fidel_Bins"))
    doctor.go("With the patient")
    old.scans(doctor)
    doctor.page.close()
    old.press("I allow this")
    old.sees("has been told")
    allows(old, f"Staff of {B}")
    old.sees("has been told")
    words = backs_up(old)

    def types_words(typed: str) -> Visitor:
        new = phone()
        new.press("I lost my phone")
        new.can_use("Choose a way back in")
        new.press("I have my 24 words")
        new.type("Your 24 words", typed)
        new.press("Continue")
        return new

    new = types_words(words)
    new.press("Lock out the old phone")
    new.sees(f"Your old phone is locked out at {A}.")
    assert new.steps == 5
    allows(old, f"Staff of {INSURER}")
    old.sees(LOCKED_OUT)
    new.go("Who may look")
    new.renews()
    expect(new.page.locator(".cards h2")).to_have_text([f"Staff of {B}", WEBER])
    reads_allergies(new)
    types_words(words).can_use("No hospital uses these keys")

    # A replacement that is interrupted is not forgotten, and can be finished.
    new.go("This device")
    is_cut = True

    def carry(page: WebSocketRoute) -> None:
        server = page.connect_to_server()
        page.on_message(lambda frame: page.send(BUSY) if is_cut and b"p2pl/tx/1" in frame else server.send(frame))

    new.page.route_web_socket("**/ledger/*", carry)
    new.page.reload()
    new.press("Lock out my other devices")
    new.sees("Nobody answers")
    new.follows(hospital.portal)
    new.can_use(f"your old phone may still work at {A}.")
    new.misses("is locked out")
    is_cut = False
    new.press("Lock out the old phone")
    new.sees(f"Your old phone is locked out at {A}.")
    new.misses("may still work")


def backs_up(patient: Visitor) -> str:
    patient.go("Who looked")
    patient.go("Make a paper backup")
    patient.press("Show my words")
    patient.can_use("Write down these 24 words")
    words = patient.page.locator("ol.words li").all_inner_texts()
    patient.press("I have written them down")
    for mistake, answer in (("x", "is not right"), ("", "Your backup is ready")):
        for label in patient.page.locator("label").all():
            label.fill(words[int(re.findall(r"\d+", label.inner_text())[0]) - 1] + mistake)
        patient.press("Continue")
        patient.can_use(answer)
    return " ".join(words)


def test_guardians_are_invited_and_recover_two_hospitals_by_links(hospital: Hospital, phone: Visit) -> None:
    world, old = hospital.world, phone()
    wallet = world.new_patient()
    run(enter, world.stage, wallet.at(world.stage.organisations[B].organisation), "patient", B)
    old.restores(wallet.phrase)
    old.go("This device")
    old.press("Another hospital")
    old.enters(B)
    old.sees_heading(B)
    old.unlocks()
    old.sees(f"{A}:")
    old.go("Who may look")
    old.go("Allow somebody")
    old.choose(f"Staff of {INSURER}")
    # Only one of the hospitals has a vault, and permissions are one entry only if they say the same.
    old.sees(f"{B} cannot include your sensitive allergies and medicines")
    old.page.get_by_label("Include them all").uncheck()
    old.press("I allow this")
    old.sees("Saved. You can stop")
    old.go("Who may look")
    old.can_use(f"Staff of {INSURER}")
    old.ends("Stop access")
    old.sees("You have stopped this.")
    old.misses("Stop access")

    guardians, old.steps = {"Ada": phone(), "Ben": phone()}, 0
    old.go("People I trust")
    old.type("Your name", "Pat <b>")
    old.can_use("for the invitation")
    old.press("Continue")
    for name, guardian in guardians.items():
        old.type("Name of a person", name)
        old.press("Add this person")
        guardian.follows(old.shares(f"Send the link to {name}"))
        old.can_use("No answer yet")
        guardian.can_use("Pat <b> asks")
        guardian.press("I will help")
        old.follows(guardian.shares("Send my answer"))
        old.misses("No answer yet")
    old.choose("1 minute")
    old.can_use("Ada and Ben: 2 of 2")
    old.press("I trust these people")
    old.misses("You have not confirmed anybody")
    ada, ben = guardians.values()
    assert old.steps + ada.steps + ben.steps == 19

    ada.press("Stop everything")
    ada.press("I agree")
    ben.follows(ada.shares("Send the link"))
    ben.press("I agree")
    ben.sees("Everything is stopped")

    new, ada.steps, ben.steps = phone(), 0, 0
    new.press("I lost my phone")
    new.press("Ask the people I trust")
    new.press("Continue")
    new.can_use("read them this code")
    for guardian, progress in ((ada, "Answers: 1 of 2"), (ben, "Answers: 2 of 2")):
        guardian.follows(new.shares("Send the link"))
        guardian.sees(new.page.locator(".sentence strong").inner_text())
        guardian.can_use("Continue only if they read you")
        guardian.press("The code is right")
        new.follows(guardian.shares("Send my answer"))
        new.sees(progress)
    new.can_use("Wait (done)")
    new.follows(hospital.portal)  # With a real waiting time, she comes back days later.
    new.press("Continue")
    for name in (A, B):
        expect(new.page.get_by_text("Your old phone is locked out")).to_contain_text(name)
    assert new.steps + ada.steps + ben.steps == 15
    old.page.reload()
    expect(old.page.get_by_text(LOCKED_OUT)).to_have_count(2)
