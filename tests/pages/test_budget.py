"""Sizes are held. Times depend on the machine, so they are printed: `pytest tests/pages/test_budget.py -s`."""

from statistics import median

import pytest
import trio
from playwright.sync_api import Page

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.wallet.consents import grant_consent
from p2pledger.pages.built import ASSETS
from tests.pages.conftest import Visit
from tests.pages.world import World

pytestmark = pytest.mark.pages

VISITS, RUNS = 300, 5
SLOW_NETWORK = {"offline": False, "latency": 150, "downloadThroughput": 200_000, "uploadThroughput": 93_750}
FIRST_PAINT = """new Promise((done) => new PerformanceObserver((seen) => seen.getEntriesByName('first-contentful-paint')
    .forEach((paint) => done(paint.startTime))).observe({type: 'paint', buffered: true}))"""
PROOFS = "performance.getEntriesByName('proof').reduce((sum, one) => sum + one.duration, 0)"


def slow_phone(page: Page) -> None:
    """A quarter of this processor, 1.6 Mbit/s, 150 ms per request, nothing cached."""
    debugger = page.context.new_cdp_session(page)
    debugger.send("Network.enable")
    debugger.send("Network.setCacheDisabled", {"cacheDisabled": True})
    debugger.send("Network.emulateNetworkConditions", SLOW_NETWORK)
    debugger.send("Emulation.setCPUThrottlingRate", {"rate": 4})


def test_all_scripts_have_100_kb_and_the_font_30() -> None:
    """As they are sent, with all languages and consoles."""
    scripts = sum(script.with_suffix(".js.br").stat().st_size for script in ASSETS.rglob("*.js"))
    print(f"scripts: {scripts} bytes")
    assert 0 < scripts <= 100_000
    assert next(ASSETS.rglob("*-latin-wght-*")).stat().st_size <= 30_000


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
    assert patient.page.locator(".thread li").count() == VISITS
    print(f"{VISITS} visits proven: median {median(times):.0f} ms, best {min(times):.0f} ms")
