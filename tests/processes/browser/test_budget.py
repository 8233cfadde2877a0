"""Sizes are held. Times depend on the machine, so they are printed:
`pytest tests/processes/browser/test_budget.py -s`.
"""

import re
from statistics import median

import pytest
import trio
from playwright.sync_api import Page

from p2pledger.client.ledger import LedgerClient
from p2pledger.health.i18n import LANGUAGES
from p2pledger.portal.assets_path import ASSETS
from p2pledger.wallet.consents import grant_consent
from tests.processes.browser.conftest import Visit
from tests.processes.browser.visitor import Visitor
from tests.processes.browser.world import World

pytestmark = pytest.mark.pages

VISITS, RUNS = 300, 5
SLOW_NETWORK = {"offline": False, "latency": 150, "downloadThroughput": 200_000, "uploadThroughput": 93_750}
FIRST_PAINT = """new Promise((done) => new PerformanceObserver((seen) => seen.getEntriesByName('first-contentful-paint')
    .forEach((paint) => done(paint.startTime))).observe({type: 'paint', buffered: true}))"""
CONTROLLED = """navigator.serviceWorker.controller
    || new Promise((done) => (navigator.serviceWorker.oncontrollerchange = () => done()))"""
LOADED = "performance.getEntriesByType('resource').map((one) => one.name)"
KEPT = """async () => {
    const kept = await Promise.all((await caches.keys()).map(async (name) => (await caches.open(name)).keys()))
    return kept.flat().map((one) => one.url)
}"""
PROOFS = "performance.getEntriesByName('proof').reduce((sum, one) => sum + one.duration, 0)"


def slow_phone(page: Page) -> None:
    """A quarter of this processor, 1.6 Mbit/s, 150 ms per request, nothing cached."""
    debugger = page.context.new_cdp_session(page)
    debugger.send("Network.enable")
    debugger.send("Network.setCacheDisabled", {"cacheDisabled": True})
    debugger.send("Network.emulateNetworkConditions", SLOW_NETWORK)
    debugger.send("Emulation.setCPUThrottlingRate", {"rate": 4})


def test_a_patient_waits_for_100_kb_of_scripts_and_30_kb_of_font(patient: Visitor) -> None:
    """Count the compressed scripts up to the access log, with the largest language. The others load when needed."""
    sizes = {script: script.with_suffix(".js.br").stat().st_size for script in ASSETS.rglob("*.js")}
    languages = [size for script, size in sizes.items() if script.parent.name == "words"]
    assert len(languages) == len(LANGUAGES)
    loaded = {url.rpartition("/")[2] for url in patient.page.evaluate(LOADED) if "/words/" not in url}
    scripts = sum(size for script, size in sizes.items() if script.name in loaded) + max(languages)
    print(f"scripts: {scripts} bytes, of which the language has {max(languages)}")
    assert 0 < scripts <= 100_000
    assert next(ASSETS.rglob("*-latin-wght-*")).stat().st_size <= 30_000


def test_all_screens_have_260_kb_of_scripts_the_viewers_750_kb_and_the_pdf_writer_230_kb() -> None:
    """Bound every compressed script. The viewers are the libraries that draw curves and show letters."""
    sizes = {script: script.with_suffix(".js.br").stat().st_size for script in ASSETS.rglob("*.js")}
    writer = sizes.pop(next(ASSETS.rglob("pdf-writer-*.js")))
    viewers = sum(size for script, size in sizes.items() if script.parent.name in ("libraries", "pdf"))
    # Each of these folders has a script for every language, of which a visitor loads one.
    folders = {script.parent for script in sizes if "words" in script.relative_to(ASSETS).parts}
    words = [[size for script, size in sizes.items() if script.parent == folder] for folder in folders]
    screens = sum(sizes.values()) - viewers - sum(map(sum, words)) + sum(map(max, words))
    print(f"all screens with the largest language: {screens} bytes; viewers: {viewers}; PDF writer: {writer}")
    assert 0 < screens <= 260_000
    assert 0 < viewers <= 750_000
    assert 0 < writer <= 230_000


def test_a_visitor_loads_one_language_and_has_it_offline(world: World, visit: Visit) -> None:
    visitor = visit(world.address, locale="fr-CH")
    page = visitor.page
    page.evaluate(CONTROLLED)
    for files in (page.evaluate(LOADED), page.evaluate(KEPT)):
        assert {found[1] for file in files if (found := re.search(r"/words/(\w\w)-", file))} == {"fr"}
    page.context.set_offline(True)
    page.reload()
    visitor.press("J\u2019ai mes 24 mots")
    visitor.sees("Cet appareil")  # the screens, not the first view


def test_the_first_view_needs_only_the_scripts_that_the_page_names(world: World, visit: Visit) -> None:
    """Without a further round trip it is there, in the visitor's language, and then says that nobody answers."""
    visitor = visit(world.address, locale="de-CH", service_workers="block")
    named = (ASSETS / "index.html").read_text()
    visitor.page.route(lambda url: url.endswith(".js") and url.rpartition("/")[2] not in named, lambda one: one.abort())
    visitor.page.reload()
    visitor.press("Ich bin neu hier")
    visitor.sees("Niemand antwortet")
    visitor.page.unroute_all()
    visitor.press("Noch einmal")
    visitor.press("Ich bin neu hier")
    visitor.sees("Mindestens 10 Zeichen")


def test_a_slow_phone_shows_the_first_view(world: World, visit: Visit) -> None:
    page = visit(world.address, service_workers="block").page
    slow_phone(page)
    times = []
    for _ in range(RUNS):
        page.reload()
        times.append(page.evaluate(FIRST_PAINT))
    print(f"first view: median {median(times):.0f} ms, best {min(times):.0f} ms")


def test_a_slow_phone_proves_300_visits(world: World, visit: Visit) -> None:
    wallet, doctor = world.new_patient(), world.stage.doctor
    own = world.persona(wallet)
    grant, card = grant_consent(own, doctor.did, (), ("TREAT",), 0, 2**50)

    async def looks(ledger: LedgerClient) -> None:
        for _ in range(VISITS // 30):
            async with trio.open_nursery() as nursery:
                for _ in range(30):
                    nursery.start_soon(ledger.submit, world.request(own.did, card=card))

    world.acts(own, lambda ledger: ledger.submit(grant))
    world.acts(doctor, looks)
    patient = visit(world.address)
    patient.restores(wallet.phrase)
    slow_phone(patient.page)
    times = []
    for _ in range(RUNS):
        patient.page.reload()
        patient.sees("Complete up to")
        patient.misses("Checking…")
        times.append(patient.page.evaluate(PROOFS))
    patient.misses("Anything newer is missing")
    while patient.page.get_by_text("Show older entries").count():
        patient.press("Show older entries")
    assert patient.page.locator(".thread ol > li").count() == VISITS
    print(f"{VISITS} visits proven: median {median(times):.0f} ms, best {min(times):.0f} ms")
