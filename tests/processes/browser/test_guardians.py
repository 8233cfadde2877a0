"""F-23, F-24: a lost phone, with files. Ada helps with her browser, Ben with the library of the command line."""

import secrets

import pytest
from msgspec.structs import replace

from p2pledger.demo.participants import A, block_time_passes, now_ms
from p2pledger.wallet import guardians
from p2pledger.wallet.guardians import GuardianApproval, GuardianCard, Invitation, RecoveryRequest
from p2pledger.wallet.keyring import Wallet
from p2pledger.wallet.recoveries import open_place
from tests.processes.browser.conftest import Visit
from tests.processes.browser.visitor import PASSWORD, Visitor
from tests.processes.browser.world import World

pytestmark = [pytest.mark.pages, pytest.mark.timeout(600)]
LEAVE_WHILE_WAITING = """void Object.defineProperty(document, 'hidden', {
    get: () => document.body.textContent.includes('Come back to this page')
})"""
"""The wait takes only a second here, and a page that stayed in view would finish the recovery by itself."""


def stops_everything_and_ends_that(old: Visitor, ada: Visitor, card: GuardianCard, ben: Wallet) -> None:
    """F-25: Ada's file is one that the library takes, and she completes the number with Ben's."""
    ada.press("Stop everything: Pat")
    ada.can_use("For a stolen phone")
    ada.unlocks("I agree")
    ada.can_use("Nothing has changed yet")
    first = guardians.load(GuardianApproval, ada.saves("Save the file").read_text(), card.chain)
    second = guardians.approve_freeze(card, ben, first.until_ms)
    ada.opens(replace(second, until_ms=first.until_ms + 1).dump())
    ada.unlocks("I agree")
    ada.sees("This is not the right file")
    ada.opens(second.dump())
    ada.misses("This is not the right file")
    ada.can_use("Somebody wants to stop everything for Pat")
    ada.unlocks("I agree")
    ada.sees("Everything is stopped for Pat.")
    ada.page.reload()
    ada.unfolds("use files")
    old.go("Who looked")
    old.renews_until("have blocked new permissions")

    ada.press("Stop everything: Pat")
    ada.choose("End the stop")
    ada.unlocks("I agree")
    end = guardians.load(GuardianApproval, ada.saves("Save the file").read_text(), card.chain)
    assert (end.kind, end.until_ms) == ("unfreeze", first.until_ms)
    ada.opens(guardians.approve_freeze(card, ben, first.until_ms, is_end=True).dump())
    ada.unlocks("I agree")
    ada.sees("Nothing is stopped for Pat.")
    old.go("Who may look")
    old.go("Allow somebody")
    old.choose(f"Staff of {A}")
    old.unlocks("I allow this")
    old.sees("Saved. You can stop")


def test_guardians_move_a_patient_to_a_new_phone_unless_the_old_one_objects(world: World, visit: Visit) -> None:
    """The old box keys, sealed by the browser, open through the validators' shares."""
    chain, lost, ben = world.stage.cluster.founding.chain, world.new_patient(), Wallet(secrets.token_bytes(32))
    old, ada = visit(world.address), visit(world.address)
    old.restores(lost.phrase)
    ada.press("I am new here")
    ada.unlocks()
    ada.go("Help somebody")
    old.go("People I trust")
    old.type("Your name", "Pat")
    old.unlocks()
    for name in ("Ada", "Ben"):
        old.type("Name of a person", name)
        old.press("Add this person")
        old.sees(f"Send the link to {name}")
    for visitor in (old, ada):
        visitor.unfolds("use files")
    ada.opens(old.saves("Save an invitation: Ada"))
    ada.unlocks("I will help")
    old.opens(ada.saves("Save the file"))
    invitation = guardians.load(Invitation, old.saves("Save an invitation: Ben").read_text(), chain)
    old.opens(guardians.accept(invitation, ben).dump())
    old.choose("1 minute")
    old.can_use("Ada and Ben: 2 of 2")
    old.unlocks("I trust these people")
    card = guardians.load(GuardianCard, old.saves("Save the card: Ben").read_text(), chain)
    ada.opens(old.saves("Save the card: Ada"))
    ada.type("Who sent it?", "Pat")
    ada.press("Continue")

    def begins() -> Visitor:
        new = visit(world.address)
        new.press("I lost my phone")
        new.press("Ask the people I trust")
        new.unlocks()
        new.unfolds("use files")
        new.opens(ada.saves("Save the card: Pat"))
        file = new.saves("Save the file")
        request = guardians.load(RecoveryRequest, file.read_text(), chain)
        new.sees(request.word)
        ada.opens(file)
        ada.sees(request.word)
        ada.can_use("Call Pat yourself")
        ada.unlocks("The code is right")
        new.opens(ada.saves("Save the file"))
        new.can_use("Answers: 1 of 2")
        new.page.evaluate(LEAVE_WHILE_WAITING)
        new.opens(guardians.approve_request(request, card, ben).dump())
        new.can_use("Come back to this page after")
        return new

    stops_everything_and_ends_that(old, ada, card, ben)

    impostor = begins()
    old.go("Who looked")
    old.renews_until("That is not me")
    old.can_use("That is not me")
    old.press("That is not me")
    old.unlocks("That is not me")
    old.misses("That is not me")
    impostor.page.reload()
    impostor.sees("This request was stopped")

    new = begins()
    world.acts(world.stage.doctor, lambda ledger: block_time_passes(ledger, now_ms() + card.delay_ms))
    new.page.reload()
    new.unlocks()
    new.sees("Complete up to")
    old.renews_until("This device is no longer recognised.")
    new.go("This device")
    wallet, (place,) = Wallet.load(new.saves("Save the key file"), lambda _: PASSWORD), card.places
    opened = world.acts(world.persona(wallet), lambda ledger: open_place(ledger, place, wallet))
    assert opened.boxes == wallet.recovered[place.organisation] == lost.box_secrets(place.organisation)
