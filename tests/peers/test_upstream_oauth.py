"""The gateway gets tokens for its upstream server from oidc-provider, a certified OAuth server, and renews them."""

from pathlib import Path
from typing import Any

import pytest
import trio
from joserfc import jwt
from joserfc.jwk import ECKey, KeySet, RSAKey
from msgspec.structs import replace

from p2pledger.gateway.config import OAuthSection
from p2pledger.service.http.errors import RequestError
from tests.peers.test_peers import provided
from tests.unit.gateway.place import Place

pytestmark = [pytest.mark.system, pytest.mark.extended("peers")]

SECRET = "with space, +, / and %"


async def tokens_sent(place: Place, count: int, **settings: Any) -> list[dict[str, Any]]:
    """Read from the upstream server until it has seen this many tokens, and return their verified claims."""
    setup, issuer = place.setup, place.issuer.url
    assert setup is not None and setup.config.overlay is not None
    oauth = OAuthSection(token_url=f"{issuer}/token", scope="system/*.rs", **settings)
    object.__setattr__(setup, "config", replace(setup.config, overlay=replace(setup.config.overlay, oauth=oauth)))
    place.behind.put({"resourceType": "Patient", "id": "ann"})
    tokens = dict[str, None]()
    async with setup.upstream(place.http) as upstream:
        assert upstream is not None
        while len(tokens) < count:
            await upstream.read("Patient", "ann")
            tokens[place.behind.headers[-1]["authorization"].removeprefix("Bearer ")] = None
            await trio.sleep(0.1)  # The provider's tokens expire by the real clock.
    keys = KeySet.import_key_set((await place.http.get(f"{issuer}/jwks")).json())
    return [jwt.decode(token, keys).claims for token in tokens]


@pytest.mark.parametrize("method", ["client_secret_basic", "client_secret_post"])
async def test_a_secret_gets_tokens_that_are_renewed(tmp_path: Path, method: str) -> None:
    async with provided(tmp_path, ECKey.generate_key("P-384", auto_kid=True)) as place:
        (place.folder / "secret").write_text(SECRET + "\n")
        claims = await tokens_sent(place, 2, client_id=method, client_secret="secret", auth_method=method)
        assert [(one["client_id"], one["scope"]) for one in claims] == [(method, "system/*.rs")] * 2
        (place.folder / "secret").write_text("wrong")
        with pytest.raises(RequestError) as refused:
            await tokens_sent(place, 1, client_id=method, client_secret="secret", auth_method=method)
        assert "invalid_client" in refused.value.reason


@pytest.mark.parametrize("kind", ["RSA", "EC"])
async def test_a_private_key_gets_tokens(tmp_path: Path, kind: str) -> None:
    key = RSAKey.generate_key(2048, auto_kid=True) if kind == "RSA" else ECKey.generate_key("P-384", auto_kid=True)
    async with provided(tmp_path, key) as place:
        (place.folder / "key.pem").write_bytes(key.as_pem(private=True))
        for _ in range(2):  # The provider refuses an assertion that it has seen before.
            (claims,) = await tokens_sent(place, 1, client_id="payer", private_key="key.pem")
            assert claims["client_id"] == "payer"
