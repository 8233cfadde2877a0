"""The SCIM server over HTTP, with somebody else's client and conformance tester."""

import json
import signal
import subprocess
import sys
from collections import Counter
from pathlib import Path

import httpx2
import pytest
import trio

from p2pledger.custodian.scim import server
from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.staff.pushed import issue_token
from p2pledger.demo.gateway import free_port
from p2pledger.node.genesis.ceremony import create_consortium
from tests.support.client.town import run, said
from tests.support.custodian.database_probes import unreachable
from tests.support.ledger.ledger import GENESIS_MS
from tests.unit.custodian.scim.provider import BASE, GROUP, USER

pytestmark = pytest.mark.slow

PATCH = "urn:ietf:params:scim:api:messages:2.0:PatchOp"


async def test_a_request_needs_the_token_and_a_body_within_the_limit(
    tables: Tables, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(server, "BODY_BYTES_MAX", 200)
    transport, user = httpx2.ASGITransport(server.scim_app(tables, BASE)), {"schemas": [USER], "userName": "anna"}
    async with httpx2.AsyncClient(transport=transport, base_url=BASE) as http:
        for path in ("Users", "Groups", "Schemas", "Nothing"):
            assert (await http.post(path, json=user)).status_code == (await http.get(path)).status_code == 401
        http.headers["Authorization"] = f"Bearer {issue_token(tables)}"
        assert (await http.post("Users", json=user | {"title": "x" * 200})).status_code == 413
        assert (await http.post("Users", content=b"{")).status_code == 400
        made = await http.post("Users", json=user)
        assert (made.status_code, made.headers["content-type"]) == (201, "application/scim+json")
        assert (await http.get(made.headers["location"])).json()["userName"] == "anna"


async def test_changes_to_one_group_at_two_servers_are_all_kept(each_database: str, tables: Tables) -> None:
    headers, statuses = {"Authorization": f"Bearer {issue_token(tables)}"}, []
    transports = [httpx2.ASGITransport(server.scim_app(tables, BASE)) for _ in range(2)]
    one, other = (httpx2.AsyncClient(transport=each, base_url=BASE, headers=headers) for each in transports)
    group = (await one.post("Groups", json={"schemas": [GROUP], "displayName": "Ward"})).headers["location"]

    async def add(http: httpx2.AsyncClient, member: str) -> None:
        operation = {"op": "add", "path": "members", "value": [{"value": member}]}
        statuses.append((await http.patch(group, json={"schemas": [PATCH], "Operations": [operation]})).status_code)

    async with trio.open_nursery() as nursery:
        for http, member in zip((one, other) * 3, "abcdef", strict=True):
            nursery.start_soon(add, http, member)
    assert statuses == [204] * 6
    assert sorted(member["value"] for member in (await other.get(group)).json()["members"]) == [*"abcdef"]
    with unreachable():
        answers = [await one.get("Groups"), await one.delete(group), await one.get(httpx2.URL(BASE).join("/readyz"))]
    assert [answer.status_code for answer in answers] == [503] * 3


@pytest.fixture
def home(tmp_path: Path) -> Path:
    return create_consortium(
        tmp_path / "homes", [("City", "hospital")], name="Town", created_ms=GENESIS_MS, base_port=0
    )[0].home


def test_the_server_does_not_start_without_a_token_or_with_an_open_port_without_tls(home: Path) -> None:
    assert "provisioning token" in said(run("provisioning", "serve", "--home", home, expect=78))
    run("provisioning", "token", "--home", home)
    assert "--certificate" in said(run("provisioning", "serve", "--home", home, "--listen", "0.0.0.0:0", expect=78))
    run("provisioning", "reset", "--yes", "--home", home)
    assert "provisioning token" in said(run("provisioning", "serve", "--home", home, expect=78))


@pytest.mark.extended("peers")
def test_the_conformance_tester_finds_no_fault(home: Path) -> None:
    from scim2_client.engines.httpx2 import SyncSCIMClient
    from scim2_tester import Status, check_server

    token = json.loads(run("provisioning", "token", "--home", home, "--output", "json").stdout)["token"]
    port = trio.run(free_port)
    command = [
        sys.executable,
        "-m",
        "p2pledger",
        "provisioning",
        "serve",
        f"--home={home}",
        f"--listen=127.0.0.1:{port}",
    ]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        try:
            assert "scim_started" in process.stderr.readline()
            base, headers = f"http://127.0.0.1:{port}/scim/v2", {"Authorization": f"Bearer {token}"}
            with httpx2.Client(base_url=base, headers=headers, timeout=60, trust_env=False) as http:
                results = check_server(SyncSCIMClient(http), seed=1)
        finally:
            process.send_signal(signal.SIGTERM)
    counts = Counter(one.status for one in results)
    print(counts)
    assert [(one.title, one.reason) for one in results if one.status in (Status.ERROR, Status.CRITICAL)] == []
    assert counts[Status.SUCCESS] > 100
    assert process.returncode == 0
