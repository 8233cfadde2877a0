"""The same small application in each language, and in a notebook, against four real nodes."""

import json
import sys

import pytest

from tests.processes.sdk.site import EXAMPLES, ROOT, TOOLS, Api, run, without_proxies

pytestmark = [pytest.mark.process, pytest.mark.extended("applications")]
OUTPUT = "free: 2\nChanged 3\nChanged 2\n"
NOTEBOOK = """
import json, sys
from jupyter_client.manager import run_kernel

def show(message):
    print(message["content"].get("text", ""), *message["content"].get("traceback", []), end="")

with run_kernel() as kernel:
    for cell in json.loads(sys.argv[1]):
        assert kernel.execute_interactive(cell, output_hook=show, timeout=120)["content"]["status"] == "ok"
"""


@pytest.mark.parametrize("name", ["blocking.py", "with_asyncio.py"])
def test_python(site, name):
    assert run([sys.executable, EXAMPLES / name, site.new_ward()], site.environ) == OUTPUT


def test_curl(site):
    words = ("create", "curl", "--contract", "beds", "--read", "--call", "--output", "json")
    with Api(site) as api:
        token = json.loads(site.cli("api", "token", *words, "--folder", api.folder))["token"]
        environ = without_proxies(site.environ) | {"TOKEN": token, "API": api.url}
        assert run(["bash", EXAMPLES / "with_curl.sh", site.new_ward()], environ) == OUTPUT


def test_both_clients_in_the_cells_of_a_jupyter_kernel(site, tmp_path):
    ward = site.new_ward()
    cells = [
        "import p2pledger; beds = p2pledger.connect().contract('beds')",
        f"offered = beds.call('offer', {ward}, 3)",
        "awaited = await (await p2pledger.aio.connect()).contract('beds')",
        f"booked = await awaited.call('book', {ward}); print('free:', beds.row('wards', {ward})['free'])",
        "event = next(beds.events(offered.cursor)); print(event.name, event.fields['free'])",
        "event = await anext(awaited.events(event.cursor)); print(event.name, event.fields['free'])",
    ]
    environ = site.environ | {"PYTHONPATH": str(ROOT), "HOME": str(tmp_path)}
    assert run([TOOLS / "venv/bin/python", "-c", NOTEBOOK, json.dumps(cells)], environ, cwd=tmp_path) == OUTPUT
