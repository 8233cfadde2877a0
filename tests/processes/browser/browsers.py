"""Debian's Chromium and Firefox, without their own traffic. PAGES_BROWSER says which one the tests use."""

import os
import re
import shutil
import time
from dataclasses import dataclass
from pathlib import Path
from tempfile import mkdtemp

from playwright.sync_api import Browser, Page, Playwright

from tests.processes.browser.visitor import Visitor

NAME = os.environ.get("PAGES_BROWSER", "chromium")
PATIENCE_MS = 90_000
CHROMIUM_QUIET = [
    *("--disable-gpu", "--disable-quic", "--no-first-run"),
    *("--disable-background-networking", "--disable-sync"),
    # Each new window would render an address bar that nobody sees. This option replaces Playwright's own list.
    "--disable-features=InitialWebUI,PreloadTopChromeWebUI,WebUIOmniboxPopup,WebUIOmniboxAimPopup,WebUIReloadButton,"
    "AvoidUnnecessaryBeforeUnloadCheckSync,DestroyProfileOnBrowserClose,DialMediaRouteProvider,GlobalMediaControls,"
    "HttpsUpgrades,LensOverlay,MediaRouter,PaintHolding,Translate,OptimizationHints",
]
FIREFOX_QUIET: dict[str, str | float | bool] = {
    "app.normandy.enabled": False,
    "browser.download.alwaysOpenPanel": False,  # it would take the keyboard
    "browser.download.panel.shown": True,
    "browser.region.network.url": "",
    "browser.region.update.enabled": False,
    "browser.topsites.contile.enabled": False,
    "datareporting.healthreport.uploadEnabled": False,
    "datareporting.policy.dataSubmissionEnabled": False,
    "dom.push.connection.enabled": False,
    "extensions.systemAddon.update.enabled": False,
    "network.captive-portal-service.enabled": False,
    "network.connectivity-service.enabled": False,
    "network.dns.disabled": True,  # whatever is left finds no host; the tests name 127.0.0.1
    "network.proxy.type": 0,
    "network.trr.mode": 5,
    "services.settings.server": "data:,#remote-settings-dummy/v1",
    "toolkit.telemetry.enabled": False,
    "toolkit.telemetry.server": "",
    "toolkit.telemetry.unified": False,
}
FIREFOX_UNCONNECTED = re.compile(r"Firefox can’t establish a connection to|The connection to ws\S+ was interrupted")
"""Firefox reports these as if a script had failed."""
WATCH_FOR = """([text, ms]) => {
    window.appeared = new Promise((done, broken) => {
        const look = () => document.body.textContent.includes(text) && done()
        new MutationObserver(look).observe(document.body, {subtree: true, childList: true, characterData: true})
        setTimeout(() => broken(new Error(`no ${text}`)), ms)
    })
}"""


def launch(playwright: Playwright, downloads: Path) -> Browser:
    """Firefox is the stock one, over WebDriver BiDi."""
    if NAME == "chromium":
        chromium = shutil.which("chromium") or shutil.which("google-chrome")
        assert chromium, "install Chromium: apt-get install chromium"
        return playwright.chromium.launch(executable_path=chromium, args=CHROMIUM_QUIET)
    assert NAME == "firefox", f"PAGES_BROWSER is chromium or firefox, not {NAME!r}"
    firefox = shutil.which("firefox-esr") or shutil.which("firefox")
    assert firefox, "install Firefox: apt-get install firefox-esr"
    environment = {**os.environ, "MOZ_REMOTE_SETTINGS_DEVTOOLS": "1"}  # else services.settings.server does not count
    return playwright.firefox.launch(
        channel="moz-firefox",
        executable_path=firefox,
        firefox_user_prefs=FIREFOX_QUIET,
        env=environment,
        downloads_path=downloads,
    )


def visitor_at(page: Page, folder: Path, downloads: Path) -> Visitor:
    """Who knows the ways of this browser."""
    return FirefoxVisitor(page, folder, downloads) if NAME == "firefox" else Visitor(page, folder)


@dataclass
class FirefoxVisitor(Visitor):
    """Over BiDi, Playwright hears neither of WebSockets nor of files that a page saves."""

    downloads: Path

    def saves(self, button: str) -> Path:
        for earlier in self.downloads.iterdir():  # saved by another button
            earlier.unlink()
        self.press(button)
        deadline = time.monotonic() + PATIENCE_MS / 1000
        while (saved := self._whole_file()) is None:
            assert time.monotonic() < deadline, f"{button!r} saves nothing"
            self.page.wait_for_timeout(50)
        saved.chmod(0o600)
        return saved.rename(Path(mkdtemp(dir=self.folder)) / saved.name)

    def _whole_file(self) -> Path | None:
        """Firefox writes NAME.part beside an empty NAME, then renames it."""
        match list(self.downloads.iterdir()):
            case [file] if file.suffix != ".part" and file.stat().st_size:
                return file
        return None

    def tabs(self) -> None:
        """From the last control to the first, as in Chromium: BiDi cannot bring the focus back from the toolbar."""
        edge = self.page.evaluate_handle("document.body.appendChild(document.createElement('span'))")
        edge.evaluate("edge => { edge.tabIndex = 0 }")
        self.page.keyboard.press("Tab")
        if edge.evaluate("edge => edge === document.activeElement"):
            edge.evaluate("edge => { document.body.prepend(edge); edge.focus() }")
            self.page.keyboard.press("Tab")
        edge.evaluate("edge => edge.remove()")

    def goes_online(self) -> None:
        """A page that was loaded while Firefox pretended to be offline gets no `online` event."""
        self.page.context.set_offline(False)
        self.press("Try again")

    def renews(self) -> None:
        busy = "One moment…" if "?staff" in self.page.url else "Checking…"
        self.misses(busy)
        self.page.evaluate(WATCH_FOR, [busy, PATIENCE_MS])
        self.press("Check again")
        self.page.evaluate("window.appeared")
        self.misses(busy)
