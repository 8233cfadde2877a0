"""The hospital next door: its staff asks for records of others through a gateway of its own."""

from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import httpx2
import trio

from p2pledger.custodian.patients.index import PeopleTable, Person
from p2pledger.custodian.service.database import Tables
from p2pledger.demo.gateway import free_port, served
from p2pledger.gateway.config import validate_config
from p2pledger.gateway.folder import Addresses, create
from p2pledger.gateway.serve import public_app
from p2pledger.gateway.sources.remote import RemoteGateway
from p2pledger.gateway.wiring import GatewaySetup, RunningGateway, open_gateway
from p2pledger.primitives.ids import Bytes16
from p2pledger.wallet.keyring import OrganisationWallet
from tests.unit.gateway.place import AUDIENCE, Place, open_custodian_client

SYSTEM = "urn:city:patients"


@dataclass
class NextDoor:
    """Its gateway, at which the first hospital's records are at `/at/city`."""

    place: Place
    folder: Path
    wallet: OrganisationWallet
    running: RunningGateway
    url: str

    async def get(self, path: str, who: str = "dr-klein", **headers: str) -> httpx2.Response:
        given = self.place.token(who) | headers
        return await self.place.http.get(f"{self.url}/at/city/{path}", headers=given)

    def knows(self, *names: str) -> None:
        """Patients of the first hospital, in this one's table."""
        people = {(SYSTEM, name): self._person(name) for name in names}
        PeopleTable(Tables(self.folder / "office.db", self.wallet.custodian)).enter(people)

    def _person(self, name: str) -> Person:
        patient = self.place.people[name]
        return Person(Bytes16(patient.organisation), Bytes16(patient.did))


@asynccontextmanager
async def next_door(place: Place, base: str | None = None) -> AsyncIterator[NextDoor]:
    """While the block lasts. `base`: where it looks for the first hospital's gateway."""
    home, chain, nodes = place.homes[1], place.chain, place.running.ledger.nodes
    folder = place.folder.parent / "next-door"
    wallet = OrganisationWallet.load(home.card.organisation, home.layout.office)

    def now_s() -> float:
        return chain.now_ms / 1000

    async with trio.open_nursery() as nursery:
        port, service_port = await free_port(), await free_port()
        url, issuer = f"http://127.0.0.1:{port}/r4", place.issuer.url
        where = Addresses(url, url, issuer, "127.0.0.1:1=here", "127.0.0.1:1=here")
        account = create(folder, where, home.layout.genesis.read_bytes(), wallet.organisation)
        (folder / "staff.csv").write_text("subject,role,until,emergency\ngateway,clerk,,\ndr-klein,physician,,er\n")
        custodian = await open_custodian_client(
            nursery, home, chain, nodes, folder, account, now_s, service_port, Counter()
        )
        settings = validate_config(
            {
                "base": url,
                "mode": "vault",
                "tokens": {"issuer": issuer, "audience": AUDIENCE},
                "limits": {"request_s": 120, "decision_s": 60, "upstream_s": 100},
                "ledger": {"nodes": ["127.0.0.1:1=here"], "office": "127.0.0.1:1=here"},
            },
            "test",
        )
        city = RemoteGateway("city", place.home.card.organisation, base or place.url, SYSTEM)
        setup = GatewaySetup(folder, settings, home.founding, home.card, nodes, custodian, remotes=[city], now_s=now_s)
        async with open_gateway(setup) as running:
            await running.enrolment_tried.wait()
            await served(nursery, public_app(setup, running), port)
            yield NextDoor(place, folder, wallet, running, url)
        nursery.cancel_scope.cancel()
