"""Somebody with a browser, who finds things by what they are called."""

import os
import re
from dataclasses import dataclass
from pathlib import Path
from tempfile import mkdtemp

from playwright.sync_api import Page, expect

from p2pledger.demo.participants import A

AXE = Path(__file__).parents[2] / "web" / "node_modules" / "axe-core" / "axe.min.js"
PASSWORD = "seven green geese"
SCREENSHOTS = os.environ.get("PAGES_SCREENSHOTS")
"""A folder for a picture of each screen that is checked."""


@dataclass
class Visitor:
    page: Page
    folder: Path

    def press(self, name: str) -> None:
        self.page.get_by_role("button", name=name).first.click()

    def go(self, name: str) -> None:
        self.page.get_by_role("link", name=name).first.click()

    def choose(self, label: str) -> None:
        self.page.get_by_label(label, exact=True).check()

    def type(self, label: str, text: str) -> None:
        self.page.get_by_label(label).fill(text)

    def sees(self, text: str) -> None:
        expect(self.page.get_by_text(text).first).to_be_visible()

    def misses(self, text: str) -> None:
        expect(self.page.get_by_text(text)).to_have_count(0)

    def saves(self, button: str) -> Path:
        with self.page.expect_download() as download:
            self.press(button)
        path = Path(mkdtemp(dir=self.folder)) / download.value.suggested_filename
        download.value.save_as(path)
        path.chmod(0o600)
        return path

    def opens(self, content: Path | str) -> None:
        if isinstance(content, str):
            text, content = content, Path(mkdtemp(dir=self.folder)) / "sent.json"
            content.write_text(text)
        self.page.locator("input[type=file]").set_input_files(content)

    def unlocks(self, button: str = "Continue") -> None:
        self.type("Your password", PASSWORD)
        self.press(button)

    def writes_words(self) -> str:
        expect(self.page.locator("ol.words li")).to_have_count(24)
        words = " ".join(self.page.locator("ol.words li").all_inner_texts())
        self.press("I have written them down")
        self.unlocks()
        return words

    def restores(self, words: str) -> None:
        self.press("I have my 24 words")
        self.type("Your 24 words", words)
        self.press("Continue")
        self.unlocks()
        self.enters(A)
        self.sees("Complete up to")

    def enters(self, house: str) -> None:
        self.choose(house)
        self.press("Continue")

    def tabs(self) -> None:
        self.page.keyboard.press("Tab")

    def goes_online(self) -> None:
        self.page.context.set_offline(False)

    def renews(self) -> None:
        with self.page.expect_websocket():
            self.press("Check again")
        self.misses("Checking…")

    def renews_until(self, text: str) -> None:
        """What others have done shows with the next checkpoint."""
        for _ in range(100):
            self.renews()
            if self.page.get_by_text(text).count():
                return
        raise AssertionError(f"no {text!r} in {self.page.inner_text('main')}")

    def can_use(self, text: str) -> None:
        """The screen with this text passes WCAG 2.2 AA as far as axe can say, light and dark, and fits its width."""
        page = self.page
        self.sees(text)
        if not page.evaluate("'axe' in window"):
            page.evaluate(AXE.read_text())  # the policy allows no scripts of others: this one comes by the debugger
        everything = ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa", "best-practice"]
        for scheme, rules in (("dark", ["color-contrast"]), ("light", everything)):
            page.emulate_media(color_scheme=scheme)
            found = page.evaluate("async runOnly => (await axe.run({runOnly, preload: false})).violations", rules)
            assert [(one["id"], one["nodes"][0]["html"]) for one in found] == []
        if SCREENSHOTS:
            page.screenshot(path=Path(SCREENSHOTS, re.sub(r"\W+", "-", text) + ".png"), full_page=True)
        assert page.evaluate("document.documentElement.scrollWidth <= innerWidth"), "nothing is beside the screen"
