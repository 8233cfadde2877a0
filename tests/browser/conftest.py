"""One browser, and one consortium with the story of `p2pledger demo --pages`: `make test-pages`."""

from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import Browser, Playwright, expect, sync_playwright

from p2pledger.demo.cluster import Cluster
from p2pledger.demo.participants import MEMBERS
from p2pledger.demo.portal import PARAMETERS, live_story, served_pages
from p2pledger.wallet.keyring import Wallet
from tests.browser import browsers
from tests.browser.browsers import PATIENCE_MS
from tests.browser.visitor import Visitor
from tests.browser.world import World, run, stage_of

Visit = Callable[..., Visitor]


def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    """Run the modules that share `world` last, so that its nodes do not idle beside the other modules' nodes."""
    sharing = {one.path for one in items if one.path.parent == Path(__file__).parent and "world" in one.fixturenames}
    items.sort(key=lambda one: one.path in sharing)


@pytest.fixture(scope="package")
def playwright() -> Iterator[Playwright]:
    expect.set_options(timeout=PATIENCE_MS)
    with sync_playwright() as started:
        yield started


@pytest.fixture(scope="package")
def downloads(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("downloads")


@pytest.fixture(scope="package")
def browser(playwright: Playwright, downloads: Path) -> Iterator[Browser]:
    with browsers.launch(playwright, downloads) as launched:
        yield launched


@pytest.fixture
def visit(browser: Browser, downloads: Path, tmp_path: Path) -> Iterator[Visit]:
    """A new phone of 320 px at an address. No script may fail, break the content policy or ask anybody else."""
    wrong: list[str] = []

    def opened(address: str, partners: Sequence[str] = (), **options: Any) -> Visitor:
        context = browser.new_context(**{"viewport": {"width": 320, "height": 700}, "locale": "en-GB", **options})
        context.set_default_timeout(PATIENCE_MS)
        own = [urlsplit(one).netloc for one in (address, *partners, "")]
        context.on("request", lambda asked: urlsplit(asked.url).netloc in own or wrong.append(asked.url))
        page = context.new_page()
        page.on("pageerror", lambda error: wrong.append(str(error)))
        page.on("console", lambda said: "Content Security Policy" in said.text and wrong.append(said.text))
        page.on("console", lambda said: said.type == "error" and print(said.text))
        page.goto(address)
        return browsers.visitor_at(page, tmp_path, downloads)

    yield opened
    for context in browser.contexts:
        print(*(page.inner_text("body")[:1000] for page in context.pages))  # shown where the test has failed
        context.close()
    assert [one for one in wrong if not browsers.FIREFOX_UNCONNECTED.match(one)] == []


@pytest.fixture(scope="package")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[World]:
    folder = tmp_path_factory.mktemp("pages")
    with Cluster.create(folder / "consortium", MEMBERS, params=PARAMETERS) as cluster:
        stage = stage_of(cluster, folder)
        run(cluster.start)
        run(live_story, stage)
        with served_pages(stage) as addresses:
            yield World(stage, addresses)


@pytest.fixture
def patient(world: World, visit: Visit) -> Visitor:
    """The patient of the story, at the list of visits."""
    visitor = visit(world.address)
    visitor.restores(Wallet.load(world.stage.folder / "wallets" / "patient").phrase)
    return visitor
