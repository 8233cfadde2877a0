"""Requests through a proxy and with a client certificate. tests/processes/system/test_proxy.py uses a real proxy."""

import json
import ssl
import time
from dataclasses import replace
from functools import partial
from unittest.mock import patch

import httpx2
import pytest
import trio
from cryptography import x509
from joserfc import jwt
from joserfc.jwk import ECKey
from msgspec.structs import replace as with_fields
from starlette.applications import Starlette

from p2pledger.gateway.errors import NO_UPSTREAM
from p2pledger.gateway.health import check_gateway
from p2pledger.gateway.operations.subscription_sender import SubscriptionSender
from p2pledger.gateway.operations.subscription_store import allowed_by
from p2pledger.network.outgoing_settings import OutgoingSection
from p2pledger.portal import gateway_client
from p2pledger.portal.gateway_client import PortalGateway
from p2pledger.portal.notices.relay import forwarding_route
from p2pledger.portal.staff.sign_in import CodeFlow, RelyingParty
from p2pledger.primitives.errors import ConfigError
from p2pledger.service.http import routing
from p2pledger.service.http.client import client, get, post
from p2pledger.service.http.errors import RequestError
from p2pledger.service.http.outgoing import NO_SETTINGS, load_outgoing
from tests.support.client.town import run, said
from tests.unit.gateway.hospital_network import Network


@pytest.fixture
async def network(tmp_path, nursery, monkeypatch):
    (tmp_path / "empty").touch()
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "empty"))  # Loading the machine's authorities is slow.
    monkeypatch.setattr("p2pledger.service.http.outgoing._system_trust", ssl.create_default_context)
    monkeypatch.setattr(routing, "CONNECTIONS_MAX", 1)  # A connection that is not returned fails the next request.
    return Network(tmp_path, nursery)


async def reason(outgoing, url):
    async with client(60, outgoing=outgoing) as http:
        with pytest.raises(RequestError) as raised:
            await get(http, url, {}, NO_UPSTREAM)
    return raised.value.reason


@pytest.mark.parametrize(
    ("url", "is_proxied"),
    [
        ("https://fhir.cloud.test/r4", True),
        ("https://notcity.test", True),
        ("https://city.test.cloud.test", True),
        ("https://192.0.2.1", True),
        ("https://city.test", False),
        ("https://FHIR.City.test.:8443", False),
        ("https://a.lab.test", False),
        ("https://10.1.2.3", False),
        ("https://[fd00::1]", False),
        ("http://fhir.cloud.test", False),
        ("https://localhost:8443", False),
        ("https://127.0.0.2", False),
        ("https://[::1]", False),
        ("https://[::ffff:127.0.0.1]", False),
    ],
)
def test_only_https_to_other_machines_is_proxied(tmp_path, url, is_proxied):
    settings = OutgoingSection("http://proxy.test:3128", no_proxy=("city.test", "*.lab.test", "10.0.0.0/8", "fd00::/8"))
    assert load_outgoing(settings, tmp_path).route(url).is_proxied == is_proxied


@pytest.mark.slow
@pytest.mark.parametrize("scheme", ["http", "https"])
async def test_a_tunnel_carries_the_certificate_and_is_reused(network, scheme):
    port, proxy = await network.server(ssl.CERT_REQUIRED), await network.proxy(scheme)
    outgoing = network.outgoing(
        proxy=proxy, proxy_credentials="login", no_proxy=["city.test"], certificate="client.pem"
    )
    async with client(60, outgoing=outgoing) as http:
        for host in ("fhir.cloud.test", "fhir.city.test", "localhost"):
            assert await get(http, f"https://{host}:{port}/fhir", {}, NO_UPSTREAM) == (200, b"hello")
            assert await post(http, f"https://{host}:{port}/fhir", {}, b"{}", NO_UPSTREAM) == (200, b"hello")
    assert network.tunnels == ["fhir.cloud.test"]
    assert {name for name, _ in network.requests} == {"client"}
    assert not any(b"proxy-auth" in request.lower() for _, request in network.requests)


async def test_the_certificate_goes_only_to_the_named_hosts(network):
    port, outgoing = await network.server(), network.outgoing(certificate="client.pem", certificate_hosts=["city.test"])
    async with client(60, outgoing=outgoing) as http:
        for host in ("fhir.city.test", "fhir.cloud.test"):
            await get(http, f"https://{host}:{port}/fhir", {}, NO_UPSTREAM)
    assert [name for name, _ in network.requests] == ["client", None]


async def test_a_proxy_in_the_environment_is_reported_and_not_used(network, monkeypatch):
    port, proxy = await network.server(), await network.proxy()
    monkeypatch.setenv("HTTPS_PROXY", proxy.replace("//", "//gateway:s3cret@"))
    for outgoing in (network.outgoing(), network.outgoing(certificate="client.pem")):
        async with client(60, outgoing=outgoing) as http:
            assert (await http.get(f"https://fhir.cloud.test:{port}")).text == "hello"
    assert network.tunnels == []
    (warning,) = NO_SETTINGS.warnings({"HTTPS_PROXY": proxy}, 0)
    assert "HTTPS_PROXY is set, but is not used" in warning


async def test_a_failure_names_the_setting_to_check(network):
    url, proxy = f"https://fhir.cloud.test:{await network.server(ssl.CERT_REQUIRED)}/fhir", await network.proxy()
    through = partial(network.outgoing, proxy=proxy, proxy_credentials="login")
    assert "check outgoing.proxy_credentials" in await reason(through(proxy_credentials=""), url)
    for outgoing in (through, network.outgoing):
        assert "set outgoing.authorities" in await reason(outgoing(authorities=""), url)
        assert "accepts outgoing.certificate" in await reason(outgoing(), url)
    with trio.socket.socket() as closed:
        await closed.bind(("127.0.0.1", 0))
        down = through(proxy=f"http://127.0.0.1:{closed.getsockname()[1]}")
        assert "cannot be reached; check outgoing.proxy" in await reason(down, url)
    assert network.requests == []


async def test_failed_and_cancelled_handshakes_leave_no_tunnel_open(network):
    port, proxy, scope, closed = await network.server(), await network.proxy(), trio.CancelScope(), trio.Event()

    async def silent(stream):
        async for _ in stream:
            scope.cancel()
        closed.set()

    async with client(60, outgoing=network.outgoing(proxy=proxy, proxy_credentials="login")) as http:
        with pytest.raises(RequestError):
            await get(http, f"https://wrong-name.test:{port}/fhir", {}, NO_UPSTREAM)
        with scope:
            await get(http, f"https://fhir.cloud.test:{await network.listen(silent)}/fhir", {}, NO_UPSTREAM)
        await closed.wait()
        assert await get(http, f"https://fhir.cloud.test:{port}/fhir", {}, NO_UPSTREAM) == (200, b"hello")


async def test_a_server_that_stays_silent_behind_the_proxy_times_out(network):
    port, proxy = await network.server(reply=b""), await network.proxy()
    async with client(0.05, outgoing=network.outgoing(proxy=proxy, proxy_credentials="login")) as http:
        with pytest.raises(RequestError):
            await get(http, f"https://fhir.cloud.test:{port}/fhir", {}, NO_UPSTREAM)


async def test_a_proxy_does_not_widen_where_notifications_go(network):
    other, proxy = f"https://fhir.city.test:{await network.server()}", await network.proxy()
    moved = f"HTTP/1.1 307 Moved\r\nLocation: {other}\r\nContent-Length: 0\r\n\r\n".encode()
    allowed = [
        f"https://fhir.cloud.test:{port}" for port in (await network.server(), await network.server(reply=moved))
    ]
    async with client(60, outgoing=network.outgoing(proxy=proxy, proxy_credentials="login")) as http:
        sender = SubscriptionSender(None, None, http, allowed_by(allowed), time.time)
        assert [await sender._post(f"{url}/hook") for url in (*allowed, other)] == [True, False, False]
    assert network.tunnels == ["fhir.cloud.test"] * 2


async def test_the_portal_relays_notices_through_the_proxy(network):
    port, proxy = await network.server(), await network.proxy()
    outgoing = network.outgoing(proxy=proxy, proxy_credentials="login")
    app = Starlette(routes=[forwarding_route(f"https://fhir.cloud.test:{port}", lambda _: "visitor", outgoing)])
    async with httpx2.AsyncClient(transport=httpx2.ASGITransport(app)) as browser:
        assert (await browser.get("http://portal/notices")).text == "hello"
    assert network.tunnels == ["fhir.cloud.test"]


async def test_the_portal_reads_from_a_gateway_through_the_proxy(network):
    port, proxy = await network.server(ssl.CERT_REQUIRED), await network.proxy()
    outgoing = network.outgoing(proxy=proxy, proxy_credentials="login", certificate="client.pem")
    with patch.object(gateway_client, "encode", return_value=b"signed"):
        assert await PortalGateway(f"https://fhir.cloud.test:{port}/fhir", outgoing).send(None) == b"hello"
    assert network.tunnels == ["fhir.cloud.test"]


async def test_the_staff_sign_in_reaches_the_provider_through_the_proxy(network):
    def reply(document):
        body = json.dumps(document).encode()
        return b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body)

    key, document = ECKey.generate_key(), {}
    keys = f"https://fhir.city.test:{await network.server(reply=reply({'keys': [key.as_dict(private=False)]}))}"
    issuer = f"https://fhir.cloud.test:{await network.server(reply=lambda: reply(document))}"
    document |= {"issuer": issuer, "jwks_uri": keys, "authorization_endpoint": issuer, "token_endpoint": issuer}
    outgoing = network.outgoing(proxy=await network.proxy(), proxy_credentials="login")
    async with client(60, outgoing=outgoing) as http:
        flow = CodeFlow(RelyingParty("https://staff.city.test", issuer, "staff"), http)
        asked, now = httpx2.URL(await flow.address(b"secret")).params, int(time.time())
        claims = {"iss": issuer, "aud": "staff", "sub": "weber", "iat": now, "exp": now + 300, "nonce": asked["nonce"]}
        document["id_token"] = jwt.encode({"alg": "ES256"}, claims, key)
        assert (await flow.finish(b"secret", asked["state"], "code")).subject == "weber"
    assert {*network.tunnels} == {"fhir.cloud.test", "fhir.city.test"}


async def test_requests_past_the_limit_wait_for_a_tunnel(network):
    port, proxy = await network.server(), await network.proxy()
    outgoing = network.outgoing(proxy=proxy, proxy_credentials="login")
    async with client(60, outgoing=outgoing) as http, trio.open_nursery() as requests:
        for _ in range(5):
            requests.start_soon(get, http, f"https://fhir.cloud.test:{port}/fhir", {}, NO_UPSTREAM)
    assert (len(network.requests), len(network.tunnels)) == (5, 1)


@pytest.mark.parametrize(
    ("settings", "says"),
    [
        ({"proxy": "proxy.test:3128"}, "must have the form"),
        ({"proxy": "socks5://proxy.test"}, "must have the form"),
        ({"proxy": "http://proxy.test:99999"}, "must have the form"),
        ({"proxy": "http://proxy.test/proxy.pac"}, "must have the form"),
        ({"proxy": "http://gateway:s3cret@proxy.test"}, "has a login"),
        ({"proxy": "http://proxy.test", "proxy_credentials": "ca.pem"}, "one line, USER:PASSWORD"),
        ({"proxy": "http://proxy.test", "no_proxy": ["a.test,b.test"]}, "one domain"),
        ({"proxy": "http://proxy.test", "no_proxy": ["a.test:443"]}, "one domain"),
        ({"proxy": "http://proxy.test", "no_proxy": ["10.0.0"]}, "one domain"),
        ({"no_proxy": ["a.test"]}, "no effect without outgoing.proxy"),
        ({"certificate": "missing.pem"}, "cannot be read"),
        ({"certificate": "login"}, "must hold a certificate"),
        ({"certificate": "client.pem", "certificate_key": "login"}, "has no private key"),
        ({"certificate": "client.pem", "certificate_key": "server.pem"}, "does not belong"),
        ({"authorities": "login"}, "must hold certificates"),
    ],
)
async def test_unusable_settings_are_refused(network, settings, says):
    with pytest.raises(ConfigError, match=says) as raised:
        network.outgoing(**settings)
    assert "s3cret" not in str(raised.value)


async def test_config_check_reports_a_certificate_that_servers_will_refuse(network):
    file = network.folder / "outgoing.toml"
    file.write_text('[outgoing]\ncertificate = "client.pem"\n')
    check = partial(run, "config", "check", "--outgoing", file)
    assert "expires" not in check().stderr
    network.issue("client", days=5)
    assert "warning: outgoing.certificate expires" in check().stderr
    network.issue("client", days=-1)
    assert "expired on" in said(check(expect=78))
    network.issue("client", x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.SERVER_AUTH]))
    assert "clientAuth" in said(check(expect=78))


@pytest.mark.slow
async def test_gateway_check_tries_every_server_through_the_proxy(place, nursery):
    network, config = Network(place.folder, nursery), place.setup.config
    network.issue("client", x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.SERVER_AUTH]))
    config = with_fields(
        config,
        outgoing=OutgoingSection(await network.proxy(), certificate="client.pem"),
        overlay=with_fields(config.overlay, upstream="https://fhir.cloud.test/r4"),
        tokens=with_fields(config.tokens, issuer="https://fhir.city.test"),
        limits=with_fields(config.limits, check_s=60),
    )
    found = await check_gateway(replace(place.setup, config=config, now_s=time.time))
    assert "refuses our login" in found["upstream server (overlay.upstream)"]
    assert "refuses our login" in found["identity provider (tokens.issuer)"]
    assert "clientAuth" in found["client certificate (outgoing.certificate)"]
