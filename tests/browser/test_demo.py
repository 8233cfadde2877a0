"""The newcomer's, the officer's and the operator's tasks in `p2pledger demo --pages`, without a terminal."""

from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Locator, expect

from p2pledger.demo.participants import AGENCY, MEMBERS, A, B
from p2pledger.demo.staff import NURSE, PEOPLE
from tests.browser.demo import Demo, can_use_anywhere, running_demo
from tests.browser.visitor import Visitor

pytestmark = pytest.mark.pages


@pytest.fixture(scope="module")
def started(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Demo]:
    with running_demo(browser, tmp_path_factory.mktemp("demo")) as demo:
        yield demo


@pytest.fixture
def demo(started: Demo) -> Iterator[Demo]:
    started.script_errors.clear()
    yield started
    for context in started.browser.contexts:
        print(*(page.inner_text("body")[:2000] for page in context.pages))  # Shown if the test has failed.
        context.close()
    assert started.script_errors == []


def item(visitor: Visitor, text: str) -> Locator:
    return visitor.page.get_by_role("listitem").filter(has_text=text).first


def searches(visitor: Visitor, text: str) -> None:
    visitor.type("Height or hash", text)
    visitor.press("Search")


def test_a_newcomer_watches_the_network_and_searches_it(demo: Demo) -> None:
    newcomer = demo.visit()
    page = newcomer.page
    expect(page.get_by_text("Voting", exact=True)).to_have_count(4)
    expect(page.get_by_text("Primary", exact=True)).to_have_count(1)
    expect(page.get_by_role("table", name="Open proposals")).to_contain_text(AGENCY)
    newest = page.get_by_role("table", name="Blocks").locator("tbody th").first
    expect(newest).not_to_have_text(newest.inner_text())
    newcomer.sees("in blocks 1 to")
    can_use_anywhere(newcomer, "The ledger is running.")

    page.get_by_role("row").filter(has_text="Governance").get_by_role("link").last.click()
    can_use_anywhere(newcomer, "This block contains the transaction (Governance)")
    title, block_hash = page.locator("h1").inner_text(), page.locator("dd code").first.inner_text()
    searches(newcomer, "1")
    expect(page.locator("h1")).to_have_text("Block 1")
    searches(newcomer, block_hash.upper())
    expect(page.locator("h1")).to_have_text(title)
    assert sum(name in page.locator("dl").inner_text() for name, _ in MEMBERS) >= 3
    searches(newcomer, "0" * 64)
    newcomer.can_use("Nothing was found in blocks 1 to")
    searches(newcomer, "<b>Bins</b>")
    newcomer.sees("or a hash of 64 characters")
    can_use_anywhere(demo.visit("de-DE"), "Das Register läuft.")


def test_each_role_is_one_button_away(demo: Demo) -> None:
    demo.patient().sees("Who has looked")
    demo.staff("Doctor", B).sees("Patient's number")
    demo.staff("Privacy officer").sees("Reason given")
    can_use_anywhere(demo.staff("Operator"), "Nothing is wrong.")


def test_a_waiting_device_moves_on_when_the_operator_approves_it(demo: Demo) -> None:
    nurse = demo.staff("Operator")
    nurse.press("Sign out")
    nurse.press("Sign in")
    nurse.go(PEOPLE[NURSE])
    nurse.press("Ask for approval")
    nurse.sees("waits for approval")
    operator = demo.staff("Operator")
    operator.go("Devices")
    operator.press("Approve")
    nurse.sees("Patient's number")


def test_the_chain_survives_its_primary_and_stalls_without_a_quorum(demo: Demo) -> None:
    newcomer = demo.visit()
    switch = demo.address.replace("?network", f"demo/nodes/{A}/stop")
    assert newcomer.page.request.post(switch).status == 403, "only the demo's own page may stop a node"
    first = item(newcomer, "Primary").get_by_role("heading").inner_text()
    item(newcomer, first).get_by_role("button", name="Stop this node").click()
    expect(item(newcomer, first)).to_contain_text("No answer")
    expect(item(newcomer, "Primary")).not_to_contain_text(first)
    newcomer.sees("If one more node fails")
    expect(newcomer.page.get_by_role("table", name="Blocks").locator("tbody tr").first).not_to_contain_text(first)
    newcomer.press("Stop this node")
    can_use_anywhere(newcomer, "The ledger has stalled.")
    for left in (1, 0):
        newcomer.press("Start this node")
        expect(newcomer.page.get_by_role("button", name="Start this node")).to_have_count(left)
    newcomer.sees("1 node may fail.")
