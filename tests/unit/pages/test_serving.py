"""What the server of the pages does without a browser."""

from pathlib import Path

import httpx2
import pytest
from starlette.applications import Starlette

from p2pledger.pages.built import require_pages
from p2pledger.pages.console import OperatorConsole
from p2pledger.primitives.errors import ConfigError


def test_without_the_pages_it_says_how_to_get_them(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="make pages"):
        require_pages(tmp_path)


async def test_the_console_answers_to_its_secret_alone() -> None:
    console = OperatorConsole(lambda: {"chain": "moves"})
    transport = httpx2.ASGITransport(Starlette(routes=[console.route()]))
    async with httpx2.AsyncClient(transport=transport, base_url="http://127.0.0.1") as client:
        for shown in (b"", b"Bearer ", b"Bearer \xff", f"Bearer {console.secret[:-1]}".encode()):
            assert (await client.get("/doctor.json", headers={b"authorization": shown})).status_code == 401
        answer = await client.get("/doctor.json", headers={"authorization": f"Bearer {console.secret}"})
    assert answer.json() == {"chain": "moves"}
