"""The gateway's credentials for an upstream server whose tokens expire."""

import json
from base64 import b64encode, urlsafe_b64encode
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl

import httpx2
import pytest
import trio
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from joserfc import jwt
from joserfc.jwk import ECKey, RSAKey
from trio.testing import MockClock

from p2pledger.gateway.config import validate_config
from p2pledger.gateway.upstream.credentials import upstream_auth
from p2pledger.primitives.errors import ConfigError
from p2pledger.service.http.errors import RequestError

BASE, TOKEN_URL, NOW_S = "https://ehr.example/fhir", "https://login.example/token", 1_800_000_000


class Servers:
    """A token endpoint, and a FHIR server that accepts only the newest token."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.valid = folder, "Bearer first"
        self.token_requests: list[httpx2.Request] = []
        self.seen: list[tuple[str | None, bytes]] = []
        self.failure: httpx2.Response | None = None
        (folder / "secret").write_text("s3 cr+t\n")

    def answer(self, request: httpx2.Request) -> httpx2.Response:
        if request.url != TOKEN_URL:
            self.seen.append((request.headers.get("authorization"), request.content))
            return httpx2.Response(200 if self.seen[-1][0] == self.valid else 401)
        self.token_requests.append(request)
        if self.failure is not None:
            return self.failure
        self.valid = f"Bearer t{len(self.token_requests)}"
        return httpx2.Response(200, json={"access_token": self.valid[7:], "expires_in": "600"})

    def client(self, **overlay: Any) -> httpx2.AsyncClient:
        """Return the gateway's client for these settings."""
        others = {"tokens": {"issuer": TOKEN_URL, "audience": "a"}, "ledger": {"nodes": [""], "office": ""}}
        config = validate_config({"base": BASE, "overlay": {"upstream": BASE, **overlay}, **others}, "test")
        transport = httpx2.MockTransport(self.answer)
        auth = upstream_auth(self.folder, config.overlay, httpx2.AsyncClient(transport=transport), lambda: NOW_S)
        return httpx2.AsyncClient(transport=transport, auth=auth)

    def oauth(self, **settings: str) -> httpx2.AsyncClient:
        return self.client(oauth={"token_url": TOKEN_URL, "client_id": "gateway", **settings})

    @property
    def form(self) -> dict[str, str]:
        return dict(parse_qsl(self.token_requests[-1].content.decode()))


@pytest.fixture
def servers(tmp_path: Path) -> Servers:
    return Servers(tmp_path)


async def status(http: httpx2.AsyncClient) -> int:
    return (await http.get(f"{BASE}/Patient/1")).status_code


async def test_a_renewed_token_file_is_used_at_once_even_for_a_write(servers: Servers, mock_clock: MockClock) -> None:
    file = servers.folder / "token"
    file.write_text("Bearer first\n")
    http = servers.client(authorization="token")
    assert await status(http) == 200
    servers.valid = "Bearer second"
    file.write_text(servers.valid)
    assert (await http.post(f"{BASE}/Patient", content=b"new")).status_code == 200
    assert servers.seen[1:] == [("Bearer first", b"new"), ("Bearer second", b"new")]
    file.write_text("")  # Half rewritten.
    mock_clock.jump(10)
    assert await status(http) == 200


async def test_a_secret_is_sent_in_one_place(servers: Servers) -> None:
    assert await status(servers.oauth(client_secret="secret", scope="system/*.rs")) == 200
    assert servers.form == {"grant_type": "client_credentials", "scope": "system/*.rs"}
    assert servers.token_requests[0].headers["authorization"] == f"Basic {b64encode(b'gateway:s3+cr%2Bt').decode()}"
    assert await status(servers.oauth(client_secret="secret", auth_method="client_secret_post")) == 200
    assert servers.form == {"grant_type": "client_credentials", "client_id": "gateway", "client_secret": "s3 cr+t"}
    assert "authorization" not in servers.token_requests[1].headers


@pytest.mark.parametrize("kind", [pytest.param("RSA PEM", marks=pytest.mark.slow), "EC PEM", "EC JWK"])
async def test_an_assertion_is_as_smart_backend_services_requires(servers: Servers, kind: str) -> None:
    key = RSAKey.generate_key(2048) if kind == "RSA PEM" else ECKey.generate_key("P-384")
    text = json.dumps(key.as_dict(private=True, kid="own")) if kind == "EC JWK" else key.as_pem(private=True).decode()
    (servers.folder / "key").write_text(text)
    assert await status(servers.oauth(private_key="key")) == 200
    assert servers.form["client_assertion_type"] == "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"
    token = jwt.decode(servers.form["client_assertion"], key, algorithms=["RS384", "ES384"])
    assert (token.header["typ"], token.header["kid"]) == ("JWT", "own" if kind == "EC JWK" else key.thumbprint())
    assert [token.claims[name] for name in ("iss", "sub", "aud")] == ["gateway", "gateway", TOKEN_URL]
    assert NOW_S < token.claims["exp"] <= NOW_S + 300 and token.claims["jti"]


async def test_a_certificate_beside_the_key_is_named_by_its_thumbprint(servers: Servers) -> None:
    key, name, day = ECKey.generate_key("P-256"), x509.Name([]), datetime(2027, 1, 1, tzinfo=UTC)
    certificate = x509.CertificateBuilder(name, name, key.public_key, 1, day, day).sign(
        key.private_key, hashes.SHA256()
    )
    (servers.folder / "key").write_bytes(
        certificate.public_bytes(serialization.Encoding.PEM) + key.as_pem(private=True)
    )
    await status(servers.oauth(private_key="key", key_id="registered"))
    header = jwt.decode(servers.form["client_assertion"], key).header
    expected = urlsafe_b64encode(certificate.fingerprint(hashes.SHA256())).decode().rstrip("=")
    assert (header["kid"], header["x5t#S256"]) == ("registered", expected)


async def test_one_token_serves_all_requests_and_is_renewed_early(servers: Servers, mock_clock: MockClock) -> None:
    http = servers.oauth(client_secret="secret")
    async with trio.open_nursery() as nursery:
        for _ in range(12):
            nursery.start_soon(status, http)
    for seconds in (539, 1):
        mock_clock.jump(seconds)
        await status(http)
    assert [header for header, _ in servers.seen] == ["Bearer t1"] * 13 + ["Bearer t2"]


async def test_a_revoked_token_is_replaced_but_not_for_every_401(servers: Servers, mock_clock: MockClock) -> None:
    http, statuses = servers.oauth(client_secret="secret"), []
    await status(http)
    for seconds in (0, 1, 5):
        mock_clock.jump(seconds)
        servers.valid = "Bearer unknown"
        statuses.append(await status(http))
    assert (statuses, len(servers.token_requests)) == ([200, 401, 200], 3)


async def test_the_old_token_bridges_a_failure_while_it_lasts(servers: Servers, mock_clock: MockClock) -> None:
    http = servers.oauth(client_secret="secret")
    await status(http)
    servers.failure = httpx2.Response(401, json={"error": "invalid_client", "error_description": "s3 cr+t is wrong"})
    mock_clock.jump(590)
    assert (await status(http), await status(http), len(servers.token_requests)) == (200, 200, 2)
    mock_clock.jump(10)
    with pytest.raises(RequestError, match="502") as failed:
        await status(http)
    assert failed.value.reason == "the token endpoint answered with status 401 (invalid_client); check overlay.oauth"
    servers.failure = None
    mock_clock.jump(5)
    assert await status(http) == 200


async def test_credentials_go_to_the_upstream_server_only(servers: Servers) -> None:
    http = servers.oauth(client_secret="secret")
    for url in ("https://else.example/fhir", "http://ehr.example/fhir", "https://ehr.example:8443/fhir"):
        await http.get(url)
    assert servers.seen == [(None, b"")] * 3


@pytest.mark.parametrize(
    ("settings", "words"),
    [
        ({}, "either client_secret or private_key"),
        ({"client_secret": "missing"}, "cannot be read"),
        ({"client_secret": "secret", "token_url": "http://login.example/token"}, "not an https address"),
        ({"private_key": "secret"}, "must hold an unencrypted RSA or EC private key"),
        ({"private_key": "public"}, "must hold an unencrypted RSA or EC private key"),
        ({"private_key": "key", "algorithm": "RS256"}, "suits overlay.oauth.algorithm"),
    ],
)
def test_unusable_settings_are_refused_at_the_start(servers: Servers, settings: dict[str, str], words: str) -> None:
    key = ECKey.generate_key("P-256")
    (servers.folder / "key").write_bytes(key.as_pem(private=True))
    (servers.folder / "public").write_text(json.dumps(key.as_dict(private=False)))
    with pytest.raises(ConfigError, match=words):
        servers.oauth(**settings)
