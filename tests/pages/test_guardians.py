"""F-23, F-24: a lost phone. Ada helps with her browser, Ben with the library of the command line."""

import secrets

import pytest

from p2pledger.client.wallet import guardians
from p2pledger.client.wallet.guardians import GuardianCard, Invitation, RecoveryRequest
from p2pledger.client.wallet.keyring import Wallet
from p2pledger.client.wallet.recoveries import open_place
from p2pledger.demo.stage import block_time_passes, now_ms
from tests.pages.conftest import Visit
from tests.pages.visitor import PASSWORD, Visitor
from tests.pages.world import World

pytestmark = [pytest.mark.pages, pytest.mark.timeout(600)]


def test_guardians_move_a_patient_to_a_new_phone_unless_the_old_one_objects(world: World, visit: Visit) -> None:
    """The old box keys, sealed by the browser, open through the validators' shares."""
    chain, lost, ben = world.stage.cluster.founding.chain, world.new_patient(), Wallet(secrets.token_bytes(32))
    old, ada = visit(world.address), visit(world.address)
    old.restores(lost.phrase)
    ada.press("I am new here")
    ada.writes_words()
    ada.go("Help somebody")
    old.go("People I trust")
    ada.opens(old.saves("Save an invitation"))
    ada.unlocks("I will help")
    invitation = guardians.load(Invitation, old.saves("Save an invitation").read_text(), chain)
    for name, answer in (("Ada", ada.saves("Save the file")), ("Ben", guardians.accept(invitation, ben).dump())):
        old.opens(answer)
        old.type("Who sent it?", name)
        old.press("Continue")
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
        new.opens(ada.saves("Save the card: Pat"))
        new.writes_words()
        file = new.saves("Save the file")
        request = guardians.load(RecoveryRequest, file.read_text(), chain)
        new.sees(request.word)
        ada.opens(file)
        ada.sees(request.word)
        ada.can_use("Call Pat yourself")
        ada.unlocks("The code is right")
        new.opens(ada.saves("Save the file"))
        new.can_use("Answers: 1 of 2")
        new.opens(guardians.approve_request(request, card, ben).dump())
        new.press("Continue")
        new.sees("Come back after")
        return new

    impostor = begins()
    old.go("Who looked")
    old.renews_until("That is not me")
    old.can_use("That is not me")
    old.press("That is not me")
    old.misses("That is not me")
    impostor.press("Continue")
    impostor.sees("This request was stopped")

    new = begins()
    world.acts(world.stage.doctor, lambda ledger: block_time_passes(ledger, now_ms() + card.delay_ms))
    new.page.reload()
    new.press("Continue")
    new.sees("Complete up to")
    old.renews_until("This device is no longer recognised.")
    new.can_use("Fetch my earlier keys")
    new.unlocks("Fetch my earlier keys")
    new.sees("Done.")
    new.go("This device")
    wallet, (place,) = Wallet.load(new.saves("Save the key file"), lambda _: PASSWORD), card.places
    opened = world.acts(world.persona(wallet), lambda ledger: open_place(ledger, place, wallet))
    assert opened.boxes == wallet.recovered[place.organisation] == lost.box_secrets(place.organisation)
