"""A patient is asked about at its custodian's server, and at another member's only by its own choice."""

from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import Browser

from p2pledger.demo.participants import A, B, now_ms
from p2pledger.demo.portal import DOCTOR
from p2pledger.wallet.keyring import Wallet
from tests.processes.browser.browsers import PATIENCE_MS
from tests.processes.browser.processes import served
from tests.processes.browser.test_lies import UNPROVEN, Postman, drops_a_line
from tests.processes.browser.visitor import Visitor
from tests.processes.browser.world import World

pytestmark = pytest.mark.pages
OFFER = f"Ask through {B}"


@pytest.fixture(scope="module")
def servers(world: World) -> Iterator[dict[str, str]]:
    """Each hospital's names a server of the other."""
    with served(world, f"--server={A}={world.address}", at=B) as other, served(world, f"--server={B}={other}") as own:
        yield {A: own, B: other}


@pytest.fixture
def phone(browser: Browser, tmp_path: Path) -> Iterator[Visitor]:
    """It may talk to several members, within the content policy."""
    wrong: list[str] = []
    with browser.new_context(viewport={"width": 320, "height": 700}, locale="en-GB") as context:
        context.set_default_timeout(PATIENCE_MS)
        page = context.new_page()
        page.on("pageerror", lambda error: wrong.append(str(error)))
        page.on("console", lambda said: "Content Security Policy" in said.text and wrong.append(said.text))
        yield Visitor(page, tmp_path)
    assert wrong == []


def enters(world: World, phone: Visitor, address: str) -> None:
    phone.page.goto(address)
    phone.restores(Wallet.load(world.stage.folder / "wallets" / "patient").phrase)


def test_another_members_page_asks_at_the_custodians_server(
    world: World, phone: Visitor, servers: dict[str, str]
) -> None:
    """Names of staff, too: they would tell who looked."""
    enters(world, phone, servers[B])
    asked: list[str] = []
    phone.page.on("websocket", lambda socket: asked.append(socket.url))
    phone.page.on("request", lambda request: asked.append(request.url))
    phone.renews()
    phone.sees(DOCTOR)
    assert {urlsplit(url).netloc for url in asked} == {urlsplit(world.address).netloc}


def test_after_a_lie_another_members_server_is_offered(world: World, phone: Visitor, servers: dict[str, str]) -> None:
    """It is not offered without cause; an old proof is one."""
    enters(world, phone, servers[A])
    phone.misses(OFFER)
    phone.page.evaluate("ms => { Date.now = () => ms }", now_ms() + 3_600_000)
    phone.renews()
    phone.sees(OFFER)
    postman = Postman(phone, f"{servers[A].replace('http', 'ws')}ledger/*")
    postman.lie = drops_a_line
    phone.renews()
    phone.sees(UNPROVEN)
    phone.can_use(OFFER)
    phone.press(OFFER)
    phone.misses(UNPROVEN)
    phone.misses("Anything newer is missing")


def test_a_silent_server_is_not_waited_for(world: World, phone: Visitor, servers: dict[str, str]) -> None:
    enters(world, phone, servers[A])
    phone.page.route_web_socket(f"{servers[A].replace('http', 'ws')}ledger/*", lambda _: None)
    phone.page.reload()
    phone.sees(OFFER)
    phone.sees("Checking…")
    phone.press(OFFER)
    phone.misses("Checking…")
    phone.misses("Nobody answers")
