"""Somebody with a browser, who finds things by what they are called."""

import os
import re
from base64 import b64encode
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import mkdtemp
from urllib.parse import urlsplit

from playwright.sync_api import Locator, Page, expect

from p2pledger.demo.participants import A

AXE = Path(__file__).parents[3] / "web" / "node_modules" / "axe-core" / "axe.min.js"
JSQR = AXE.parents[1] / "jsqr" / "dist" / "jsQR.js"
READ_QR_CODE = """async (png) => {
    const picture = await createImageBitmap(new Blob([Uint8Array.from(atob(png), (one) => one.charCodeAt(0))]))
    const { width, height } = picture
    const canvas = new OffscreenCanvas(width, height).getContext('2d')
    canvas.drawImage(picture, 0, 0)
    return jsQR(canvas.getImageData(0, 0, width, height).data, width, height)?.data
}"""
"""Reads the pixels as they are. In a stretched picture, jsQR sometimes mistakes data for the alignment pattern."""
AUTHENTICATOR = {
    "protocol": "ctap2",
    "ctap2Version": "ctap2_1",
    "transport": "internal",
    "hasResidentKey": True,
    "hasUserVerification": True,
    "isUserVerified": True,
}
PASSWORD = "seven green geese"
SCREENSHOTS = os.environ.get("PAGES_SCREENSHOTS")
"""A folder for pictures of each screen that is checked, at phone and at desktop size."""


@dataclass
class Visitor:
    page: Page
    folder: Path
    steps: int = field(default=0, kw_only=True)
    """Taps, filled fields and opened links so far."""
    has_passkey: bool = field(default=False, kw_only=True)

    def press(self, name: str) -> None:
        self.steps += 1
        self.page.get_by_role("button", name=name).first.click()

    def go(self, name: str) -> None:
        self.steps += 1
        self.page.get_by_role("link", name=name).first.click()

    def choose(self, label: str) -> None:
        self.steps += 1
        self.page.get_by_label(label, exact=True).check()

    def type(self, label: str, text: str) -> None:
        self.steps += 1
        self.page.get_by_label(label).fill(text)

    def sees(self, text: str) -> None:
        expect(self.page.get_by_text(text).first).to_be_visible()

    def sees_heading(self, text: str) -> None:
        expect(self.page.get_by_role("heading", level=1)).to_have_text(text)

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

    def unfolds(self, summary: str) -> None:
        self.steps += 1
        self.page.locator("summary", has_text=summary).first.click()

    def follows(self, link: str) -> None:
        """Open a link as a messenger or the camera does: the page loads anew."""
        self.steps += 1
        self.page.goto("about:blank")
        self.page.goto(link)

    def shares(self, button: str) -> str:
        self.press(button)
        return self.page.get_by_label("Link to send").input_value()

    def shown_qr_code(self) -> str:
        """Decode the QR code on the screen from its pixels, with another library than the one that drew it."""
        picture = b64encode(self.page.locator("svg.qr").screenshot()).decode()
        self.page.evaluate(JSQR.read_text() + "; null")
        text = self.page.evaluate(READ_QR_CODE, picture)
        assert text, f"jsQR cannot read data:image/png;base64,{picture}"
        return text

    def scans(self, other: "Visitor") -> None:
        self.follows(other.shown_qr_code())

    def gets_passkeys(self, *, has_prf: bool = True) -> Callable[[], object]:
        """Add Chromium's virtual fingerprint reader. Return a function that makes it forget its passkeys."""
        debugger = self.page.context.new_cdp_session(self.page)
        debugger.send("WebAuthn.enable")
        added = debugger.send("WebAuthn.addVirtualAuthenticator", {"options": {**AUTHENTICATOR, "hasPrf": has_prf}})
        self.has_passkey = has_prf
        return lambda: debugger.send("WebAuthn.clearCredentials", added)

    def unlocks(self, button: str = "Continue") -> None:
        if not self.has_passkey:
            self.type("Your password", PASSWORD)
        self.press(button)

    def ends(self, button: str, entry: Locator | None = None, *, unlocks: bool = False) -> None:
        """Stop a permission or lift a restriction, and confirm that once its effect is shown."""
        self.steps += 1
        (entry or self.page).get_by_role("button", name=button).first.click()
        (self.unlocks if unlocks else self.press)("Yes, end it")

    def restores(self, words: str) -> None:
        self.press("I have my 24 words")
        self.type("Your 24 words", words)
        self.press("Continue")
        self.sees_heading("Protect your records")
        self.unlocks()
        self.enters(A)
        self.sees("Complete up to")

    def chooses_way_back(self) -> None:
        """Take the quickest way back in that a password allows, which joining asks for."""
        self.saves("Save the key file")
        self.choose("I have put the file in a safe place.")
        self.press("Continue")

    def loses_site_data(self) -> None:
        """Clear what the browser keeps for the portal, and open it again. Passkeys stay. Chromium only."""
        address = urlsplit(self.page.url)
        origin = f"{address.scheme}://{address.netloc}"
        self.page.goto("about:blank")
        debugger = self.page.context.new_cdp_session(self.page)
        debugger.send("Storage.clearDataForOrigin", {"origin": origin, "storageTypes": "all"})
        self.page.goto(origin)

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
            name, size = re.sub(r"\W+", "-", text), page.viewport_size
            page.screenshot(path=Path(SCREENSHOTS, f"{name}.png"), full_page=True)
            other, width = ("desktop", 1280) if size["width"] < 600 else ("phone", 390)
            page.set_viewport_size({"width": width, "height": 800})
            page.screenshot(path=Path(SCREENSHOTS, f"{name}.{other}.png"), full_page=True)
            page.set_viewport_size(size)
        assert page.evaluate("document.documentElement.scrollWidth <= innerWidth"), "nothing is beside the screen"
