"""Run a gateway until it is stopped: open its ports, start its background tasks, and shut it down in order."""

import signal
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

import structlog
import trio
from anycorn.config import Config as ServerConfig

from p2pledger.client.node_watch import NodeWatch
from p2pledger.gateway.api.affinity import Affinity
from p2pledger.gateway.api.cors import CrossOrigin
from p2pledger.gateway.api.middleware import Middleware
from p2pledger.gateway.api.portal_access import PortalAccess
from p2pledger.gateway.config import GatewayConfig
from p2pledger.gateway.disclosure.journal.late_reports import LateReports
from p2pledger.gateway.disclosure.journal.sender import send_always
from p2pledger.gateway.findings import checks_route
from p2pledger.gateway.health import ops_app
from p2pledger.gateway.hospital_rules import FOLLOW_EVERY_S
from p2pledger.gateway.old_files import import_at_start
from p2pledger.gateway.patient_gateway import PatientGatewaySetup, open_patient_gateway
from p2pledger.gateway.people.enrolment import RECORD_EVERY_S
from p2pledger.gateway.people.naming import ANNOUNCE_EVERY_S
from p2pledger.gateway.wiring import GatewaySetup, RunningGateway, open_gateway
from p2pledger.gateway.workers import Workers
from p2pledger.home.paths import exists
from p2pledger.moved import names_of
from p2pledger.network.tracing import start_tracing
from p2pledger.primitives.errors import ConfigError, P2PLedgerError
from p2pledger.service.http.memory import MemoryBudget, MemoryLimit
from p2pledger.service.http.server import serve_at
from p2pledger.service.http.service import port_config, serve_http
from p2pledger.service.http.websocket import BrowserRelay, RelayLimits
from p2pledger.service.lane_locks import hold_lane
from p2pledger.service.register import with_listing
from p2pledger.service.runner import Runner, Service

_log = structlog.get_logger()
_STOP_S = 10


async def run_process(setup: GatewaySetup, workers: Workers | None) -> None:
    """Run one worker process of `gateway start`, with tracing."""
    start_tracing("gateway")
    serve = partial(_serve, setup, workers, trio.TASK_STATUS_IGNORED)
    if setup.worker:
        await Runner(signals=()).run(serve)
    else:
        await Runner().run(with_listing(serve, setup.folder, setup.config.listing))


async def run(setup: GatewaySetup, task_status: trio.TaskStatus[list[str]] = trio.TASK_STATUS_IGNORED) -> None:
    """Serve inside another program, until SIGTERM. `task_status` gets the FHIR interface's URLs."""
    await Runner(signals=[signal.SIGTERM]).run(partial(_serve, setup, None, task_status))


async def _serve(
    setup: GatewaySetup, workers: Workers | None, started: trio.TaskStatus[list[str]], service: Service
) -> None:
    """Serve as one worker. The ops port is the gateway's own, because it asks all workers."""
    config, stopping = setup.config, service.stopping
    port = public_port(setup.folder, config)
    async with open_gateway(setup) as running, service.tasks() as nursery:
        running.registry.register(service.runner.jobs)
        if running.directory.naming is not None:
            await nursery.start(running.directory.naming.confirm)
            service.every("gateway address", ANNOUNCE_EVERY_S, partial(running.directory.naming.announce, config.base))
        if running.directory.enrolment is not None:
            service.every("unrecorded changes", RECORD_EVERY_S, running.directory.enrolment.record_changes)
        if not setup.worker:
            await nursery.start(_run_folder_jobs, setup, running)
        if running.store.is_shared:  # A file cannot speak for the gateways on other machines, so lanes stay random.
            nursery.start_soon(hold_lane, running.store.locks, running.ledger.lane)
        app, ops = public_app(setup, running, workers), ops_app(running, workers)
        reports = LateReports(running.directory, setup.staff_keys(), running.decisions, config.tokens.issuer)
        nursery.start_soon(
            send_always, running.directory.custodian, running.ledger, running.journal, running.decisions, reports
        )
        service.every("hospital rules", FOLLOW_EVERY_S, running.rules.refresh)
        nursery.start_soon(running.details.send_always)
        nursery.start_soon(running.directory.staff.follow_list)
        nursery.start_soon(NodeWatch(running.ledger, setup.own_node).watch_always)
        await nursery.start(running.lease_closer.close_always)
        if not setup.worker:
            ops.router.routes.append(checks_route(setup, running))
            await nursery.start(serve_at, ops, port_config(config.ops_listen))
        if workers is not None:
            workers.watch(nursery, stopping)
            nursery.start_soon(workers.forwarding.serve, app.budget)
            await workers.barrier()
            nursery.start_soon(_stop_other_workers, workers, stopping)
        started.started([await serve_http(service, app, port, () if workers is None else workers.listeners)])
        _log.info("gateway_started", listen=config.listen, mode=config.mode)
        await service.until_stopped()
        if workers is None:
            await _finish(running, config)
        else:
            await workers.barrier()  # Until every port has drained, the others may still hand requests to this worker.
            await workers.run_one_at_a_time(partial(_finish, running, config))
        _log.info("gateway_stopped", waiting=await running.journal.shown_if_known())


async def _run_folder_jobs(setup: GatewaySetup, running: RunningGateway, task_status: trio.TaskStatus[None]) -> None:
    """Import old files, and then run the first worker's jobs, which would delete or miss what is not imported yet."""
    await import_at_start(setup.folder, running.stores, setup.staff_keys(), task_status)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(running.subscription_sender.notify_always)
        if (patients := running.directory.enrolment) is not None and patients.changes is not None:
            nursery.start_soon(patients.changes.sweep_always, patients.enrol)
        nursery.start_soon(running.exports.clean_always)


async def _stop_other_workers(workers: Workers, stopping: trio.Event) -> None:
    await stopping.wait()
    await workers.stop_all()


async def _finish(running: RunningGateway, config: GatewayConfig) -> None:
    """Deliver the access details and close the leases. Another gateway, or the next start, does what is left."""
    with trio.move_on_after(_STOP_S), suppress(P2PLedgerError):
        await running.details.send()
    with trio.move_on_after(config.limits.decision_s), suppress(P2PLedgerError, trio.TooSlowError):
        await running.lease_closer.close_all()


async def run_patient_gateway(own: PatientGatewaySetup, port: int, started: Callable[[list[str]], None]) -> None:
    """Serve a patient's own gateway on loopback until SIGTERM or Ctrl-C.

    `started` is called with the base URL for each custodian. Raise ConfigError if the port is in use, or what
    `open_patient_gateway` raises.
    """
    try:
        (listener,) = await trio.open_tcp_listeners(port, host="127.0.0.1")
    except OSError as error:
        raise ConfigError(
            f"port {port} of this machine cannot be used: {error.strerror}; choose another --port"
        ) from error
    address = f"127.0.0.1:{listener.socket.getsockname()[1]}"

    async def serve(service: Service) -> None:
        async with listener, open_patient_gateway(own, f"http://{address}") as app, service.tasks():
            base = await serve_http(service, app, port_config(address), [listener])
            started([base + one.path for one in own.custodians])
            await service.until_stopped()

    await Runner().run(serve)


def public_app(setup: GatewaySetup, running: RunningGateway, workers: Workers | None = None) -> MemoryLimit:
    """Build the public application: the FHIR interface, and the WebSocket relay for browsers if it is enabled."""
    config, place = setup.config, None
    if workers is not None:
        place = Affinity(workers.number, config.workers, workers.forwarding, running.fhir.provider).wrap
    app = running.fhir.app(config.path, Middleware(config.limits, running.registry, place))
    if config.relay:
        share = RelayLimits(RelayLimits().connections // config.workers)
        app.router.routes.append(BrowserRelay(setup.nodes, share).route())
    with_portal = PortalAccess(app, config, running.directory, setup.now_s, running.rules, setup.merged_members)
    return MemoryLimit(
        CrossOrigin(with_portal, config.path, config.cors_origins), MemoryBudget(config.limits.memory_mib * 1024 * 1024)
    )


def public_port(folder: Path, settings: GatewayConfig) -> ServerConfig:
    """Return the settings of the FHIR interface's port. Raise ConfigError if its certificate cannot be loaded."""
    config = port_config(settings.listen)
    config.graceful_timeout = _STOP_S
    if settings.certificate:
        config.certfile = _locate(folder, settings.certificate)
        config.keyfile = _locate(folder, settings.certificate_key or settings.certificate)
        try:
            config.create_ssl_context()
        except OSError as error:
            raise ConfigError(
                f"certificate = {config.certfile!r} cannot be loaded: {error.strerror}. It must be a PEM file with the "
                "certificate, and with its key unless certificate_key names that"
            ) from error
    return config


def _locate(folder: Path, name: str) -> str:
    """Find a file in the gateway's folder, or else in the working directory, where earlier releases looked."""
    return name if exists(Path(name)) and not exists(folder / name) else str(folder / name)


__getattr__ = names_of(__name__)
