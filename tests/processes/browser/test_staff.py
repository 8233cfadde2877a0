"""The consoles of a privacy officer and of an operator."""

import pytest

from p2pledger.demo.participants import INSURER, A, now_ms
from p2pledger.demo.portal import DOCTOR, REASON
from p2pledger.portal.staff.record_requests import NO_RECORD
from p2pledger.primitives.durations import DAY_MS
from p2pledger.wallet.consents import Scope, grant_consent, request_access
from tests.processes.browser.conftest import Visit
from tests.processes.browser.visitor import Visitor
from tests.processes.browser.world import World

pytestmark = pytest.mark.pages


@pytest.fixture
def address(by_files: dict[str, str]) -> str:
    return by_files["patients"]


def test_an_officer_reviews_broken_glass_and_the_patient_sees_it(
    world: World, visit: Visit, patient: Visitor, by_files: dict[str, str]
) -> None:
    """F-15: with a key of the device, which the employer approves and ends."""
    patient.sees("A review is due")
    officer = visit(by_files["privacy officers"])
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
    officer.sees("No emergency access is waiting")
    patient.renews_until("Reviewed: not justified.")
    world.types("identity", "suspend", "--subject", did)
    officer.press("Check again")
    officer.sees("This device is not approved")


def test_a_request_that_finds_nothing_is_not_shown_as_one_record(world: World, visit: Visit, address: str) -> None:
    wallet, doctor, chain = world.new_patient(), world.stage.doctor, world.stage.cluster.founding.chain
    own = world.persona(wallet)
    grant, card = grant_consent(
        own, doctor.did, (), ("TREAT",), now_ms() - DAY_MS, now_ms() + DAY_MS, scope=Scope(labels=())
    )
    world.acts(own, lambda ledger: ledger.submit(grant))
    request = request_access(
        doctor, chain, pid=own.did, compartments=[NO_RECORD], purpose="TREAT", not_after_ms=now_ms() + DAY_MS, card=card
    )
    world.acts(doctor, lambda ledger: ledger.submit(request))
    patient = visit(address)
    patient.restores(wallet.phrase)
    patient.renews_until("no such records were found")
    patient.misses("1 record")
    patient.page.get_by_text("recognise this").click()
    patient.can_use(f"{own.did.hex()}/1")  # This portal reaches no vault, so it gives a reference to quote.


def test_the_operator_sees_a_fault_and_its_remedy(world: World, visit: Visit, by_files: dict[str, str]) -> None:
    """Only with the secret, which does not stay in the address."""
    address = by_files["operator"]
    visit(address[:-1]).can_use("Open the address")
    operator = visit(address)
    operator.can_use("Members that may still fail: 1")
    assert "#" not in operator.page.url
    operator.page.set_viewport_size({"width": 1200, "height": 800})
    with world.without_node(INSURER):
        operator.sees("run 'p2pledger start' on its machine")
        operator.can_use("If one more member stops")
    operator.sees("Members that may still fail: 1")
