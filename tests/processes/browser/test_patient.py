"""A patient's screens against four real nodes. Python takes whatever the browser makes."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from p2pledger.custodian.emergency.store import EmergencyStore
from p2pledger.demo.participants import A, B, now_ms
from p2pledger.demo.portal import DOCTOR
from p2pledger.demo.records import bundle_of
from p2pledger.health.consent.contracts import PolicyException
from p2pledger.health.consent.proxies import ProxyGrant
from p2pledger.portal.record_copies import CopiedBatch
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import Code
from p2pledger.wallet.consents import ConsentCard, grant_consent
from p2pledger.wallet.keyring import Wallet
from tests.processes.browser.conftest import Visit
from tests.processes.browser.visitor import PASSWORD, Visitor
from tests.processes.browser.world import World

pytestmark = pytest.mark.pages


@pytest.fixture
def address(by_files: dict[str, str]) -> str:
    return by_files["patients"]


def reach(visitor: Visitor, name: str, key: str = "Enter") -> None:
    """With the keyboard alone."""
    visitor.sees(name)
    focused = "(document.activeElement.closest('label, button, a')?.innerText ?? '').trim()"
    for _ in range(40):
        visitor.tabs()
        if visitor.page.evaluate(focused) == name:
            return visitor.page.keyboard.press(key)
    raise AssertionError(f"no Tab leads to {name}")


def test_an_invited_patient_allows_looks_and_stops_by_keyboard(world: World, visit: Visit, address: str) -> None:
    """F-75: the permission means on the chain what its sentence says."""
    patient = visit(f"{address}?at={A}")
    patient.can_use("See who looks")
    reach(patient, "I am new here")
    patient.can_use("Choose a password")
    reach(patient, "Your password", "End")
    patient.page.keyboard.type(PASSWORD + "\n")
    patient.can_use("Where are you a patient?")
    reach(patient, "Continue")
    patient.can_use("Choose your way back in")
    reach(patient, "Save the key file")
    reach(patient, "I have put the file in a safe place.", "Space")
    reach(patient, "Continue")
    slip = patient.saves("Save the file")
    patient.can_use("Take this to the desk")
    pid = bytes.fromhex(world.types("pages", "admit", slip)["id"])
    patient.can_use("Nobody has asked")
    assert world.doctor_asks(pid) == Code.E_NO_CONSENT
    patient.renews_until("You had not allowed it.")

    reach(patient, "Who may look")
    reach(patient, "Allow somebody to look")
    reach(patient, f"{DOCTOR}, {B}", "Space")
    patient.can_use("may read my records that are not sensitive")
    patient.sees("cannot include your sensitive allergies and medicines")  # This portal reaches no vault.
    reach(patient, "Your password", "End")
    patient.page.keyboard.type("a finder's guess\n")
    patient.can_use("This is not the right password")
    patient.page.keyboard.type(PASSWORD + "\n")
    patient.can_use("Saved. You can stop")
    card = ConsentCard.load(patient.saves("Save their file").read_text())
    assert world.doctor_asks(pid, card=card) == Code.OK
    assert world.doctor_asks(pid, card=card, labels=[bytes(16)]) == Code.E_LABEL
    patient.page.reload()
    patient.can_use("Whom?")  # Its heading takes the focus when the screen has loaded.
    reach(patient, "Who may look")
    patient.can_use("Stop access")
    reach(patient, "Stop access")
    patient.can_use("cannot say now what this changes")
    reach(patient, "Yes, end it")
    patient.sees("You have stopped this.")
    assert world.doctor_asks(pid, card=card) == Code.E_REVOKED


def test_what_was_set_up_elsewhere_is_shown_as_what_it_is(world: World, visit: Visit) -> None:
    """A ban is no permission, an end beyond every calendar breaks nothing, and a proxy can be ended."""
    wallet = world.new_patient()
    own, doctor = world.persona(wallet), world.stage.doctor
    grant, _ = grant_consent(own, doctor.did, (), ("HRESCH",), 0, 2**62, btg="never")
    ban = replace(grant, base="deny", exceptions=(PolicyException(purposes=("BIORCH",)),))
    proxy = ProxyGrant(own.did, doctor.did, "attorney", ("read",), 0, now_ms() + DAY_MS, b"\1" * 32)
    world.acts(own, lambda ledger: ledger.submit(ban, proxy))
    patient = visit(world.address)
    patient.restores(wallet.phrase)
    patient.go("Who may look")
    patient.can_use("End the ban")
    patient.sees("Without an end date")
    patient.press("Stop access")
    patient.misses("Somebody who acts for you")
    patient.go("Emergency")
    patient.sees("Emergency card")
    patient.sees("You have forbidden emergency access.")


def test_a_proxy_gets_the_powers_that_were_ticked(world: World, visit: Visit) -> None:
    """F-30: named by the number on the emergency card."""
    wallet, aunt = world.new_patient(), world.persona(world.new_patient())
    patient = visit(world.address)
    patient.restores(wallet.phrase)
    patient.go("Who may look")
    patient.go("Let somebody act for me")
    patient.choose("I have their number")
    patient.type("The number on their", "ab" * 16)
    patient.choose("All, even sensitive ones")
    patient.choose("May allow others.")
    patient.unlocks("I allow this")
    patient.can_use("Nobody has this number.")
    patient.type("The number on their", aunt.did.hex(" ", 2))
    patient.unlocks("I allow this")
    patient.sees("May look. May allow others.")
    patient.misses("May ask for deletion.")
    own = world.persona(wallet)
    grant, _ = grant_consent(own, aunt.did, (), ("TREAT",), now_ms(), now_ms() + DAY_MS, capacity="proxy")
    world.acts(aunt, lambda ledger: ledger.submit(grant))


def test_records_open_unless_changed_and_one_is_erased(world: World, patient: Visitor, tmp_path: Path) -> None:
    """F-12, F-26: from the desk's file; the custodian's command takes the browser's letter."""
    copy, forged = tmp_path / "copy", tmp_path / "forged"
    world.types("pages", "copy", world.stage.patient[A].did.hex(), "--to", copy)
    form, pid, (batch,) = decode(tuple[str, bytes, tuple[CopiedBatch, ...]], copy.read_bytes(), 2**24)
    proof, sealed = batch.records[0]
    redated = replace(proof, leaf=replace(proof.leaf, month=190001))
    forged.write_bytes(encode((form, pid, (replace(batch, records=((redated, sealed),)),))))
    patient.go("My records")
    patient.opens("something else")
    patient.can_use("This is not the right file")
    patient.opens(forged)
    patient.unlocks()
    patient.sees("did not pass the check")
    patient.page.reload()
    patient.opens(copy)
    patient.unlocks()
    patient.sees("Allergies (7)")
    patient.page.locator("tbody button").first.click()
    assert patient.saves("Save the file").read_bytes() in bundle_of("Fidel_Bins")
    patient.page.get_by_label("Mark for deletion").first.check()
    patient.press("Close")
    patient.can_use("Delete 1 record?")
    patient.press("No, go back")
    patient.misses("Delete 1 record?")
    patient.press("Perennial allergic rhinitis")  # Later tests count this patient's allergies.
    patient.choose("Mark for deletion")
    patient.press("Close")
    patient.press("Ask for deletion")
    letter = patient.saves("Save the file")
    world.types("erase", "decide", letter.stem, "--letter", letter)
    patient.page.reload()
    patient.sees("Being deleted.")


def test_the_emergency_note_opens_at_the_chosen_hospital(world: World, patient: Visitor, tmp_path: Path) -> None:
    """F-17."""
    patient.go("Emergency")
    patient.type("Allergies, medicines", "Penicillin; call Zoë")
    patient.choose(B)
    patient.can_use("Emergency card")
    capsule = patient.saves("Save the file").read_bytes()
    own, house = world.stage.patient[A], world.stage.organisations[B]
    shelf = EmergencyStore(tmp_path / "b", world.stage.cluster.founding.chain, house.organisation, house.custodian.box)
    world.acts(own, lambda ledger: shelf.keep(ledger, capsule))
    assert shelf.content(own.did).decode() == "Penicillin; call Zoë"


def test_offline_the_page_shows_what_was_last_proven(patient: Visitor) -> None:
    """And says so, until the connection is back."""
    patient.can_use("It was more than you allow")
    patient.page.evaluate("navigator.serviceWorker.ready.then(() => null)")
    patient.page.context.set_offline(True)
    patient.page.reload()
    patient.can_use("Anything newer is missing")
    patient.sees("Opened up to 7 records.")
    patient.goes_online()
    patient.misses("Anything newer is missing")


def test_the_key_file_moves_to_a_device_in_another_language(world: World, patient: Visitor, visit: Visit) -> None:
    """The command line opens it too, and the first device forgets everything."""
    patient.go("This device")
    file = patient.saves("Save the key file")
    patient.can_use("Whoever uses this browser")
    assert world.persona(Wallet.load(file, lambda _: PASSWORD)).did == world.stage.patient[A].did
    patient.page.get_by_role("checkbox").check()
    patient.press("Remove everything")
    patient.sees("I am new here")
    other = visit(world.address, locale="de-CH")
    other.press("Ich habe meine Schlüsseldatei")
    other.opens(file)
    for password, then in (("another one", "nicht das richtige Passwort"), (PASSWORD, "Wo sind Sie")):
        other.type("Ihr Passwort", password)
        other.press("Weiter")
        other.can_use(then)
    other.choose(A)
    other.press("Weiter")
    other.can_use("Vollständig bis")
    other.sees("Von einem Sprachmodell übersetzt.")
