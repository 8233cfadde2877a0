"""Other people's tools agree with the generated OpenAPI document: Schemathesis, and a Go client from oapi-codegen."""

import os
import shutil
from pathlib import Path

import pytest

from tests.processes.sdk.go_client import GENERATE
from tests.processes.sdk.site import TOOLS, Api, run, without_proxies

pytestmark = [pytest.mark.process, pytest.mark.extended("applications"), pytest.mark.timeout(900)]
HERE = Path(__file__).parent


@pytest.fixture(scope="module")
def api(site):
    with Api(site) as running:
        yield running


@pytest.fixture
def document(api, tmp_path):
    (tmp_path / "openapi.json").write_bytes(api.http.get("/contracts/orders/openapi.json").content)
    return tmp_path / "openapi.json"


def test_schemathesis_finds_nothing(api, document):
    command = [TOOLS / "venv/bin/schemathesis", "--config-file", HERE / "schemathesis.toml", "run", document]
    options = ["--url", f"{api.url}/v1", "--header", f"Authorization: Bearer {api.token}"]
    print(run([*command, *options], without_proxies(os.environ), cwd=document.parent))
    assert "request_failed" not in api.log()


def test_a_generated_go_client_calls_reads_lists_and_follows(api, document):
    module = shutil.copytree(HERE / "go", document.parent / "go")
    run([*GENERATE, document], cwd=module)
    run(["go", "build", "-o", "program", "."], cwd=module)
    assert run([module / "program", f"{api.url}/v1", api.token], without_proxies(os.environ)).splitlines() == [
        "placed: Ordered J1100",
        "repeated: true",
        "looked up: committed",
        "row: open J1100 9007199254740993",
        "listed: true",
        "event: Ordered true",
        "refused: declined there is no such row",
    ]
