"""Firefox as Debian has it, over WebDriver BiDi: its keys, its storage and its reading of the content policy."""

import shutil
from pathlib import Path

import pytest
from playwright.sync_api import Playwright

from p2pledger.demo.stage import B
from tests.pages.conftest import PATIENCE_MS
from tests.pages.visitor import Visitor
from tests.pages.world import World

pytestmark = pytest.mark.pages


def test_a_patient_looks_allows_and_stops(playwright: Playwright, world: World, tmp_path: Path) -> None:
    """The key still signs when the page is opened again."""
    firefox = shutil.which("firefox-esr") or shutil.which("firefox")
    assert firefox, "install Firefox: apt-get install firefox-esr"
    wallet = world.new_patient()
    world.doctor_asks(world.persona(wallet).did)
    with playwright.firefox.launch(channel="moz-firefox", executable_path=firefox) as browser:
        patient = Visitor(browser.new_page(no_viewport=True), tmp_path)
        patient.page.set_default_timeout(PATIENCE_MS)
        patient.page.goto(world.address)
        patient.restores(wallet.phrase)
        patient.sees("You had not allowed it.")
        patient.go("Who may look")
        patient.go("Allow somebody")
        patient.choose(f"Staff of {B}")
        patient.press("I allow this")
        patient.sees("It is written down.")
        patient.page.goto(world.address)
        patient.go("Who may look")
        patient.press("Stop access")
        patient.sees("You have stopped this.")
