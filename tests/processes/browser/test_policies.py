"""A patient chooses a condition in her language, sees it allow and deny, and is told when it is retired."""

from pathlib import Path

import pytest

from p2pledger.demo.participants import A, enter
from p2pledger.demo.reference.launcher import until
from p2pledger.demo.reference.region import Plan
from p2pledger.health.i18n import Language
from p2pledger.primitives.errors import Code
from p2pledger.records.essentials import essentials_id
from p2pledger.wallet.keyring import Wallet
from tests.processes.browser.conftest import Visit
from tests.processes.browser.test_restrictions import cards_of
from tests.processes.browser.visitor import PASSWORD
from tests.processes.browser.world import run, world_in
from tests.support.health.policy_world import EXAMPLES
from tests.support.ledger.ledger import hash32

pytestmark = pytest.mark.pages
SENTENCES = (
    "--sentence=en=Only physicians, for {hours} hours after their first look.",
    "--sentence=de=Nur ärztliches Personal, {hours} Stunden ab dem ersten Zugriff.",
)


def test_a_patient_attaches_a_condition_to_a_permission(visit: Visit, tmp_path: Path) -> None:
    with world_in(tmp_path, Plan(modes=["overlay"], rules=3, parameters={"default_policy": "deny"})) as world:
        stage, german = world.stage, Language("de").say
        wallet, stage.doctor = world.new_patient(), world.persona(Wallet(hash32("doctor")))
        run(enter, stage, stage.doctor, "practitioner", A)
        world.types("identity", "credential", "--subject", stage.doctor.did.hex(), "--role", "physician")
        world.types("contract", "propose", "window", EXAMPLES / "emergency_window.py", "--as=template", *SENTENCES)

        patient = visit(world.address)
        patient.restores(wallet.phrase)
        patient.page.add_init_script("Object.defineProperty(navigator, 'languages', {value: ['de-DE']})")
        patient.follows(f"{world.address}#allow")
        patient.choose(german("allow.house", name=A))
        patient.choose("Nur ärztliches Personal, X Stunden ab dem ersten Zugriff.")
        patient.sees(german("allow.answerAll"))
        patient.type(german("policies.number", value="X"), "24")
        patient.can_use("Bedingung: Nur ärztliches Personal, 24 Stunden")
        patient.sees(german("consents.except.unenforced"))
        patient.page.locator("input[type=password]").fill(PASSWORD)
        patient.press(german("allow.agree"))
        pid = world.persona(wallet).did
        until(lambda: len(cards_of(world, pid)) == 2, "the hospital has both halves of the usual permission")
        cards = {one.consent_id: one for one in cards_of(world, pid)}
        (card,) = (one for one in cards.values() if essentials_id(one.consent_id) in cards)

        assert world.doctor_asks(card.pid, card=card) is Code.OK
        world.types("contract", "retire", "window")
        assert world.doctor_asks(card.pid, card=card) is Code.E_POLICY
        patient = visit(world.address)
        patient.restores(wallet.phrase)
        patient.renews_until("The rule “window” was not met: the template has been retired.")
        patient.sees("The rule “window” was met.")
        patient.can_use("A permission of yours no longer works")
        patient.go("Who may look")
        patient.sees("Condition: Only physicians, for 24 hours")
        patient.can_use("no longer lets anybody read")
