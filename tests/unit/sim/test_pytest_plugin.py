"""pytest loads the plugin in every project beside an installed p2pledger, so there it must cost nothing."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.slow


def test_loading_the_plugin_imports_nothing_else_of_ours() -> None:
    """The simulator, and with it trio and LMDB, comes with the first test that asks for it."""
    code = (
        "import sys, pytest; before = set(sys.modules); import p2pledger.sim.pytest_plugin; "
        "print(*sorted(name for name in set(sys.modules) - before if name.partition('.')[0] != '__future__'))"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=60, check=True)
    assert done.stdout.split() == ["p2pledger", "p2pledger.sim", "p2pledger.sim.pytest_plugin"]


def test_an_unknown_profile_is_wrong_usage() -> None:
    """It is checked where the worlds are drawn, because pytest would have to import the simulator before."""
    plugins = ["-p", "no:cacheprovider", "-p", "p2pledger.sim.pytest_plugin"]
    command = [sys.executable, "-m", "pytest", "-q", *plugins, "--sim-profile", "odd"]
    test = "tests/simulation/test_examples.py::test_stock_in_drawn_worlds"
    done = subprocess.run([*command, test], capture_output=True, text=True, timeout=60, check=False)
    assert "unknown --sim-profile 'odd'; choose from calm" in done.stdout + done.stderr
