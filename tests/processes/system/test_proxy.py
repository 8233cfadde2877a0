"""The HTTP client through tinyproxy, to a TLS server that demands a client certificate."""

import ssl
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest
import trio

from p2pledger.demo.gateway import free_port
from p2pledger.gateway.errors import NO_UPSTREAM
from p2pledger.service.http.client import client, get, post
from p2pledger.service.http.errors import RequestError
from tests.unit.gateway.hospital_network import HOSTS, LOGIN, Network

pytestmark = pytest.mark.system
TINYPROXY = Path(sys.executable).with_name("tinyproxy")
_WITH_OWN_HOSTS = 'mount --bind "$0" /etc/hosts && exec "$@"'


async def tinyproxy(nursery: trio.Nursery, folder: Path, allowed_port: int) -> str:
    """Start the proxy, for which the test's host names mean this machine, and return its URL."""
    port, settings, hosts = await free_port(), folder / "tinyproxy.conf", folder / "hosts"
    hosts.write_text(f"127.0.0.1 {' '.join(HOSTS)}\n")
    settings.write_text(
        f"Port {port}\nListen 127.0.0.1\nTimeout 60\nConnectPort {allowed_port}\nBasicAuth {LOGIN.replace(':', ' ')}\n"
    )
    command = ["unshare", "--mount", "sh", "-c", _WITH_OWN_HOSTS, hosts, TINYPROXY, "-d", "-c", settings]
    await nursery.start(partial(trio.run_process, command, stdout=subprocess.DEVNULL))
    with trio.fail_after(60):
        while True:
            try:
                await (await trio.open_tcp_stream("127.0.0.1", port)).aclose()
            except OSError:
                await trio.sleep(0.02)
            else:
                return f"http://127.0.0.1:{port}"


async def test_requests_pass_a_real_proxy_and_its_refusals_are_explained(tmp_path: Path, nursery: trio.Nursery) -> None:
    network = Network(tmp_path, nursery)
    port, forbidden = await network.server(ssl.CERT_REQUIRED), await network.server()
    proxy, url = await tinyproxy(nursery, tmp_path, port), f"https://fhir.cloud.test:{port}/fhir"
    outgoing = partial(network.outgoing, proxy=proxy, proxy_credentials="login", certificate="client.pem")
    async with client(60, outgoing=outgoing()) as http:
        assert await get(http, url, {}, NO_UPSTREAM) == (200, b"hello")
        assert await post(http, url, {}, b"{}", NO_UPSTREAM) == (200, b"hello")
    assert {name for name, _ in network.requests} == {"client"}

    (tmp_path / "wrong").write_text("gateway:wrong")
    for settings, target, says in [
        ({"proxy_credentials": ""}, url, "check outgoing.proxy_credentials"),
        ({"proxy_credentials": "wrong"}, url, "check outgoing.proxy_credentials"),
        ({"certificate": ""}, url, "accepts outgoing.certificate"),
        ({}, f"https://fhir.cloud.test:{forbidden}/fhir", "status 403"),
    ]:
        async with client(60, outgoing=outgoing(**settings)) as http:
            with pytest.raises(RequestError) as raised:
                await get(http, target, {}, NO_UPSTREAM)
        assert says in raised.value.reason
