"""A service that starts while its identity provider is down goes by the provider's last keys, and by no others."""

import json
from pathlib import Path

import pytest
from joserfc import jws
from msgspec.structs import replace

from p2pledger.home.files import put_private
from p2pledger.service.database.keys import StoreKeys
from p2pledger.service.http.auth.saved_keys import AGE_S_MAX, FILE, Published, SavedKeys
from p2pledger.service.http.auth.settings import TokensSection
from p2pledger.service.http.auth.tokens import Provider
from p2pledger.service.http.errors import NO_PROVIDER, RequestError
from tests.unit.service.http.test_tokens import BASE, ISSUER, KEY, NOW_S, Login

CONFIG, SECRET = TokensSection(issuer=ISSUER, audience=BASE), StoreKeys.derive(bytes(32), "gateway")


async def down(_url):
    raise RequestError(NO_PROVIDER)


async def status_after_start(folder, fetch, config=CONFIG, now_s=NOW_S, secret=SECRET):
    claims = json.dumps({"iss": config.issuer, "aud": config.audience, "sub": "weber", "exp": now_s + 60})
    token = jws.serialize_compact({"alg": "ES256", "kid": "new"}, claims, KEY)
    try:
        await Provider(config, fetch, lambda: now_s, saved=SavedKeys(folder, secret)).caller(f"Bearer {token}")
    except RequestError as failure:
        return failure.fault.status
    return 200


@pytest.mark.parametrize(
    ("change", "status"),
    [
        ({"now_s": NOW_S + AGE_S_MAX}, 200),
        ({"now_s": NOW_S + AGE_S_MAX + 1}, 503),
        ({"config": replace(CONFIG, issuer="https://other.example")}, 503),
        ({"config": replace(CONFIG, audience="other")}, 503),
        ({"secret": StoreKeys.derive(b"x" * 32, "gateway")}, 503),
    ],
)
async def test_saved_keys_count_for_a_day_and_for_the_same_settings(tmp_path, change, status):
    assert await status_after_start(tmp_path, down) == 503
    assert await status_after_start(tmp_path, Login().fetch) == 200
    assert await status_after_start(tmp_path, down, **change) == status


async def test_a_withdrawn_key_is_refused_at_once_and_does_not_come_back(tmp_path):
    login = Login()
    assert await status_after_start(tmp_path, login.fetch) == 200
    login.keys.pop()
    assert [await status_after_start(tmp_path, one) for one in (login.fetch, down)] == [401, 503]


def test_a_recorded_file_of_format_1_opens(tmp_path):
    put_private(tmp_path / FILE, bytes.fromhex(Path(__file__).with_name("provider-keys-1.hex").read_text()))
    config = TokensSection(issuer="https://id.example", audience="gateway", algorithms=("ES256",))
    assert SavedKeys(tmp_path, SECRET).load(config, 1_000) == Published(b"discovery", b"keys", 1_000)
