"""A second hospital, Lakeside, whose gateway merges its own server's records with those of the first one, City."""

from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Any

import httpx2
import trio

from p2pledger.demo.gateway import free_port, served
from p2pledger.demo.r4_server import BASE
from p2pledger.gateway.config import validate_config
from p2pledger.gateway.folder import Addresses, create
from p2pledger.gateway.serve import public_app
from p2pledger.gateway.sources.remote import RemoteGateway
from p2pledger.gateway.wiring import GatewaySetup, open_gateway
from tests.unit.gateway.place import AUDIENCE, HospitalServer, Place, open_custodian_client

NATIONAL = "urn:oid:2.999.1"


def person(name: str, number: str, born: str = "1980-02-03") -> dict[str, Any]:
    """Return a Patient with a national number."""
    named = {"name": [{"family": "Example", "given": ["Ann"]}], "birthDate": born}
    return {"resourceType": "Patient", "id": name, "identifier": [{"system": NATIONAL, "value": number}], **named}


@asynccontextmanager
async def lakeside(city: Place, roles: dict[str, Any] | None = None, **remote: Any) -> AsyncIterator[Place]:
    """Run Lakeside on City's chain. `remote` changes how it is set to read from City."""
    home, chain, nodes = city.homes[1], city.chain, city.running.ledger.nodes
    folder, behind = city.folder.parent / "lakeside", HospitalServer()

    def now_s() -> float:
        return chain.now_ms / 1000

    async with trio.open_nursery() as nursery:
        upstream, port = await served(nursery, behind.app()) + BASE, await free_port()
        url, unused = f"http://127.0.0.1:{port}/r4", "127.0.0.1:1=here"
        where = Addresses(url, upstream, city.issuer.url, unused, unused)
        account = create(folder, where, home.layout.genesis.read_bytes(), home.card.organisation)
        (folder / "staff.csv").write_text("subject,role,until,emergency\ndr-weber,physician,,er\n")
        custodian = await open_custodian_client(
            nursery, home, chain, nodes, folder, account, now_s, await free_port(), Counter(), home.layout.office_tables
        )
        settings = {
            "base": url,
            "overlay": {"upstream": upstream},
            "tokens": {"issuer": city.issuer.url, "audience": AUDIENCE},
            "ledger": {"nodes": [unused], "office": unused},
            "roles": roles or {},
            "limits": {"request_s": 120, "decision_s": 50, "upstream_s": 100},
        }
        other = RemoteGateway("city", city.home.card.organisation, city.url, "", "City", True, (NATIONAL,))
        remotes = [replace(other, **remote)]
        config = validate_config(settings, "test")
        setup = GatewaySetup(folder, config, home.founding, home.card, nodes, custodian, remotes=remotes, now_s=now_s)
        async with open_gateway(setup) as running:
            await served(nursery, public_app(setup, running), port)
            changed = {"behind": behind, "running": running, "url": url, "people": {}, "setup": setup}
            yield replace(city, folder=folder, homes=[home, city.home], **changed)
        nursery.cancel_scope.cancel()


async def in_emergency(place: Place, path: str) -> httpx2.Response:
    """Break the glass."""
    token = place.token(amr=["pwd", "otp"], auth_time=place.chain.now_ms // 1000)
    return await place.get(path, **token, **{"Purpose-Of-Use": "BTG", "Break-Glass-Reason": "unconscious"})


def entries(answer: httpx2.Response, mode: str = "match") -> list[dict[str, Any]]:
    """Return the resources that a Bundle has in this search mode."""
    assert answer.status_code == 200, answer.text
    return [one["resource"] for one in answer.json().get("entry", []) if one["search"]["mode"] == mode]


def matches(answer: httpx2.Response) -> list[str]:
    return [one["id"] for one in entries(answer)]


def warnings(answer: httpx2.Response) -> list[str]:
    return [issue["details"]["text"] for one in entries(answer, "outcome") for issue in one["issue"]]
