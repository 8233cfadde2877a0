"""A patient invites a carer by a link, the desk registers a parent, and both act for others in the portal."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, expect

from p2pledger.demo.participants import A, B
from p2pledger.health.enrolment.merges import PatientMerge
from p2pledger.wallet.enrolment import enrol_patients
from p2pledger.wallet.keyring import PersonKeys
from tests.processes.browser.browsers import PATIENCE_MS
from tests.processes.browser.conftest import Visit
from tests.processes.browser.hospital import Hospital, hospital_in
from tests.processes.browser.test_joining import WEBER, joins, phone, staff
from tests.processes.browser.test_rights import saves, text_of
from tests.processes.browser.visitor import Visitor
from tests.support.ledger.ledger import id16

__all__ = ["phone", "staff"]
pytestmark = [pytest.mark.pages, pytest.mark.timeout(900)]

NOTE = "Папа не принимает таблетки. 青霉素过敏 " + "x" * 300


@pytest.fixture(scope="module", params=["overlay", "vault"])
def hospital(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hospital]:
    with hospital_in(
        tmp_path_factory.mktemp("carers"), rules=4, modes=[request.param, "vault"], validators=2
    ) as running:
        yield running


def acts_for(carer: Visitor, name: str) -> None:
    """The bar stays in view, however far she has scrolled."""
    carer.page.mouse.wheel(0, 5_000)
    expect(carer.page.get_by_role("region", name=f"Acting for {name}")).to_be_in_viewport()


def resource_names(bundle: Path) -> set[str]:
    resources = (one["resource"] for one in json.loads(bundle.read_bytes())["entry"])
    return {f"{one['resourceType']}/{one['id']}" for one in resources if "id" in one}


def downloads_and_asks_for_a_correction(carer: Visitor) -> set[str]:
    """She may only read, and no sensitive records. Return the records in her file."""
    carer.press("Download")
    assert "Sensitive records, if there are any, are left out." in text_of(saves(carer, "Summary as PDF"))
    file = saves(carer, "Whole record as FHIR")
    carer.can_use("Records may be missing")
    carer.misses("may have sent only some")
    assert "incomplete" in file.name
    assert sum(one.startswith("AllergyIntolerance/") for one in resource_names(file)) == 7
    carer.press("Write a note")
    carer.sees("You cannot add a note.")
    carer.page.get_by_role("row").get_by_role("button", name="Latex allergy").click()
    carer.unfolds("Ask for a correction")
    carer.type("What is wrong", NOTE)
    carer.sees("Dad <b> can read your request")
    carer.press("Send the request")
    carer.sees("Your request has arrived")
    carer.press("Close")
    carer.press("Corrections")
    carer.can_use("You wrote on")
    return resource_names(file)


def is_told_of_a_duplicate(hospital: Hospital, carer: Visitor, pid: bytes) -> None:
    keys, arrival = hospital.world.stage.organisations[A], id16("unidentified arrival")
    desk = PersonKeys(keys.organisation, keys.organisation, keys.account, keys.custodian.box)
    carer.misses("keeps a second record")
    merge = enrol_patients(keys.custodian, [arrival]), PatientMerge(pid, arrival)
    hospital.world.acts(desk, lambda ledger: ledger.submit(*merge))
    carer.page.reload()
    carer.unlocks("Open the records")
    carer.sees("Latex allergy")
    carer.can_use(f"{A} keeps a second record")


def test_an_invited_carer_reads_what_her_role_allows_and_the_patient_sees_it(
    hospital: Hospital, phone: Visit, staff: Visit
) -> None:
    patient, carer, clerk = phone(), phone(), staff("desk")
    joins(patient, clerk, hospital.admits("Fidel_Bins"))
    dad = hospital.world.stage.patient[A].did
    patient.go("People I trust")
    patient.go("Let somebody act for me")
    patient.type("Your name", "Dad <b>")
    patient.type("Their name", "Maria")
    patient.choose("Only those that are not sensitive")
    patient.can_use("How do you name them?")
    patient.press("Make the link")
    invitation = patient.shares("Send the link to Maria")
    patient.can_use("They send a link back")
    carer.follows(invitation)
    carer.can_use("you need your own access")
    joins(carer, clerk, hospital.admits())
    clerk.page.close()
    patient.follows(invitation)
    patient.sees("This is your own record")

    carer.follows(invitation)
    carer.can_use("Dad <b> asks you to act for them")
    carer.press("I will do this")
    answer, code = carer.shares("Send my answer"), carer.page.locator(".sentence strong").inner_text()
    carer.can_use("read them this code")
    carer.go("Continue")
    carer.can_use("This has not been confirmed yet")
    patient.follows(answer)
    patient.sees(code)
    patient.can_use("Maria has agreed")
    patient.choose("They read me the same code.")
    patient.press("I allow this")
    patient.sees("Maria, acting for you")
    patient.follows(answer)
    patient.sees("This invitation was used")

    carer.press("Check again")
    carer.can_use("You may not allow others to read.")
    expect(carer.page.get_by_role("link", name="Who may look")).to_have_count(0)
    carer.page.goto(carer.page.url + ".allow")
    carer.sees("You may not do this for Dad <b>.")
    carer.go("Records")
    carer.press("Open the records")
    carer.sees("Latex allergy")
    carer.can_use("Sensitive records, if there are any, are left out.")
    acts_for(carer, "Dad <b>")
    downloaded = downloads_and_asks_for_a_correction(carer)
    is_told_of_a_duplicate(hospital, carer, dad)
    carer.page.get_by_role("link", name="Me", exact=True).click()
    carer.can_use("Nobody has asked for your records.")
    carer.misses("Acting for")

    patient.go("Who looked")
    patient.renews_until("Maria, acting for you")
    patient.can_use("on your behalf")
    patient.go("My records")
    patient.press("Open my records")
    patient.press("Corrections")
    patient.can_use("by Maria, acting for you")
    patient.press("Download")
    assert resource_names(saves(patient, "Whole record as FHIR")) >= downloaded
    patient.go("Who may look")
    patient.press("Stop access")
    patient.misses("Maria, acting for you")
    carer.loses_site_data()
    carer.press("Sign in with my passkey")
    carer.go("Dad <b>")
    carer.sees("You cannot act for Dad <b> now")


def test_two_desks_register_a_parent_who_then_allows_the_doctor_in_the_room(
    hospital: Hospital, phone: Visit, staff: Visit, browser: Browser, tmp_path: Path
) -> None:
    parent, clerk, child, own = phone(), staff("desk"), hospital.admits("Fidel_Bins"), hospital.admits()
    certificate, other = tmp_path / "certificate.pdf", tmp_path / "other.pdf"
    certificate.write_bytes(b"a birth certificate")
    other.write_bytes(b"another document")
    joins(parent, clerk, own)
    clerk.type("Patient's number", child)
    clerk.press("Find")
    clerk.press("Register or remove one")
    name = clerk.page.get_by_role("heading", level=1).inner_text()
    clerk.choose("A legal guardian")  # The sample patient is an adult.
    clerk.type("own number at this hospital", own)
    clerk.type("Day on which the powers end", "2099-01-01")
    clerk.opens(certificate)
    clerk.choose(B)
    clerk.choose("I have checked the document and who these two people are.")
    clerk.can_use("Second organisation")
    clerk.press("Ask the second organisation")
    clerk.unfolds("QR code for the adult")
    clerk.can_use("Not in force yet")
    parent.scans(clerk)
    parent.press("Continue")
    parent.sees(f"You cannot act for {name} now")

    witness = Visitor(browser.new_context(locale="en-GB").new_page(), tmp_path)
    witness.page.set_default_timeout(PATIENCE_MS)
    witness.page.goto(hospital.witness_sign_ins["desk"])
    witness.press("Show their requests")
    witness.can_use(f"acts for {name} as legal guardian")
    witness.choose("I have read the document, and it supports this request.")
    for file, outcome in ((other, "not the file that the other hospital named"), (certificate, "Signed.")):
        witness.opens(file)
        witness.press("Sign for our organisation")
        witness.sees(outcome)
    witness.page.close()
    clerk.press("Check again")
    clerk.sees(f"{B} has signed")

    doctor = staff("doctor")
    doctor.go("With the patient")
    parent.scans(doctor)
    parent.can_use("Whose records is this permission for?")
    parent.go(name)
    parent.can_use(f"{WEBER} may read the records that are not sensitive, and all allergies and medicines")
    acts_for(parent, name)
    parent.press("I allow this")
    parent.sees(f"{A} has been told")
    doctor.sees("Latex allergy")
    doctor.page.close()
    parent.go("Continue")
    expect(parent.page.locator(".cards h3")).to_have_text([WEBER])
    parent.can_use("Stop access")
    parent.press("Stop access")
    parent.sees("There are no permissions to show.")
    parent.page.get_by_role("link", name="Records", exact=True).click()
    parent.press("Open the records")
    parent.press("Write a note")
    parent.type("Your note", NOTE)
    parent.press("Add the note")
    parent.sees("Note by the patient\u2019s proxy")
    parent.can_use(f"Your note is now in the records at {A}")

    clerk.press("Next patient")
    patient = phone()
    joins(patient, clerk, child)
    patient.can_use("What others signed for you")
    patient.go("Who may look")
    patient.sees("Signed by: Somebody who acts for you")
    patient.sees("You, or somebody who acts for you, stopped this.")
    patient.go("My records")
    patient.press("Open my records")
    patient.press("Note by the patient\u2019s proxy")
    patient.can_use("Written by: Somebody who acts for you")
    parent.go("What I may do")
    parent.unfolds("Give up this role")
    parent.press("Yes, end it")
    parent.sees(f"You cannot act for {name} now")
    parent.go("People I act for")
    parent.press("Remove from this list")
    parent.can_use("You do not act for anybody.")
