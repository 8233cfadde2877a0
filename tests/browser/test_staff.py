"""The consoles of a privacy officer and of an operator."""

import pytest

from p2pledger.demo.participants import INSURER, A
from p2pledger.demo.portal import DOCTOR, REASON
from tests.browser.conftest import Visit
from tests.browser.visitor import Visitor
from tests.browser.world import World, run

pytestmark = pytest.mark.pages


def test_an_officer_reviews_broken_glass_and_the_patient_sees_it(world: World, visit: Visit, patient: Visitor) -> None:
    """F-15: with a key of the device, which the employer approves and ends."""
    patient.sees("A review is due")
    officer = visit(world.addresses["privacy officers"])
    officer.enters(A)
    slip = officer.saves("Save the file")
    officer.can_use("This device is not approved")
    did = world.types("pages", "admit", slip, "--auditor-days", 1)["id"]
    officer.press("Check again")
    officer.sees(DOCTOR)
    officer.can_use("p2pledger erase decide")
    (ticket,), reason = (world.stage.folder / "tickets").iterdir(), officer.folder / "reason"
    world.types("pages", "reason", ticket.name, "--tickets", ticket.parent, "--reason", REASON, "--to", reason)
    for reader in (officer, patient):
        reader.page.get_by_text("Why?").click()
        reader.opens(reason.read_text().replace("fall", "crash"))
        reader.sees("This is not the right file.")
        reader.opens(reason)
        reader.sees(REASON)
    officer.choose("Not justified")
    officer.type("Findings", "The patient was awake.")
    assert "was awake" in officer.saves("Save the findings and sign").read_text()
    officer.sees("No emergency access waits")
    patient.renews_until("Reviewed: not justified.")
    world.types("identity", "suspend", "--subject", did)
    officer.press("Check again")
    officer.sees("This device is not approved")


def test_the_operator_sees_a_fault_and_its_remedy(world: World, visit: Visit) -> None:
    """Only with the secret, which does not stay in the address."""
    address, cluster = world.addresses["operator"], world.stage.cluster
    visit(address[:-1]).can_use("Open the address")
    operator = visit(address)
    operator.can_use("Members that may still fail: 1")
    assert "#" not in operator.page.url
    operator.page.set_viewport_size({"width": 1200, "height": 800})
    run(cluster.stop, INSURER)
    try:
        operator.sees("run 'p2pledger start' on its machine")
        operator.can_use("If one more member stops")
    finally:
        run(cluster.start, INSURER)
        run(cluster.wait_ready)
    operator.sees("Members that may still fail: 1")
