"""Gateways on several machines share a database, and go on with their spools while it is down.

Most tests inject the database's faults. The last ones stop and freeze a real server under whole gateways.
"""

import shutil
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager, nullcontext
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import httpx2
import pytest
import trio
from msgspec import structs

from p2pledger.demo.gateway import free_port
from p2pledger.gateway import serve, stores
from p2pledger.gateway.disclosure.detail_queue import DetailQueue
from p2pledger.gateway.disclosure.journal import contradictions
from p2pledger.gateway.disclosure.journal.contradictions import Contradiction
from p2pledger.gateway.disclosure.journal.store import Journal, count_entries
from p2pledger.gateway.disclosure.leases import chains, closer
from p2pledger.gateway.folder import LABELS, STAFF
from p2pledger.gateway.health import DATABASE_CHECK, check_gateway, ops_app
from p2pledger.gateway.people.staff_keys import create_secret
from p2pledger.gateway.store import spool_location
from p2pledger.gateway.stores import Stores
from p2pledger.gateway.wiring import GatewaySetup, open_gateway
from p2pledger.health.access.leases import is_opening
from p2pledger.home.store_settings import Location, StoreSection
from p2pledger.primitives.errors import UnusableStore
from p2pledger.records.audit.leases import check_leases
from p2pledger.service.database.errors import CommitUnknown, StoreUnreachable
from p2pledger.service.database.store import Store
from tests.support.alerts import shows
from tests.support.postgres import PostgresServer, settings_of
from tests.unit.gateway.disclosure.test_journal import ANNA, entry
from tests.unit.gateway.disclosure.test_late_reports import SEARCH, send_journal
from tests.unit.gateway.place import DEFAULT_LEASES, HOUR_MS, Place, ids, observation, place_in
from tests.unit.gateway.stores import KEYS

pytestmark = pytest.mark.slow


@dataclass
class Database:
    """The store that the gateways share, with its faults."""

    location: Location
    is_down: bool = False
    fails_after_commit: bool = False


class FailingStore(Store):
    database: Database

    def connect(self):
        self._require_up()
        return super().connect()

    @contextmanager
    def begin(self, turn=None):
        self._require_up()
        with super().begin(turn) as connection:
            yield connection
        if self.database.fails_after_commit:
            self.database.is_down, self.database.fails_after_commit = True, False
            raise CommitUnknown("the reply was lost")

    def begin_one_statement(self):
        return self.begin()

    def _require_up(self) -> None:
        if self.database.is_down:
            raise StoreUnreachable("the test has stopped the database")


@pytest.fixture(params=["sqlite", pytest.param("postgres", marks=pytest.mark.system)])
def database(request: pytest.FixtureRequest, tmp_path: Path) -> Database:
    """`each_database` would put the spools on the server too."""
    server = request.getfixturevalue("postgres").new_store() if request.param == "postgres" else None
    return Database(Location(tmp_path / "gateway.db", server, journal="wal"))


@pytest.fixture
async def place(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Place]:
    monkeypatch.setattr(stores, "RETRY_S", 0.05)
    async with place_in(tmp_path, leases=DEFAULT_LEASES, rules=3) as made:
        made.patient("ann", observation("pulse"))
        yield made


def setup_on(place: Place, machine: str, **settings: object) -> GatewaySetup:
    folder = place.folder.with_name(machine)
    (folder / LABELS).mkdir(mode=0o700, parents=True, exist_ok=True)
    shutil.copy(place.folder / STAFF, folder)
    return replace(place.setup, folder=folder, config=structs.replace(place.setup.config, **settings))


@asynccontextmanager
async def gateway(place: Place, database: Database, machine: str) -> AsyncIterator[Place]:
    """Run a gateway without its background tasks, and end it as a kill would."""

    def open_stores(setup: GatewaySetup) -> Stores:
        main = FailingStore(database.location, setup.staff_keys().store_keys())
        main.database = database
        return Stores(main, Store(spool_location(setup.folder), main.keys))

    setup = setup_on(place, machine)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(GatewaySetup, "open_stores", open_stores)
        async with open_gateway(setup) as running:
            await running.enrolment_tried.wait()
            place.node.timeouts.append(running.ledger._patience)
            http = httpx2.AsyncClient(transport=httpx2.ASGITransport(serve.public_app(setup, running)))
            yield replace(place, running=running, setup=setup, http=http)


async def until(condition: Callable[[], object]) -> None:
    with trio.fail_after(120):
        while not condition():
            await trio.sleep(0.02)


async def statuses(place: Place, count: int) -> list[int]:
    return [(await place.get(SEARCH)).status_code for _ in range(count)]


async def proofs(place: Place) -> list[tuple[str, int]]:
    """Check each lease in Ann's log as she would, and return its proof and its number of answers."""
    details = await place.running.directory.custodian.details(place.people["ann"].did)
    return [(one.proof, len(one.answers)) for one in check_leases(place.log("ann"), details)]


async def finish(place: Place) -> None:
    await place.running.lease_closer.close_ended()
    await place.running.details.send()


async def test_a_gateway_closes_the_leases_of_one_that_died_and_no_others(place: Place, database: Database) -> None:
    place.consent("ann")
    async with gateway(place, database, "one") as one:
        assert await statuses(one, 2) == [200] * 2
        async with gateway(place, database, "two") as two:
            await finish(two)
            assert await statuses(one, 1) + await statuses(two, 1) == [200] * 2
            await finish(one)
            assert await statuses(two, 1) == [200]
        await finish(one)
        assert await proofs(one) == [("stated", 3), ("proven", 2)]
        async with gateway(place, database, "two") as two:
            await two.running.lease_closer.close_all()
        assert await statuses(one, 1) == [200] and len(place.log("ann")) == 3


async def test_a_revocation_stops_every_gateway_without_the_database(place: Place, database: Database) -> None:
    card = place.consent("ann")
    for machine in "one", "two":  # A gateway needs to have seen the shared label tables once.
        async with gateway(place, database, machine):
            pass
    database.is_down = True
    async with gateway(place, database, "one") as one, gateway(place, database, "two") as two:
        assert await statuses(one, 2) + await statuses(two, 2) == [200] * 4
        leases = [lease for each in (one, two) for lease in each.running.lease_closer.leases.all()]
        place.revoke("ann", card)
        await until(lambda: all(x.running.directory.copy.status.changed >= place.chain.changed for x in (one, two)))
        assert (len(leases), await statuses(one, 1) + await statuses(two, 1)) == (2, [403] * 2)


@pytest.mark.parametrize("is_committed", [False, True])
async def test_reads_go_on_under_a_new_lease_and_a_restart_drains_the_spool(
    place: Place, database: Database, is_committed: bool
) -> None:
    place.consent("ann")
    async with gateway(place, database, "one") as one:
        assert await statuses(one, 2) == [200] * 2
        database.is_down, database.fails_after_commit = not is_committed, is_committed
        assert await statuses(one, 4) == [200] * 4
    database.is_down = False
    place.chain.now_ms += HOUR_MS
    async with gateway(place, database, "one") as restarted:
        ops_app(restarted.running)
        assert shows(restarted.running.registry, "GatewaySpoolWaiting")
        await finish(restarted)
        assert await proofs(restarted) == [("proven", 2 + is_committed), ("proven", 4)]
        assert not shows(restarted.running.registry, "GatewaySpoolWaiting")


async def test_a_search_by_post_is_left_to_the_client_to_repeat(place: Place, database: Database) -> None:
    place.consent("ann")
    async with gateway(place, database, "one") as one:
        assert await statuses(one, 1) == [200]
        database.is_down = True
        post = partial(one.http.post, f"{one.url}/Observation/_search", data={"patient": "ann"}, headers=one.token())
        assert ((await post()).status_code, ids(await post())) == (503, ["pulse"])


async def test_a_lease_whose_beginning_has_an_unknown_outcome_is_never_opened(place: Place, database: Database) -> None:
    place.consent("ann")
    async with gateway(place, database, "one") as one:
        database.fails_after_commit = True
        assert await statuses(one, 2) == [200] * 2
        database.is_down = False
        await until(lambda: not one.running.stores.is_degraded)
        assert await statuses(one, 1) == [200]
        place.chain.now_ms += 24 * HOUR_MS
        await finish(one)
        assert [is_opening(line) for line in place.log("ann")[:3]] == [False, True, True]
        assert await proofs(one) == [("proven", 1)] * 2
        assert not any(chains.ended_leases(store) for store in one.running.stores.usable)


async def test_an_access_in_both_database_and_spool_is_logged_once_by_any_gateway(
    place: Place, database: Database
) -> None:
    place.consent("ann")
    await place.get(SEARCH)
    async with gateway(place, database, "one") as one:
        one.running.decisions.is_degraded = database.fails_after_commit = True
        assert await statuses(one, 2) == [200] * 2
        database.is_down = False
        await until(lambda: not one.running.stores.is_degraded)
        assert [count_entries(store) for store in one.running.stores.usable] == [1, 2]
        async with gateway(place, database, "two") as two:
            await send_journal(two, rounds=1)
            await one.running.journal.drain_spool()
            assert [count_entries(store) for store in one.running.stores.usable] == [2, 0]
            await send_journal(two, rounds=1)
        assert (len(place.log("ann")), len(one.running.journal)) == (3, 0)


async def test_a_drain_that_is_cut_short_is_repeated(tmp_path: Path, nursery: trio.Nursery, monkeypatch) -> None:
    monkeypatch.setattr(stores, "RETRY_S", 0.05)
    main = FailingStore(Location(tmp_path / "gateway.db"), KEYS)
    main.database = database = Database(main.location, is_down=True)
    both = Stores(main, spool := Store(spool_location(tmp_path), KEYS))
    journal, late = Journal(both), Contradiction(bytes(16), None, 2, 1)
    await nursery.start(both.watch_always)
    await journal.keep([entry(ANNA, 7)])
    await journal.contradict(late)
    for is_cut_short in True, False:
        database.is_down = False
        await until(lambda: not both.is_degraded)
        database.fails_after_commit = is_cut_short
        with pytest.raises(CommitUnknown) if is_cut_short else nullcontext():
            await journal.drain_spool()
    assert (journal.waiting(), count_entries(spool)) == ([entry(ANNA, 7)], 0)
    assert [contradictions.load_all(store) for store in (main, spool)] == [[late], []]


async def test_a_detail_in_both_database_and_spool_is_listed_once(place: Place, database: Database) -> None:
    place.consent("ann")
    async with gateway(place, database, "one") as one:
        one.running.lease_closer.leases.is_ready, database.fails_after_commit = False, True
        assert ids(await one.get(SEARCH)) == ["pulse"]
        database.is_down = False
        await until(lambda: not one.running.stores.is_degraded)
        assert len(one.running.details) == 2
        await one.running.details.send()
        assert len(await one.running.directory.custodian.details(place.people["ann"].did)) == 1


async def test_a_gateway_without_its_database_is_ready_and_says_what_is_wrong(place: Place, database: Database) -> None:
    place.consent("ann")
    async with gateway(place, database, "one") as one:
        ops = httpx2.AsyncClient(transport=httpx2.ASGITransport(ops_app(one.running)), base_url="http://ops")
        await one.get(SEARCH)
        assert not shows((await ops.get("/metrics")).text, "GatewayDatabaseDown")
        database.is_down = True
        assert await statuses(one, 2) == [200] * 2 and not one.running.decisions.is_degraded
        ready, metrics = await ops.get("/readyz?verbose"), (await ops.get("/metrics")).text
        assert ready.status_code == 200 and f"{DATABASE_CHECK}: the test has stopped the database" in ready.text
        assert shows(metrics, "GatewayDatabaseDown") and "\np2pledger_gateway_details_waiting 3.0" in metrics
        assert [name for name, said in (await check_gateway(one.setup)).items() if said != "ok"] == [DATABASE_CHECK]


@pytest.mark.parametrize(("url", "name"), [("", "gateway.db"), ("postgresql:///ledger?host={}", "spool.db")])
async def test_a_gateway_refuses_a_file_of_another_staff_secret(place: Place, url: str, name: str) -> None:
    setup = setup_on(place, "one", store=StoreSection(url=url.format(place.folder)))  # No server listens there.
    async with open_gateway(setup):
        pass
    (setup.folder / STAFF).unlink()
    create_secret(setup.folder / STAFF)
    with pytest.raises(UnusableStore, match=f"{name} was written with another staff.secret"):
        async with open_gateway(setup):
            pass
    for path in [path for path in setup.folder.glob(f"{name}*") if path.is_file()]:
        path.unlink()
    async with open_gateway(setup):
        pass


# A real server


@pytest.fixture
def server() -> Iterator[PostgresServer]:
    with PostgresServer.create() as made:
        yield made


@pytest.mark.system
async def test_a_schema_without_tables_is_not_mistaken_for_an_outage(place: Place, postgres: PostgresServer) -> None:
    setup = setup_on(place, "one", store=StoreSection(**settings_of(postgres.new_schema()), timeout_s=60))
    with pytest.RaisesGroup(pytest.RaisesExc(UnusableStore, match="store upgrade"), flatten_subgroups=True):
        async with open_gateway(setup):
            pass


@pytest.mark.system
async def test_whole_gateways_read_on_while_the_server_is_frozen_or_stopped(
    place: Place, server: PostgresServer, nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(closer, "CLOSE_EVERY_S", 0.5)
    place.consent("ann")
    schema, answered, attempts, keep = server.new_store(), list[int](), [], DetailQueue.keep
    monkeypatch.setattr(DetailQueue, "keep", lambda queue, details: attempts.extend(details) or keep(queue, details))

    async def start(machine: str) -> Place:
        listen, ops_listen = [f"127.0.0.1:{await free_port()}" for _ in range(2)]
        store = StoreSection(**settings_of(schema), timeout_s=1)
        setup = setup_on(place, machine, store=store, listen=listen, ops_listen=ops_listen)
        await nursery.start(serve.run, setup)
        return replace(place, setup=setup, url=f"http://{listen}{setup.config.path}")

    async def wait_for(metric: str, *gateways: Place) -> None:
        for each in gateways:
            url = f"http://{each.setup.config.ops_listen}/metrics"
            while f"\np2pledger_gateway_{metric}\n" not in (await place.http.get(url)).text:
                await trio.sleep(0.2)

    async def readiness(each: Place) -> int:
        return (await place.http.get(f"http://{each.setup.config.ops_listen}/readyz")).status_code

    async def read_on(each: Place) -> None:
        """The request that meets the failure is repeated, but may run out of time on a loaded machine."""
        found = await statuses(each, 3)
        answered.extend(found)
        assert found[0] in (200, 503) and (found[1:], await readiness(each)) == ([200, 200], 200)

    one, two = await start("one"), await start("two")
    await wait_for("store_degraded 0.0", one, two)
    lanes = f"SELECT 1 FROM {schema.schema}.locks WHERE kind = 'gateway/nonce lanes'"
    await until(lambda: len(server.sql(lanes)) >= 2)
    answered += await statuses(one, 2) + await statuses(two, 2)
    server.freeze()
    await read_on(one)
    await read_on(two)
    server.stop()
    three = await start("three")
    assert await readiness(three) == 503, "it has never seen the shared label tables"
    server.start()
    while await readiness(three) != 200:
        await trio.sleep(0.2)
    await wait_for("store_degraded 0.0", one, two, three)
    answered += await statuses(three, 2)
    server.stop()
    await read_on(three)
    server.start()
    place.chain.now_ms += HOUR_MS
    await wait_for("spooled 0.0", one, two, three)
    with trio.fail_after(120):
        while any(proof != "proven" for proof, _ in await proofs(place)):
            await trio.sleep(0.2)
    await wait_for("details_waiting 0.0", one)
    details = await place.running.directory.custodian.details(place.people["ann"].did)
    assert answered.count(200) <= len(details) <= len(attempts)
