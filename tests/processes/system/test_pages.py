"""The built pages in Debian's Chromium, once. `make test-pages` has all their tests."""

import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

pytestmark = [pytest.mark.system, pytest.mark.timeout(360)]

ROOT = Path(__file__).parents[3]
SHORTEST = "tests/processes/browser/test_first_visit.py::test_a_patient_registers_allows_and_stops[2]"


def test_a_patient_registers_allows_and_stops_in_a_browser(tmp_path: Path) -> None:
    """In a pytest of its own: Playwright keeps an event loop running in its thread, where other tests need trio's."""
    options = ["-q", "-p", "no:cacheprovider", f"--basetemp={tmp_path / 'pages'}"]
    command = [sys.executable, "-m", "pytest", *options, SHORTEST]
    with subprocess.Popen(command, cwd=ROOT, start_new_session=True) as tests:
        try:
            assert tests.wait(330) == 0
        finally:
            with suppress(ProcessLookupError):  # whatever it has left
                os.killpg(tests.pid, signal.SIGKILL)
