"""`web/serve.py` in front of the demo, as web/README.md describes it."""

import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from urllib.parse import urljoin

import pytest
from playwright.sync_api import Browser

from tests.processes.browser.demo import running_demo

pytestmark = [pytest.mark.pages, pytest.mark.timeout(600)]

SERVE = Path(__file__).parents[3] / "web" / "serve.py"


@contextmanager
def dev_server(address: str) -> Iterator[str]:
    with subprocess.Popen([sys.executable, SERVE, address], stdout=subprocess.PIPE, text=True) as process:
        try:
            lines = (re.sub(r"\x1b\[\d+m", "", line) for line in process.stdout)
            yield next(line.split()[-1] for line in lines if "Local:" in line)
        finally:
            process.kill()


def test_the_sources_run_against_the_demo_as_a_patient_and_as_staff(browser: Browser, tmp_path: Path) -> None:
    with running_demo(browser, tmp_path) as demo:
        with dev_server(demo.address) as address:
            patient = replace(demo, address=f"{address}?network").patient()
            assert patient.page.url.startswith(address)
            stop = urljoin(address, "demo/nodes/nobody/stop")
            assert patient.page.request.post(stop, headers={"origin": address.rstrip("/")}).status == 404
            assert patient.page.request.post(stop, headers={"origin": "https://other.example"}).status == 403
        officer = demo.staff("Privacy officer")
        officer.sees("Complaints")
        with dev_server(officer.page.url) as address:
            officer.page.goto(f"{address}?staff#new-device")
            officer.go("Complaints")
            officer.sees("I only allowed her")
        assert demo.script_errors == []
