"""Run `p2pledger demo --pages`, and visit it as a newcomer does: through the one address that it prints."""

import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from playwright.sync_api import Browser

from p2pledger.demo.participants import B
from tests.processes.browser.browsers import PATIENCE_MS
from tests.processes.browser.visitor import SCREENSHOTS, Visitor


@dataclass
class Demo:
    address: str
    folder: Path
    browser: Browser
    script_errors: list[str] = field(default_factory=list)

    def visit(self, locale: str = "en-GB") -> Visitor:
        """Open the front door in a new browser."""
        context = self.browser.new_context(viewport={"width": 1280, "height": 900}, locale=locale)
        context.set_default_timeout(PATIENCE_MS)
        page = context.new_page()
        page.on("pageerror", lambda error: self.script_errors.append(str(error)))
        page.on("console", lambda said: "Content Security Policy" in said.text and self.script_errors.append(said.text))
        page.goto(self.address)
        return Visitor(page, self.folder)

    def patient(self) -> Visitor:
        visitor = self.visit()
        visitor.press("Patient")
        visitor.sees("Complete up to")
        return visitor

    def staff(self, role: str, hospital: str = B) -> Visitor:
        visitor = self.visit()
        visitor.press(hospital)
        visitor.go(role)
        return visitor


@contextmanager
def running_demo(browser: Browser, folder: Path) -> Iterator[Demo]:
    command = [sys.executable, "-m", "p2pledger", "demo", "--pages", f"--folder={folder}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield Demo(next(line.strip() for line in process.stdout if "http" in line), folder, browser)
        finally:
            process.send_signal(signal.SIGINT)
        assert "http" not in process.stdout.read(), "the demo prints one address"
        assert process.wait() == 0


def can_use_anywhere(visitor: Visitor, text: str) -> None:
    """Check a screen at phone size and at desktop size."""
    for width in (320, 1280):
        visitor.page.set_viewport_size({"width": width, "height": 900})
        visitor.can_use(text)
        if SCREENSHOTS:
            visitor.page.screenshot(
                path=Path(SCREENSHOTS, re.sub(r"\W+", "-", f"{text} {width}") + ".png"), full_page=True
            )
