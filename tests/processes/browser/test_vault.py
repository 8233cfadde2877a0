"""F-12: records and reasons come from the custodian's vault, through a server that is not believed."""

from collections.abc import Callable
from typing import Any

import msgpack
import pytest
from playwright.sync_api import WebSocketRoute

from p2pledger.custodian.consents import cards as consent_cards
from p2pledger.demo.participants import A, B, now_ms
from p2pledger.demo.portal import DOCTOR, REASON
from p2pledger.demo.records import bundle_of
from p2pledger.demo.staff import tables_of
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import Code
from p2pledger.records.chart_index import ChartIndex
from p2pledger.records.reader import ask_for
from p2pledger.wallet.consents import ConsentCard, decision_of
from tests.processes.browser.conftest import Visit
from tests.processes.browser.visitor import Visitor
from tests.processes.browser.world import World

pytestmark = pytest.mark.pages

SLIPS, OWN = 42, 80
UNPROVEN = "did not pass the check"
Lie = Callable[[list[Any]], None]


def lies(visitor: Visitor, told: list[Lie]) -> None:
    """From now on the server changes the vault's answers by whatever is in `told`."""

    def carry(page: WebSocketRoute) -> None:
        def changed(frame: bytes) -> None:
            reply = msgpack.unpackb(frame[1:])
            for lie in told:
                lie(reply)
            page.send(frame[:1] + msgpack.packb(reply))

        page.connect_to_server().on_message(changed)

    visitor.page.route_web_socket("**/vault/*", carry)
    visitor.page.reload()


def swaps_two_records(reply: list[Any]) -> None:
    if reply[0] == OWN and reply[1][0][0][1] > 0:  # These are records, not manifests.
        first, second = (msgpack.unpackb(data) for _, data in reply[1][:2])
        reply[1][0][1], reply[1][1][1] = msgpack.packb([first[0], second[1]]), msgpack.packb([second[0], first[1]])


def rewords(reply: list[Any]) -> None:
    if reply[0] == SLIPS:
        reply[1] = [slip.replace(REASON, "asked for it") for slip in reply[1]]


def test_records_open_without_a_file_unless_the_server_swaps_them(patient: Visitor) -> None:
    """What is saved is what the hospital took in."""
    told = [swaps_two_records]
    lies(patient, told)
    patient.go("My records")
    patient.can_use("Or open a file")
    patient.unlocks("Open my records")
    patient.sees(UNPROVEN)
    patient.misses("Allergies (")
    told.clear()
    patient.press("Try again")
    patient.sees("Allergies (7)")
    patient.page.locator("tbody button").first.click()
    assert patient.saves("Save the file").read_bytes() in bundle_of("Fidel_Bins")


def test_another_patient_gets_none_of_them(world: World, visit: Visit, address: str) -> None:
    other = visit(address)
    other.restores(world.new_patient().phrase)
    other.go("My records")
    other.unlocks("Open my records")
    other.unfolds(f"May be missing: {A}")
    other.can_use(f"No records came from {A}.")


def test_the_reason_of_an_emergency_shows_only_as_it_was_written(patient: Visitor) -> None:
    told = [rewords]
    lies(patient, told)
    why = patient.page.locator("summary", has_text="Why?").last
    why.click()
    patient.sees(UNPROVEN)
    patient.misses("asked for it")
    told.clear()
    why.click()
    why.click()
    patient.can_use(REASON)


def test_a_wrong_reason_file_stays_refused_while_the_vault_is_asked_again(patient: Visitor) -> None:
    lies(patient, [rewords])
    why = patient.page.locator("summary", has_text="Why?").last
    why.click()
    patient.sees(UNPROVEN)
    patient.opens("{}")
    patient.sees("This is not the right file.")
    why.click()
    why.click()
    patient.can_use(UNPROVEN)
    patient.sees("This is not the right file.")


def test_a_permission_for_kinds_opens_those_and_no_others(world: World, patient: Visitor) -> None:
    """F-05: the hospital gets the card, and the list says what was allowed."""
    stage, pid = world.stage, world.stage.patient[A].did
    patient.go("Who may look")
    patient.go("Allow somebody")
    patient.choose(f"{DOCTOR}, {B}")
    patient.choose("only some kinds of records")
    patient.unlocks("Open my records")
    patient.can_use("Which kinds?")
    patient.misses("I allow this")
    patient.choose("Medicines")
    patient.choose("Vaccinations")
    patient.can_use("a part of my records (Medicines and Vaccinations)")
    patient.unlocks("I allow this")
    patient.can_use(f"{A} has been told.")
    patient.go("Who may look")
    patient.unfolds("If they ask you for a file")
    text = patient.saves("Save their file").read_text()
    assert text.encode() in tables_of(world.stage, A).get(consent_cards.TABLE, pid)
    chart, card = ChartIndex.of([*stage.vault(A).chart(pid)]), ConsentCard.load(text)

    def decided(*classes: str) -> Code:
        chain, until_ms = stage.cluster.founding.chain, now_ms() + DAY_MS
        request, _ = ask_for(stage.doctor, chain, chart.of_classes(*classes), "TREAT", until_ms, card=card)
        return Code(decision_of(world.acts(stage.doctor, lambda ledger: ledger.submit(request)).executed).decision)

    assert (decided("medication", "immunization"), decided("allergy")) == (Code.OK, Code.E_SCOPE)
    patient.go("Who may look")
    patient.can_use("a part of my records (Allergies) · my treatment")
    own = patient.page.locator(".cards > li", has_text="(Medicines and Vaccinations)")
    patient.ends("Stop access", own)
    patient.sees("You have stopped this.")
