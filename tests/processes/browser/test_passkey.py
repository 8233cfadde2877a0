"""A passkey seals the secret where it can; Chromium's virtual authenticator stands for the phone's."""

import pytest

from p2pledger.demo.participants import A
from p2pledger.wallet.keyring import Wallet
from tests.processes.browser.conftest import Visit
from tests.processes.browser.visitor import PASSWORD, Visitor
from tests.processes.browser.world import World

pytestmark = pytest.mark.pages


class Authenticator:
    """Of the phone on which the story's patient types the 24 words."""

    def __init__(self, world: World, visit: Visit, *, has_prf: bool) -> None:
        self.wallet = Wallet.load(world.stage.folder / "wallets" / "patient")
        self.patient: Visitor = visit(world.address)
        self.forgets = self.patient.gets_passkeys(has_prf=has_prf)
        self.patient.press("I have my 24 words")
        self.patient.type("Your 24 words", self.wallet.phrase)
        self.patient.press("Continue")


def test_a_passkey_opens_records_and_the_key_file_gets_a_password(world: World, visit: Visit) -> None:
    """Without the passkey nothing opens."""
    phone = Authenticator(world, visit, has_prf=True)
    patient = phone.patient
    patient.can_use("Protect your records")
    patient.press("Continue")
    patient.enters(A)
    patient.go("This device")
    patient.type("A password for the file", PASSWORD)
    patient.can_use("A password for the file")
    assert Wallet.load(patient.saves("Save the key file"), lambda _: PASSWORD).phrase == phone.wallet.phrase

    def opens_records() -> None:
        patient.page.reload()
        patient.press("Open my records")

    patient.go("My records")
    opens_records()
    patient.sees("Allergies (7)")
    phone.forgets()
    opens_records()
    patient.can_use("The passkey did not work.")


def test_without_prf_a_password_seals_it(world: World, visit: Visit) -> None:
    patient = Authenticator(world, visit, has_prf=False).patient
    patient.sees("This is called a passkey")
    patient.press("Continue")
    patient.sees("The passkey did not work.")
    patient.unlocks()
    patient.enters(A)
    patient.go("This device")
    assert Wallet.load(patient.saves("Save the key file"), lambda _: PASSWORD).phrase
