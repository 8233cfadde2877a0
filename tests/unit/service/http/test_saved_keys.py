"""A service that starts while its identity provider is down goes by the provider's last keys, and by no others."""

import json
from pathlib import Path

import pytest
import trio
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


def bearer(config, now_s):
    claims = json.dumps({"iss": config.issuer, "aud": config.audience, "sub": "weber", "exp": now_s + 60})
    return "Bearer " + jws.serialize_compact({"alg": "ES256", "kid": "new"}, claims, KEY)


async def status_after_start(folder, fetch, config=CONFIG, now_s=NOW_S, secret=SECRET):
    try:
        await Provider(config, fetch, lambda: now_s, saved=SavedKeys(folder, secret)).caller(bearer(config, now_s))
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


async def test_a_restart_fetches_the_discovery_document_again_without_waiting_for_a_token(tmp_path):
    async def sign_in_url(fetch):
        provider = Provider(CONFIG, fetch, lambda: NOW_S, saved=SavedKeys(tmp_path, SECRET))
        return (await provider.discovery_document())["authorization_endpoint"]

    old, new = (Login(described={"authorization_endpoint": one}).fetch for one in ("old", "new"))
    assert [await sign_in_url(one) for one in (old, down, new, down)] == ["old", "old", "new", "new"]


async def test_no_token_is_checked_with_saved_keys_while_the_first_fetch_is_under_way(tmp_path, autojump_clock):
    async def slowly(url):
        await trio.sleep(0.5)
        return await login.fetch(url)

    async def refused():
        with pytest.raises(RequestError, match="401"):
            await provider.caller(bearer(CONFIG, NOW_S))

    login = Login()
    assert await status_after_start(tmp_path, login.fetch) == 200
    login.keys.pop()
    provider = Provider(CONFIG, slowly, lambda: NOW_S, saved=SavedKeys(tmp_path, SECRET))
    async with trio.open_nursery() as nursery:
        for _ in range(2):
            nursery.start_soon(refused)


async def test_a_withdrawn_key_ends_within_a_minute_of_the_providers_return(tmp_path, autojump_clock):
    async def fetch(url):
        return await (login.fetch(url) if now_s > NOW_S else trio.sleep_forever())

    login, now_s = Login(), NOW_S
    assert await status_after_start(tmp_path, login.fetch) == 200
    login.keys.pop()
    provider = Provider(CONFIG, fetch, lambda: now_s, saved=SavedKeys(tmp_path, SECRET))
    with trio.fail_after(2):  # The provider hangs.
        assert (await provider.caller(bearer(CONFIG, now_s))).subject == "weber"
    now_s += 60
    with pytest.raises(RequestError, match="401"):
        await provider.caller(bearer(CONFIG, now_s))


async def test_a_folder_that_cannot_be_written_costs_only_the_saved_keys(tmp_path):
    (tmp_path / "file").touch()
    assert [await status_after_start(tmp_path / "file", one) for one in (Login().fetch, down)] == [200, 503]


def test_a_recorded_file_of_format_1_opens(tmp_path):
    put_private(tmp_path / FILE, bytes.fromhex(Path(__file__).with_name("provider-keys-1.hex").read_text()))
    config = TokensSection(issuer="https://id.example", audience="gateway", algorithms=("ES256",))
    assert SavedKeys(tmp_path, SECRET).load(config, 1_000) == Published(b"discovery", b"keys", 1_000)
