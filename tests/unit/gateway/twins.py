"""Further gateways of one hospital, each with a folder of its own, and a balancer that takes turns among them."""

import shutil
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import fields, replace
from itertools import cycle

import httpx2
import pytest
from msgspec import structs

from p2pledger.gateway.config import ExportsSection
from p2pledger.gateway.folder import LABELS, STAFF
from p2pledger.gateway.serve import public_app
from p2pledger.gateway.wiring import GatewaySetup, open_gateway
from p2pledger.service.database.errors import StoreUnreachable
from p2pledger.service.database.sql.database import Database
from p2pledger.service.database.store import Store
from tests.unit.gateway.place import Place


@asynccontextmanager
async def twin(place: Place, name: str = "twin", **settings: object) -> AsyncIterator[Place]:
    """Run another gateway under the same base URL, and end it abruptly. By default it shares `place`'s stores."""
    folder, first = place.folder.with_name(f"{place.folder.name}-{name}"), place.running.store
    (folder / LABELS).mkdir(mode=0o700, parents=True, exist_ok=True)
    shutil.copy(place.folder / STAFF, folder)

    class SharingSetup(GatewaySetup):
        def open_store(self) -> Store:
            return super().open_store() if "store" in settings else Store(first.location, first.keys, self.now_s)

    exports = ExportsSection(store=str(place.folder / "exports"))
    config = structs.replace(place.setup.config, **{"exports": exports} | settings)
    given = {one.name: getattr(place.setup, one.name) for one in fields(GatewaySetup)}
    setup = SharingSetup(**given | {"folder": folder, "config": config})
    async with open_gateway(setup) as running:
        await running.enrolment_tried.wait()
        http = httpx2.AsyncClient(transport=httpx2.ASGITransport(public_app(setup, running)))
        yield replace(place, folder=folder, running=running, setup=setup, http=http)


def balanced(*places: Place) -> Place:
    """Return the hospital with a client whose requests go to these gateways in turn."""
    turns = cycle(places)

    class Balancer(httpx2.AsyncBaseTransport):
        async def handle_async_request(self, request: httpx2.Request) -> httpx2.Response:
            return await next(turns).http.send(request, stream=True)

    return replace(places[0], http=httpx2.AsyncClient(transport=Balancer(), timeout=None))


@contextmanager
def outage(*stores: Store) -> Iterator[None]:
    """Make the databases of these stores unreachable, for all who use them."""
    down, borrow = [one._database for one in stores], Database._borrow

    def borrow_unless_down(database: Database, *arguments: object) -> object:
        if database in down:
            raise StoreUnreachable("the test has stopped the database")
        return borrow(database, *arguments)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Database, "_borrow", borrow_unless_down)
        yield
