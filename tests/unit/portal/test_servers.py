"""The other members' servers, as they enter the content policy."""

import httpx2
import pytest
from starlette.responses import Response

from p2pledger.portal.app import POLICY, SecurityHeaders
from p2pledger.portal.servers import PortalServers, origin_of
from p2pledger.primitives.errors import InvalidInput


@pytest.mark.parametrize(
    "address",
    [
        "",
        "pages.example",
        "http://pages.example",
        "https://*",
        "https://a.example/b",
        "https://a.example; script-src *",
    ],
)
def test_only_a_plain_secure_origin_is_a_server(address: str) -> None:
    with pytest.raises(InvalidInput, match="is not https://HOST"):
        origin_of(address)


async def test_a_server_widens_where_a_page_connects_and_nothing_else() -> None:
    reach = PortalServers(servers={bytes(16): origin_of("https://Pages.example:8443/")})
    transport = httpx2.ASGITransport(SecurityHeaders(Response(), reach.sources()))
    async with httpx2.AsyncClient(transport=transport, base_url="http://127.0.0.1") as client:
        policy = (await client.get("/")).headers["content-security-policy"]
    added = set(policy.split("; ")) - set(POLICY.split("; "))
    assert added == {"connect-src 'self' https://pages.example:8443 wss://pages.example:8443"}
