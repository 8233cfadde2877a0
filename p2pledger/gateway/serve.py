"""Runs a gateway until it is stopped."""

import signal
from collections.abc import Callable
from contextlib import suppress
from functools import partial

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
from p2pledger.gateway.health import ops_app
from p2pledger.gateway.patient_gateway import OwnGateway, opened_own
from p2pledger.gateway.wiring import GatewaySetup, Running, opened
from p2pledger.gateway.workers import Workers
from p2pledger.http.memory import Bounded, Room
from p2pledger.http.server import listen, serve_at, serve_on
from p2pledger.http.websocket import BrowserRelay, RelayLimits
from p2pledger.network.tracing import start_tracing
from p2pledger.node.systemd import run_watchdog
from p2pledger.primitives.errors import ConfigError, P2PLedgerError

_log = structlog.get_logger()
_STOP_S = 10


async def run_process(setup: GatewaySetup, workers: Workers | None) -> None:
    """Be one of the processes of `gateway start`."""
    start_tracing("gateway")
    await run(setup, workers=workers)


async def run(
    setup: GatewaySetup,
    task_status: trio.TaskStatus[list[str]] = trio.TASK_STATUS_IGNORED,
    *,
    workers: Workers | None = None,
) -> None:
    """Serve until SIGTERM, which lets it finish what it has begun. `task_status`: where the FHIR interface is."""
    config, stopping = setup.config, trio.Event()
    async with opened(setup) as running, trio.open_nursery() as nursery:
        app, ops = public_app(setup, running, workers), ops_app(running, workers)
        reports = LateReports(
            running.directory, setup.staff_keys(), running.decisions, running.journal, config.tokens.issuer
        )
        nursery.start_soon(
            send_always, running.directory.custodian, running.ledger, running.journal, running.decisions, reports
        )
        nursery.start_soon(running.details.send_always)
        nursery.start_soon(NodeWatch(running.ledger, setup.own_node).watch_always)
        await nursery.start(running.lease_closer.close_always)
        if not setup.worker:
            nursery.start_soon(running.subscription_sender.tell_always)
            await nursery.start(running.exports.clean_always)
            await nursery.start(serve_at, ops, _server(config.ops_listen, config, is_open=False))
            await nursery.start(_stop_at_sigterm, stopping)
        if workers is not None:
            workers.watch(nursery, stopping)
            nursery.start_soon(workers.forwarding.serve, app.room)
            await workers.meet()
        async with trio.open_nursery() as open_port:
            port = _server(config.listen, config, is_open=True)
            listeners = await listen(port) if workers is None else workers.listeners
            task_status.started(await open_port.start(serve_on, listeners, app, port, stopping))
            _log.info("gateway_started", listen=config.listen, mode=config.mode)
            if not setup.worker:
                nursery.start_soon(run_watchdog)
            await stopping.wait()
            if workers is not None:
                await workers.stop_all()
        if workers is None:
            await _finish(running, config)
        else:
            await workers.meet()  # Until every port has drained, the others may still hand requests to this worker.
            await workers.in_turn(partial(_finish, running, config))
        _log.info("gateway_stopped", waiting=running.journal.shown)
        nursery.cancel_scope.cancel()


async def _stop_at_sigterm(stopping: trio.Event, task_status: trio.TaskStatus[None]) -> None:
    with trio.open_signal_receiver(signal.SIGTERM) as signals:
        task_status.started()
        await anext(signals)
    stopping.set()


async def _finish(running: Running, config: GatewayConfig) -> None:
    """Deliver details and close leases. What is left is done after the next start."""
    with trio.move_on_after(_STOP_S), suppress(P2PLedgerError):
        await running.details.send()
    with trio.move_on_after(config.limits.decision_s), suppress(P2PLedgerError, trio.TooSlowError):
        await running.lease_closer.close_all()


async def run_own(own: OwnGateway, port: int, started: Callable[[list[str]], None]) -> None:
    """Serve a wallet's owner on this machine until SIGTERM or Ctrl-C; `started` gets the address for each custodian.

    Raises ConfigError where the port is taken, and what `opened_own` does.
    """
    try:
        (listener,) = await trio.open_tcp_listeners(port, host="127.0.0.1")
    except OSError as error:
        raise ConfigError(
            f"port {port} of this machine cannot be used: {error.strerror}; choose another --port"
        ) from error
    async with listener:
        port = listener.socket.getsockname()[1]
    config, base = ServerConfig(), f"http://127.0.0.1:{port}"
    config.bind, config.accesslog, config.errorlog = [f"127.0.0.1:{port}"], None, None
    async with opened_own(own, base) as app, trio.open_nursery() as nursery:
        await nursery.start(serve_at, app, config)
        started([base + one.path for one in own.custodians])
        with trio.open_signal_receiver(signal.SIGTERM) as signals:
            async for _ in signals:
                break
        nursery.cancel_scope.cancel()


def public_app(setup: GatewaySetup, running: Running, workers: Workers | None = None) -> Bounded:
    """What others reach: the FHIR interface, and the relay for browsers where the settings allow it."""
    config, place = setup.config, None
    if workers is not None:
        place = Affinity(workers.number, config.workers, workers.forwarding, running.fhir.provider).placed
    app = running.fhir.app(config.path, Middleware(config.limits, running.registry, place))
    if config.relay:
        share = RelayLimits(RelayLimits().connections // config.workers)
        app.router.routes.append(BrowserRelay(setup.nodes, share).route())
    with_portal = PortalAccess(app, config, running.directory, setup.now_s)
    return Bounded(
        CrossOrigin(with_portal, config.path, config.cors_origins), Room(config.limits.memory_mib * 1024 * 1024)
    )


def _server(listen: str, settings: GatewayConfig, *, is_open: bool) -> ServerConfig:
    """No access log: it would have addresses, and so patients."""
    config = ServerConfig()
    config.bind = [listen]
    config.accesslog = config.errorlog = None
    config.include_server_header = False
    config.graceful_timeout = _STOP_S
    if is_open and settings.certificate:
        config.certfile, config.keyfile = settings.certificate, settings.certificate_key or settings.certificate
    return config
