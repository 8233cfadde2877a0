"""One browser, and the reference hospital with a patient who has some history: `make test-pages`."""

from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import Browser, Playwright, expect, sync_playwright

from p2pledger.demo.portal import PARAMETERS
from p2pledger.demo.reference.patients import accept_unclassified_samples
from p2pledger.demo.reference.region import Plan
from p2pledger.wallet.keyring import Wallet
from tests.processes.browser import browsers
from tests.processes.browser.browsers import PATIENCE_MS
from tests.processes.browser.demo_steps import live_story, served_pages
from tests.processes.browser.visitor import Visitor
from tests.processes.browser.world import World, run, world_in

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
        for page in context.pages:
            page.unroute_all(behavior="wait")  # A handler that outlives its context would fail in the next test.
        context.close()
    assert [one for one in wrong if not browsers.FIREFOX_UNCONNECTED.match(one)] == []


@pytest.fixture(scope="package")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[World]:
    parameters = PARAMETERS | {"default_policy": "deny"}
    plan = Plan(modes=["vault"], validators=4, parameters=parameters, settings={"notices": None})
    with world_in(tmp_path_factory.mktemp("pages"), plan) as found:
        accept_unclassified_samples(found.region.city)
        run(live_story, found.stage)
        found.publish_names()
        yield found


@pytest.fixture(scope="package")
def by_files(world: World) -> Iterator[dict[str, str]]:
    """The addresses of a further portal, which reaches no vault, so that its users exchange files with the desk."""
    city = world.region.city
    portal = city.settings["portal"]
    city.configure({"portal": None})  # Otherwise the command would find the vault in the settings.
    with served_pages(world.stage) as addresses:
        city.configure({"portal": portal})
        yield addresses


@pytest.fixture
def address(world: World) -> str:
    """The portal that `patient` uses."""
    return world.address


@pytest.fixture
def patient(world: World, visit: Visit, address: str) -> Visitor:
    """The patient of the story, at the list of visits."""
    visitor = visit(address)
    visitor.restores(Wallet.load(world.stage.folder / "wallets" / "patient").phrase)
    return visitor
