"""`p2pledger demo --pages`, by what it prints, in one browser and by keyboard where records are asked for."""

import re
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, expect

from p2pledger.demo.portal import REASON
from p2pledger.demo.staff import PATIENT_NUMBER, PEOPLE, PRACTITIONER
from tests.browser.conftest import PATIENCE_MS
from tests.browser.visitor import Visitor

pytestmark = pytest.mark.pages

WRITTEN = "found without papers"


@pytest.fixture
def printed() -> Iterator[str]:
    with subprocess.Popen(
        [sys.executable, "-m", "p2pledger", "demo", "--pages"], stdout=subprocess.PIPE, text=True
    ) as demo:
        try:
            text = ""
            for line in demo.stdout:
                text += line
                if line.startswith("operator: "):
                    break
            yield text
        finally:
            demo.send_signal(signal.SIGINT)


def test_each_address_works_and_a_reason_reaches_officer_and_patient(
    printed: str, browser: Browser, tmp_path: Path
) -> None:
    addresses = dict(re.findall(r"^([a-z ]+): (http\S+)$", printed, re.MULTILINE))
    with browser.new_context(locale="en-GB") as context:
        context.set_default_timeout(PATIENCE_MS)
        page = context.new_page()
        person = Visitor(page, tmp_path)
        for whom in ("practitioner", "privacy officer"):
            page.goto(addresses[whom])
            person.press("Ask for approval")
            person.sees("waits for approval")
            page.goto(addresses["operator"])
            person.go("Devices")
            person.press("Approve")
            person.sees("is approved.")

        page.goto(addresses["practitioner"])
        expect(page.get_by_role("heading", name="Ask for records")).to_be_focused()
        page.keyboard.press("Tab")
        page.keyboard.type(f"{PATIENT_NUMBER}\n")
        expect(page.locator("details")).to_have_count(7)
        person.go("In an emergency")
        person.type("Written reason", WRITTEN)
        person.type("Patient's number", PATIENT_NUMBER)
        page.get_by_role("combobox").select_option(label="Everything")
        began = time.perf_counter()
        person.press("Break the glass")
        person.sees("182 records allowed")
        expect(page.locator("details")).to_have_count(182)
        print(f"182 records were open after {time.perf_counter() - began:.1f} s")

        page.goto(addresses["privacy officer"])
        person.renews_until(PEOPLE[PRACTITIONER])
        person.sees(WRITTEN)
        person.sees(REASON)

        page.goto(addresses["patients"])
        person.restores(re.search(r"24 words:\n(.*)", printed)[1].strip())
        page.locator("summary", has_text="Why?").first.click()
        person.sees(WRITTEN)
