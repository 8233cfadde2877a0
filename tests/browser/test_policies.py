"""A patient chooses a condition in her language, sees it allow and deny, and is told when it is retired."""

from pathlib import Path

import pytest

from p2pledger.demo.cluster import Cluster
from p2pledger.demo.participants import MEMBERS, A, enter
from p2pledger.demo.portal import served_pages
from p2pledger.i18n import Language
from p2pledger.primitives.errors import Code
from p2pledger.wallet.consents import ConsentCard
from p2pledger.wallet.keyring import Wallet
from tests.browser.conftest import Visit
from tests.browser.visitor import PASSWORD
from tests.browser.world import World, run, stage_of
from tests.unit.execution.ledger import hash32
from tests.unit.health.policy_world import EXAMPLES

pytestmark = pytest.mark.pages
SENTENCES = (
    "--sentence=en=Only physicians, for {hours} hours after their first look.",
    "--sentence=de=Nur ärztliches Personal, {hours} Stunden ab dem ersten Zugriff.",
)


def test_a_patient_attaches_a_condition_to_a_permission(visit: Visit, tmp_path: Path) -> None:
    with Cluster.create(tmp_path / "consortium", MEMBERS[:1], rules=3, has_records=False) as cluster:
        run(cluster.start)
        run(cluster.wait_ready)
        stage, german = stage_of(cluster, tmp_path), Language("de").say
        with served_pages(stage) as addresses:
            world = World(stage, addresses)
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
            card = ConsentCard.load(patient.saves(german("allow.save")).read_text())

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
