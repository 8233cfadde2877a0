"""Client libraries do their everyday tasks through the gateway, unchanged and with the results that HAPI gives them."""

import gzip
import json
from pathlib import Path

import pytest
import trio

from tests.peers import chart
from tests.peers.conftest import BUILT
from tests.peers.jpa_server import Server

pytestmark = [pytest.mark.system, pytest.mark.extended("peers")]

BIN = BUILT / "venv" / "bin"
CLIENTS = {
    "npm fhirclient": ["node", str(BUILT / "clients" / "fhirclient.mjs")],
    "medplum": ["node", str(BUILT / "clients" / "medplum.mjs")],
    "PyPI fhirclient": [str(BIN / "python"), str(Path(__file__).parent / "clients" / "with_fhirclient.py")],
}


async def run(*command: str) -> bytes:
    done = await trio.run_process(command, capture_stdout=True, capture_stderr=True, check=False)
    assert done.returncode == 0, (done.stdout + done.stderr).decode()[-2000:]
    return done.stdout


async def results(library: str, server: Server, *mode: str) -> object:
    return json.loads(await run(*CLIENTS[library], server.url, chart.PATIENT, server.token, *mode))


@pytest.mark.parametrize("library", CLIENTS)
async def test_a_library_works_in_overlay_mode(library: str, hapi: Server, overlay: Server) -> None:
    assert await results(library, overlay, "upstream") == await results(library, hapi, "upstream")


@pytest.mark.parametrize("library", CLIENTS)
async def test_a_library_works_in_vault_mode(library: str, hapi: Server, vault: Server) -> None:
    assert await results(library, vault) == await results(library, hapi)


async def fetched(server: Server, folder: Path, command: str, *options: str) -> set[str]:
    """Run smart-fetch, and return the ids of the records that it has saved."""
    (token := folder.with_suffix(".token")).write_text(server.token)
    where = ("--fhir-url", server.url, "--bearer-token", str(token), "--group", "registry")
    await run(str(BIN / "smart-fetch"), command, *where, *options, str(folder))
    files = [one for one in folder.rglob("[A-Z]*.ndjson.gz") if one.parent.name != "error"]
    return {json.loads(line)["id"] for one in files for line in gzip.decompress(one.read_bytes()).splitlines()}


async def test_a_bulk_client_exports_a_group(overlay: Server, tmp_path: Path) -> None:
    conditions = {chart.name("Condition", number) for number in range(3)}
    everything = await fetched(overlay, tmp_path / "all", "bulk", "--no-default-filters")
    assert everything > {chart.PATIENT, *conditions, chart.name("Observation", 2)}
    # By default, the client asks only for observations in the standard categories, and the chart has none.
    assert await fetched(overlay, tmp_path / "some", "bulk", "--type", "Condition,Observation") == conditions
    assert await fetched(overlay, tmp_path / "none", "bulk", "--type", "Condition", "--since", "2999-01-01") == set()
    since = ("--type", "Condition", "--since", "2001-01-01T00:00:00+01:00")
    assert await fetched(overlay, tmp_path / "since", "bulk", *since) == conditions
    assert await fetched(overlay, tmp_path / "managed", "export", "--type", "Condition") == conditions
