"""The network API, checked against its own OpenAPI description by openapi-spec-validator."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import httpx2
import pytest
import trio
from openapi_schema_validator import OAS31Validator
from openapi_spec_validator import validate
from starlette.applications import Starlette
from trio.testing import MockClock

from p2pledger.hospital.network_page import describe_proposals
from p2pledger.portal.network.api import NetworkApi
from p2pledger.portal.network.explorer import BACKFILL_BLOCKS, POLL_S, Explorer, NotFound
from p2pledger.portal.network.model import Block, BlockDetail, Transaction
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from tests.unit.client.test_expiry import certificate_file
from tests.unit.gateway.place import Place, place_in

pytestmark = pytest.mark.slow


@dataclass
class Api:
    http: httpx2.AsyncClient
    description: dict[str, Any]
    everything: str = ""

    async def get(self, target: str, status: int = 200) -> Any:
        """Return an answer, after checking it against the description."""
        answer = await self.http.get(target)
        assert answer.status_code == status, answer.text
        path = "/blocks/{height}" if target.startswith("/blocks/") else target.partition("?")[0]
        content = self.description["paths"][path]["get"]["responses"][str(status)]["content"]
        schema = content[answer.headers["content-type"]]["schema"] | {"components": self.description["components"]}
        OAS31Validator(schema, format_checker=OAS31Validator.FORMAT_CHECKER).validate(answer.json())
        self.everything += answer.text
        return answer.json()


@asynccontextmanager
async def api_of(place: Place, *certificates: str) -> AsyncIterator[Api]:
    ledger, vault = place.running.ledger.as_account(place.organisation.account), place.setup.custodian_address
    vaults = [vault, replace(vault, name="Impostor", node=place.homes[1].node)]
    async with NetworkApi(ledger, vaults, certificates, describe_proposals).running() as routes:
        http = httpx2.AsyncClient(
            transport=httpx2.ASGITransport(Starlette(routes=routes)), base_url="http://portal/api/v1"
        )
        while (await http.get("/activity")).json().get("first_height") != 1:
            await trio.lowlevel.checkpoint()
        yield Api(http, (await http.get("/openapi.json")).json())


async def test_every_answer_fits_the_description_and_identifies_no_patient(tmp_path: Path) -> None:
    async with place_in(tmp_path) as place:
        patient, card = place.patient("anna"), place.consent("anna")
        async with api_of(place, certificate_file(tmp_path / "tls.pem", 900), str(tmp_path / "lost.pem")) as api:
            validate(api.description)
            status = await api.get("/status")
            assert [one["name"] for one in status["members"] if one["is_primary"]] == [
                place.chain.founding.genesis.cards[0].name
            ]
            assert [one["is_up"] for one in status["vaults"]] == [True, False]
            assert [one["state"] for one in status["certificates"]] == ["valid", "unchecked"]
            assert await api.get("/proposals") == {"proposals": []}

            newest = (await api.get("/activity"))["recent"][0]
            found = await api.get(f"/search?q={newest['hash']}")
            assert (found["transaction"], found["block"]["kinds"]) == (newest, {"consent": 1})
            assert len(found["block"]["signers"]) >= status["quorum"]
            for text in (newest["height"], f"0x{found['block']['hash'].upper()}"):
                assert await api.get(f"/search?q={text}") == found | {"transaction": None}

            heights, before = [], 2**40
            while before:
                page = await api.get(f"/blocks?limit=3&before={before}")
                heights, before = heights + [one["height"] for one in page["blocks"]], page["next"]
            assert heights == list(range(place.chain.height, 0, -1))
            for height in heights:
                await api.get(f"/blocks/{height}")
    for private in (patient.did.hex(), patient.account.hex(), card.consent_id.hex(), "127.0.0.1", str(tmp_path)):
        assert private not in api.everything


async def test_bad_requests_are_refused_and_nothing_can_be_changed(tmp_path: Path) -> None:
    async with place_in(tmp_path) as place, api_of(place) as api:
        for query in ("limit=0", "limit=101", "before=x", "pid=7", "limit=1&limit=2"):
            await api.get(f"/blocks?{query}", 400)
        for target in ("/blocks/0", f"/blocks/{'9' * 30}", "/search", "/search?q=0", f"/search?q={'a' * 32}"):
            await api.get(target, 400)
        assert "heights 1 to" in (await api.get(f"/search?q={'a' * 64}", 404))["detail"]
        assert (await api.http.post("/blocks")).status_code == 405


@dataclass
class Archiving:
    """A chain with one transaction in each block, whose nodes have archived the blocks below 10."""

    tip: int
    is_down: bool = False

    async def fetch(self, height: int) -> BlockDetail:
        height = height or self.tip
        if self.is_down:
            raise Unavailable("no node answers")
        if not 10 <= height <= self.tip:
            raise Rejected(Code.E_NOT_FOUND, "node at 10.0.0.1 has no such block")
        block = Block(height, f"{height:064x}", "", datetime.now(UTC), [], 1, {"access": 1})
        return BlockDetail(block, [Transaction(f"{height:016x}" * 4, height, 0, "access")])


async def test_the_index_counts_each_block_once_across_outages(
    nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    chain = Archiving(3 * BACKFILL_BLOCKS, is_down=True)
    explorer = Explorer(chain.fetch)
    nursery.start_soon(explorer.follow)
    with pytest.raises(Unavailable):
        await explorer.blocks(None, 5)
    for is_down in (True, False, True, False):
        chain.is_down, chain.tip = is_down, chain.tip + 7
        await trio.sleep(2.2 * POLL_S)
    assert explorer.activity().kinds == {"access": chain.tip - 9}
    assert (await explorer.find(f"{77:064x}")).block.height == 77, "all these block hashes begin alike"
    assert [one.height for one in (await explorer.blocks(12, 5)).blocks] == [11, 10]
    with pytest.raises(NotFound, match=r"^block 9 is archived$"):
        await explorer.blocks(10, 5)
