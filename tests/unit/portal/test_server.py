"""What the server of the pages does without a browser."""

from pathlib import Path

import httpx2
import pytest
from starlette.applications import Starlette
from starlette.websockets import WebSocket

from p2pledger.portal.assets_path import require_portal
from p2pledger.portal.console import OperatorConsole
from p2pledger.primitives.errors import ConfigError
from p2pledger.service.http.websocket import forwarded_visitor_of


def test_without_the_pages_it_says_how_to_get_them(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="make pages"):
        require_portal(tmp_path)


@pytest.mark.parametrize(
    ("forwarded", "visitor"),
    [([], "127.0.0.1"), ([b"192.0.2.9, 192.0.2.1"], "192.0.2.1"), ([b"192.0.2.9", b"2001:db8::7"], "2001:db8::/64")],
)
def test_behind_a_proxy_a_visitor_is_who_the_proxy_says(forwarded: list[bytes], visitor: str) -> None:
    headers = [(b"x-forwarded-for", one) for one in forwarded]
    scope = {"type": "websocket", "client": ("127.0.0.1", 1), "headers": headers}
    assert forwarded_visitor_of(WebSocket(scope, None, None)) == visitor


async def test_the_console_answers_to_its_secret_alone() -> None:
    console = OperatorConsole(lambda: {"chain": "moves"})
    transport = httpx2.ASGITransport(Starlette(routes=[console.route()]))
    async with httpx2.AsyncClient(transport=transport, base_url="http://127.0.0.1") as client:
        for shown in (b"", b"Bearer ", b"Bearer \xff", f"Bearer {console.secret[:-1]}".encode()):
            assert (await client.get("/doctor.json", headers={b"authorization": shown})).status_code == 401
        answer = await client.get("/doctor.json", headers={"authorization": f"Bearer {console.secret}"})
    assert answer.json() == {"chain": "moves"}
