"""Check whether a gateway can serve, for load balancers and `p2pledger gateway check`, and publish its metrics.

A gateway stays ready without a quorum, without its database, and while the staff list is unusable: a load balancer
that took every gateway out of service would stop patient care.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial

import httpx2
import trio
from prometheus_client import Gauge, generate_latest
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import Route

from p2pledger.gateway.api.forwarding import Endpoint
from p2pledger.gateway.disclosure.detail_queue import count_details
from p2pledger.gateway.disclosure.journal import contradictions
from p2pledger.gateway.disclosure.journal.store import count_shown
from p2pledger.gateway.disclosure.leases.chains import count_open, count_unclosed
from p2pledger.gateway.errors import NO_UPSTREAM, NOT_FOUND
from p2pledger.gateway.federation.exchange import NO_REMOTE_GATEWAY
from p2pledger.gateway.people.changed_links import ChangedLinks
from p2pledger.gateway.people.staff_keys import GATEWAY
from p2pledger.gateway.stores import Stores, probe
from p2pledger.gateway.upstream.client import SEARCH_REFUSED, Upstream
from p2pledger.gateway.upstream.notices import failures_among
from p2pledger.gateway.wiring import (
    GatewaySetup,
    RunningGateway,
    open_custodian_client,
    open_gateway,
)
from p2pledger.gateway.worker_metrics import CombinedMetrics
from p2pledger.gateway.workers import Workers
from p2pledger.moved import names_of
from p2pledger.primitives.errors import P2PLedgerError
from p2pledger.records.wire.connection import VaultAddress, open_vault
from p2pledger.records.wire.custodian_wire import AllowedReply, ListAllowed
from p2pledger.records.wire.staff_wire import StaffReport
from p2pledger.records.wire.wire import AskStandIn
from p2pledger.service.database.store import Store
from p2pledger.service.http.client import get
from p2pledger.service.http.errors import FHIR_JSON, RequestError

_CHART_S, _WORKER_S, _SEARCH_S = 60.0, 20.0, 8.0
_MAIN_TYPES = ("AllergyIntolerance", "Condition", "Encounter", "MedicationRequest", "Observation")
_NOBODY = "p2pledger-check"
"""The patient id that is searched for if no test patient is configured."""
STAFF_CHECK = "staff list (vault.staff there)"
UPSTREAM_CHECK = "upstream server (overlay.upstream)"
DATABASE_CHECK = "database (store.url)"
TOO_SLOW = "no answer in time"
Check = Callable[[], Awaitable[object]]


def checks(running: RunningGateway) -> Mapping[str, Check]:
    """Return the readiness checks by name. Each raises an error that says what is wrong."""
    directory = running.directory
    look_up = partial(directory.pid_at, directory.custodian.organisation, directory.people, "nobody")
    found: dict[str, Check] = {
        "identity provider (tokens.issuer)": running.fhir.provider.discovery_document,
        "a node (ledger.nodes)": partial(_check_nodes, running),
        # Monitors match these names, so this one keeps the older word for the vault service.
        "custodian service (ledger.office, and vault.gateways there)": look_up,
        "journal": partial(_check_journal, running.stores),
    }
    if running.upstream is not None:
        found[UPSTREAM_CHECK] = partial(_read_patient, running.upstream, running.test_patient)
    if running.store.is_shared and running.label_tables.is_in_use:
        found["label tables (labels/)"] = partial(trio.to_thread.run_sync, running.label_tables)
    return found


async def run_checks(running: RunningGateway, extra: Mapping[str, Check] | None = None) -> dict[str, str]:
    """Run the readiness checks and any `extra` ones, all at once. Return `ok`, or what is wrong, for each."""
    wanted = {**checks(running), **(extra or {})}
    found = dict.fromkeys(wanted, "")

    async def run(name: str) -> None:
        found[name] = await _run_check(wanted[name], running.check_s)

    async with trio.open_nursery() as nursery:
        for name in wanted:
            nursery.start_soon(run, name)
    return found


async def _run_check(check: Check, timeout_s: float) -> str:
    with trio.move_on_after(timeout_s):
        try:
            await check()
        except RequestError as failure:
            return failure.reason or str(failure.__cause__ or "") or failure.fault.text
        except trio.TooSlowError:
            return TOO_SLOW
        except (P2PLedgerError, OSError) as error:
            return str(error.__cause__ or error) or type(error).__name__
        return "ok"
    return TOO_SLOW


async def _check_nodes(running: RunningGateway) -> None:
    """Check that a node answers, unless reads can go on by the copy of the state."""
    if running.directory.copy is None or running.directory.copy.age_ms is None:
        await running.ledger.status()


async def _check_journal(stores: Stores) -> None:
    """Check that accesses can be recorded. A database is not asked, because the spool would stand in for it."""
    if stores.spool is None or stores.is_degraded:
        await trio.to_thread.run_sync(probe, stores.current)


def _database_state(stores: Stores) -> dict[str, str]:
    """Say whether a gateway with a spool uses its database."""
    if stores.spool is None:
        return {}
    return {DATABASE_CHECK: f"{stores.problem}; reads go on with spool.db" if stores.is_degraded else "ok"}


async def _read_patient(upstream: Upstream, patient: str) -> None:
    """Search for one Patient by its id, which tests the credentials and costs the server next to nothing."""
    try:
        found = await upstream.records_of(["Patient"], patient or _NOBODY)
    except RequestError as failure:
        if failure.fault.status == 429:  # Other gateways are throttled just the same.
            return
        if failure.fault in (NOT_FOUND, SEARCH_REFUSED):
            await _require_fhir_server(upstream)
        if failure.fault is SEARCH_REFUSED and not patient:  # Some servers refuse an id that they did not issue.
            return
        raise
    if patient and not found.items:
        raise RequestError(NOT_FOUND, "the upstream server has no patient with the id in overlay.test_patient")


async def _require_fhir_server(upstream: Upstream) -> None:
    """Tell a refused search from a wrong URL, by the cached CapabilityStatement. Fetching that is expensive."""
    try:
        await upstream.capabilities()
    except RequestError as failure:
        reason = f"{upstream.base}/metadata is not served; is this the FHIR base URL?"
        raise RequestError(NO_UPSTREAM, reason) from failure


async def _read_chart(upstream: Upstream, resource_types: Sequence[str], patient: str) -> None:
    """Search for every type of a chart, through all pages, and name the types that the server refuses."""
    found = await upstream.records_of(resource_types, patient or _NOBODY)
    if failures := failures_among(found.warnings):
        hint = [] if patient else ["This was a made-up patient id; set overlay.test_patient to try a real one."]
        raise RequestError(NO_UPSTREAM, " ".join([*failures, *hint]))


async def check_main_types(upstream: Upstream, patient: str) -> dict[str, str]:
    """Search for the types that every chart needs, and return what is wrong with each that the server fails to list.

    A refusal is no failure here: it is a lasting trait of the server, which `gateway check` reports.
    """
    found, briefly = dict[str, str](), upstream.limited(1)

    async def search(kind: str) -> None:
        try:
            await briefly.records_of([kind], patient or _NOBODY, too_long=set())
        except RequestError as failure:
            if failure.fault.status >= 500:
                raise

    async def run(kind: str) -> None:
        found[kind] = await _run_check(partial(search, kind), _SEARCH_S)

    async with trio.open_nursery() as nursery:
        for kind in _MAIN_TYPES:
            nursery.start_soon(run, kind)
    return {f"a search for {kind} (overlay.upstream)": found[kind] for kind in _MAIN_TYPES if found[kind] != "ok"}


async def staff_report(setup: GatewaySetup) -> StaffReport | None:
    """Ask what the staff list grants. Return None if the service is too old to say, or does not answer."""
    async with open_custodian_client(setup) as custodian:
        with trio.move_on_after(_CHART_S), suppress(P2PLedgerError):  # `check_gateway` reports a failure.
            return await custodian.staff_report()
    return None


async def may_miss_merges(setup: GatewaySetup) -> bool:
    """Return whether the upstream server cannot say which Patients have changed. Other checks report its failures."""
    async with setup.http_client() as http, setup.upstream(http) as upstream, open_custodian_client(setup) as custodian:
        patients = setup.patients(upstream, custodian)
        with trio.move_on_after(setup.config.limits.check_s), suppress(RequestError):
            changes = None if patients is None else ChangedLinks(patients.upstream, setup.open_store(), 0, setup.now_s)
            return changes is not None and not await changes.is_offered()
    return False


async def check_gateway(setup: GatewaySetup) -> dict[str, str]:
    """Check a gateway that need not be running: its readiness, the staff list, other members, and a whole chart.

    Raise ConfigError.
    """
    async with open_gateway(replace(setup, keeps_copy=False)) as running:
        found = await check_running(setup, running)
        if running.upstream is not None and setup.config.mode == "overlay":
            read = partial(
                _read_chart, running.upstream, running.fhir.reads.interface.chart_types, running.test_patient
            )
            found["a whole chart (overlay.test_patient)"] = await _run_check(read, _CHART_S)
        return found


async def check_running(setup: GatewaySetup, running: RunningGateway) -> dict[str, str]:
    """Try all that a gateway depends on. Return `ok`, or what is wrong, for each."""
    async with open_custodian_client(setup) as custodian, setup.http_client() as http:
        others: dict[str, Check] = {
            f"another member's gateway (houses.{one.name})": partial(_check_remote_gateway, http, one.base)
            for one in setup.remotes
        }
        others[STAFF_CHECK] = custodian.check_staff_list
        others["label tables and role limits"] = partial(
            running.rules.check, uses_labels=setup.config.mode == "overlay"
        )
        others["naming (tokens, overlay.people)"] = setup.naming(running.upstream, custodian).check
        links, nothing = custodian.links, ListAllowed(setup.card.organisation, bytes(16), "TREAT")
        others |= _redundancy_checks(setup, running)
        for one in setup.custodians:
            others[f"another vault (vault.custodians.{one.name})"] = partial(
                links.ask, one.custodian_address, nothing, AllowedReply
            )
        for organisation, where in setup.failover_replicas.items():
            name = next((f"custodians.{one.name}." for one in setup.custodians if one.organisation == organisation), "")
            others[f"failover replica (vault.{name}stand_in)"] = partial(
                links.ask, where, AskStandIn(organisation, nothing), AllowedReply
            )
        if (spool := running.stores.spool) is not None:
            others["spool (spool.db)"] = partial(trio.to_thread.run_sync, probe, spool)
        found = await run_checks(running, others) | _database_state(running.stores)
        if setup.config.outgoing.certificate:
            found["client certificate (outgoing.certificate)"] = setup.outgoing().problem(setup.now_s()) or "ok"
        return found


def _redundancy_checks(setup: GatewaySetup, running: RunningGateway) -> dict[str, Check]:
    """Return a separate check for each redundant node and vault service, since failover would hide its failure."""
    found: dict[str, Check] = {}
    for node in running.ledger.nodes if len(setup.nodes) > 1 else ():
        found[f"{node} (ledger.nodes)"] = partial(running.ledger.status, node)
    for first, others in setup.further_services.items():
        for address in (first, *others):
            found[f"vault service {address} (office, offices)"] = partial(_check_vault_service, setup, address)
    return found


async def _check_vault_service(setup: GatewaySetup, address: VaultAddress) -> None:
    async with open_vault(address, setup.staff_keys().of("", GATEWAY).signing, setup.founding.chain) as connection:
        await connection.ask(ListAllowed(setup.card.organisation, bytes(16), "TREAT"), AllowedReply)


async def _check_remote_gateway(http: httpx2.AsyncClient, base: str) -> None:
    status, _ = await get(http, f"{base}/metadata", {"Accept": FHIR_JSON}, NO_REMOTE_GATEWAY)
    if status != 200:
        raise RequestError(NO_REMOTE_GATEWAY)


def ops_app(running: RunningGateway, workers: Workers | None = None) -> Starlette:
    """Build the application for the ops port. It has no authentication, so it is for this machine only."""
    registry = running.registry
    Gauge("p2pledger_gateway_degraded", "1 while the chain gives no decisions.", registry=registry).set_function(
        lambda: float(running.decisions.is_degraded)
    )
    Gauge(
        "p2pledger_gateway_store_degraded", "1 while the database is down and the spool is in use.", registry=registry
    ).set_function(lambda: float(running.stores.is_degraded))
    if workers is None or not workers.number:  # All workers see the same store.
        _publish_backlogs(running)

    async def livez(request: Request) -> Response:
        return PlainTextResponse("ok\n")

    async def readyz(request: Request) -> Response:
        found = await run_checks(running)
        lines = "".join(f"{name}: {said}\n" for name, said in (found | _database_state(running.stores)).items())
        is_ready = all(said == "ok" for said in found.values())
        return PlainTextResponse(
            lines if "verbose" in request.query_params else "ok\n" if is_ready else "not ready\n",
            200 if is_ready else 503,
        )

    async def metrics(request: Request) -> Response:
        return PlainTextResponse(await trio.to_thread.run_sync(generate_latest, registry))  # It asks the store.

    endpoints: dict[str, Endpoint] = {"/livez": livez, "/readyz": readyz, "/metrics": metrics}
    if workers is not None:
        endpoints = {at: _across_workers(workers, one, running.check_s + _WORKER_S) for at, one in endpoints.items()}
    return Starlette(routes=[Route(at, one) for at, one in endpoints.items()])


def _publish_backlogs(running: RunningGateway) -> None:
    """Add the metrics that count what waits in the store and the spool. Collecting them blocks."""
    registry, spool = running.registry, running.stores.spool
    Gauge("p2pledger_gateway_journal", "Journalled accesses not yet on the chain.", registry=registry).set_function(
        lambda: float(running.journal.shown)
    )
    Gauge(
        "p2pledger_gateway_contradicted", "Journalled accesses that the chain has denied.", registry=registry
    ).set_function(lambda: float(running.journal.contradicted))
    Gauge(
        "p2pledger_gateway_details_waiting", "Access details not yet stored by the vault service.", registry=registry
    ).set_function(lambda: float(len(running.details)))
    Gauge(
        "p2pledger_gateway_leases_waiting", "Ended leases that could not be closed yet.", registry=registry
    ).set_function(lambda: float(running.lease_closer.waiting))
    Gauge(
        "p2pledger_gateway_spooled", "Accesses, details and leases that only this machine has.", registry=registry
    ).set_function(lambda: 0.0 if spool is None else float(_count_spooled(spool)))


def _count_spooled(spool: Store) -> int:
    return sum(count(spool) for count in (count_shown, count_details, count_open, count_unclosed, contradictions.count))


def _across_workers(workers: Workers, endpoint: Endpoint, timeout_s: float) -> Endpoint:
    """Return an endpoint that asks every worker and fails if one fails. Partial metrics would look like a restart."""
    endpoint_id = workers.forwarding.register(endpoint)

    async def answer(request: Request) -> Response:
        found: list[Response] = [
            PlainTextResponse(f"worker {one} does not answer\n", 503) for one in range(workers.count)
        ]

        async def ask(worker: int) -> None:
            with trio.move_on_after(timeout_s), suppress(RequestError):
                found[worker] = await workers.forwarding.forward(worker, endpoint_id, request)

        async with trio.open_nursery() as nursery:
            for worker in range(workers.count):
                nursery.start_soon(ask, worker)
        worst = max(found, key=lambda one: one.status_code)
        if worst.status_code != 200 or request.url.path != "/metrics":
            return worst
        return PlainTextResponse(generate_latest(CombinedMetrics([bytes(one.body).decode() for one in found])))

    return answer


__getattr__ = names_of(__name__)
