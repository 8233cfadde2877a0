"""The gateway's credentials for Google and AWS, against mocks that check them as the vendors' documentation says."""

import hmac
import json
import os
import re
import sys
from hashlib import sha256
from urllib.parse import parse_qsl, quote

import httpx2
import pytest
from joserfc import jwt
from joserfc.jwk import RSAKey

from p2pledger.gateway.config import validate_config
from p2pledger.gateway.upstream.credentials import upstream_auth
from p2pledger.primitives.errors import ConfigError
from p2pledger.service.http.errors import RequestError

pytestmark = pytest.mark.slow
GOOGLE, TOKEN_URL = "https://healthcare.cloud.test/fhir", "https://oauth2.cloud.test/token"
HEALTHLAKE = "https://healthlake.eu-west-2.cloud.test/datastore/1/r4"


@pytest.fixture(autouse=True)
def no_cloud(tmp_path, monkeypatch):
    """Keep the libraries from this machine's own credentials and from any metadata service."""
    for name in [name for name in os.environ if name.startswith(("AWS_", "GOOGLE_"))]:
        monkeypatch.delenv(name)
    for name in ("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE", "BOTO_CONFIG", "CLOUDSDK_CONFIG"):
        monkeypatch.setenv(name, str(tmp_path / "none"))
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setenv("NO_GCE_CHECK", "true")


def client_for(folder, answer, **overlay):
    others = {"tokens": {"issuer": TOKEN_URL, "audience": "a"}, "ledger": {"nodes": [""], "office": ""}}
    config, transport = (
        validate_config({"base": GOOGLE, "overlay": overlay, **others}, "test"),
        httpx2.MockTransport(answer),
    )
    auth = upstream_auth(folder, config.overlay, httpx2.AsyncClient(transport=transport), lambda: 0)
    return httpx2.AsyncClient(transport=transport, auth=auth)


@pytest.fixture(scope="module")
def key():
    return RSAKey.generate_key(2048)


@pytest.fixture
def key_file(tmp_path, key):
    account = {"type": "service_account", "project_id": "city", "client_email": "gateway@city.test"}
    text = json.dumps(account | {"token_uri": TOKEN_URL, "private_key": key.as_pem(private=True).decode()})
    (tmp_path / "key.json").write_text(text)
    return tmp_path / "key.json"


@pytest.mark.parametrize("settings", [{"key": "key.json"}, {}])
async def test_a_service_account_exchanges_a_signed_assertion_for_a_token(key_file, key, monkeypatch, settings):
    if not settings:
        monkeypatch.setenv("GOOGLE_APPLICATION_CREDENTIALS", str(key_file))
    forms = []

    def answer(request):
        if request.url != TOKEN_URL:
            return httpx2.Response(200 if request.headers["authorization"] == "Bearer t2" else 401)
        forms.append(dict(parse_qsl(request.content.decode())))
        return httpx2.Response(200, json={"access_token": f"t{len(forms)}", "expires_in": 3600})

    http = client_for(key_file.parent, answer, upstream=GOOGLE, google=settings)
    assert [(await http.get(f"{GOOGLE}/Patient/1")).status_code for _ in range(2)] == [200, 200]
    assert [form["grant_type"] for form in forms] == ["urn:ietf:params:oauth:grant-type:jwt-bearer"] * 2
    claims = jwt.decode(forms[0]["assertion"], key, algorithms=["RS256"]).claims
    assert (claims["iss"], claims["scope"]) == ("gateway@city.test", "https://www.googleapis.com/auth/cloud-platform")


async def test_googles_refusal_is_reported_without_its_text(key_file):
    refusal = {"error": "invalid_grant", "error_description": "secret"}
    http = client_for(
        key_file.parent, lambda _: httpx2.Response(400, json=refusal), upstream=GOOGLE, google={"key": "key.json"}
    )
    with pytest.raises(RequestError) as raised:
        await http.get(GOOGLE)
    assert raised.value.reason == "Google gave no token (invalid_grant); check overlay.google"


def healthlake(request):
    """Verify Signature Version 4 as its specification describes it, and answer with the scope of the key."""
    if "authorization" not in request.headers:
        return httpx2.Response(403)
    fields = dict(re.findall(r"(\w+)=([^,]+)", request.headers["authorization"]))
    scope, names = fields["Credential"].partition("/")[2], fields["SignedHeaders"].split(";")
    assert {"host", *(name for name in request.headers if name.startswith("x-amz-"))} <= {*names}
    pairs = parse_qsl(request.url.query.decode(), keep_blank_values=True)
    canonical = [
        request.method,
        quote(request.url.raw_path.decode().partition("?")[0]),
        "&".join(map("=".join, sorted((quote(name, safe=""), quote(text, safe="")) for name, text in pairs))),
        "".join(f"{name}:{request.headers[name]}\n" for name in names),
        fields["SignedHeaders"],
        sha256(request.content).hexdigest(),
    ]
    digest, signature = sha256("\n".join(canonical).encode()).hexdigest(), b"AWS4secret"
    for part in (*scope.split("/"), f"AWS4-HMAC-SHA256\n{request.headers['x-amz-date']}\n{scope}\n{digest}"):
        signature = hmac.digest(signature, part.encode(), "sha256")
    return httpx2.Response(200 if signature.hex() == fields["Signature"] else 403, json=[scope[9:], pairs])


async def test_requests_to_healthlake_are_signed(tmp_path, monkeypatch):
    (tmp_path / "keys").write_text("[default]\naws_access_key_id=A\naws_secret_access_key=secret\naws_session_token=t")
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "of the vault's bucket")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "another")
    http = client_for(tmp_path, healthlake, upstream=HEALTHLAKE, aws={"credentials": "keys"})
    found = await http.get(f"{HEALTHLAKE}/Patient/1/$everything?name=Ann+M%C3%BCller&code:not=a|b,c&page=x%2By==")
    pairs = [["name", "Ann Müller"], ["code:not", "a|b,c"], ["page", "x+y=="]]
    assert (found.status_code, found.json()) == (200, ["eu-west-2/healthlake/aws4_request", pairs])
    strong = {"x-amz-fhir-history-consistency-level": "strong"}
    assert (await http.post(f"{HEALTHLAKE}/Patient", content=b"{}", headers=strong)).status_code == 200
    assert "authorization" not in (await http.get(GOOGLE)).request.headers


@pytest.mark.parametrize(("aws", "says"), [({}, "no AWS credentials"), ({"profile": "absent"}, "ProfileNotFound")])
async def test_nothing_is_sent_to_healthlake_without_keys(tmp_path, aws, says):
    with pytest.raises(RequestError) as raised:
        await client_for(tmp_path, None, upstream=HEALTHLAKE, aws=aws).get(HEALTHLAKE)
    assert says in raised.value.reason


@pytest.mark.parametrize(
    ("overlay", "says"),
    [
        ({"aws": {}}, "set overlay.aws.region"),
        ({"aws": {"region": "us-east-1", "credentials": "absent"}}, "does not exist"),
        ({"google": {"key": "absent"}}, "cannot be read"),
        ({"google": {"key": "other"}}, "must hold a service account's key"),
        ({"google": {}, "aws": {}}, "both set"),
        ({"google": {}, "upstream": "http://fhir.city.test"}, "not an https address"),
    ],
)
def test_unusable_settings_are_refused_at_the_start(tmp_path, overlay, says):
    (tmp_path / "other").write_text("{}")
    with pytest.raises(ConfigError, match=says):
        client_for(tmp_path, None, **{"upstream": GOOGLE, **overlay})


def test_a_missing_library_is_named_with_its_extra(tmp_path, monkeypatch):
    monkeypatch.setitem(sys.modules, "p2pledger.gateway.upstream.aws", None)
    with pytest.raises(ConfigError, match=r"\[aws\]"):
        client_for(tmp_path, None, upstream=HEALTHLAKE, aws={})
