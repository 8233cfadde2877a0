"""Run services in a process: logging, signals, systemd's watchdog, health checks, metrics and an orderly stop.

A service is a function that opens what it needs, starts its listeners and jobs, and waits:

    async def serve(service: Service) -> None:
        async with open_client() as client, service.tasks():
            await serve_http(service, app, config)
            service.every("sweep", 60, sweep)
            await service.until_stopped()

Only the node and the signer have loops of their own.
"""

import signal
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import ExitStack, asynccontextmanager
from dataclasses import dataclass
from typing import Any, Literal

import structlog
import trio
from prometheus_client import CollectorRegistry

from p2pledger import __version__
from p2pledger.home.config import Address
from p2pledger.primitives.errors import P2PLedgerError
from p2pledger.service.jobs import JobBoard, Work, current_board, repeat
from p2pledger.service.logs import Level, configure_logs
from p2pledger.service.ops_server import HealthBoard, HealthFacts, OpsServer
from p2pledger.service.process import become_daemon
from p2pledger.service.systemd import run_watchdog, tell

POST_EVERY_S = 0.5
RESTART_S = 5.0
_FURTHER_S_MAX = 30.0
"""How long the process waits for its further services to start, and to stop."""
STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)

Serve = Callable[["Service"], Awaitable[None]]

_log = structlog.get_logger()


def prepare_process(level: Level = "info", form: Literal["json", "console"] = "json") -> None:
    """Set up this process's log, and let it survive a closed terminal."""
    become_daemon()
    configure_logs(level, form)


@dataclass(frozen=True, slots=True)
class OpsPort:
    """Where a process serves /livez, /readyz, /version and /metrics."""

    listen: Address
    allow_remote: bool = False


class Service:
    """What one run of a service gets from its runner."""

    def __init__(self, runner: "Runner", stopping: trio.Event, on_started: Callable[[], object]) -> None:
        self.runner, self.on_started = runner, [on_started]
        self.stopping = stopping
        """Set when the service is to finish the requests in progress, and end."""
        self.readiness: Callable[[], Mapping[str, bool]] = lambda: {"listening": True}
        """Returns the checks for `/readyz`, without I/O. Only those of the process's main service count."""
        self.is_started = False
        self._nursery: trio.Nursery | None = None
        self._drained: list[trio.Event] = []

    @asynccontextmanager
    async def tasks(self) -> AsyncIterator[trio.Nursery]:
        """Open the nursery for the service's listeners and jobs. They are cancelled when the block ends."""
        async with trio.open_nursery() as self._nursery:
            yield self._nursery
            self._nursery.cancel_scope.cancel()

    def every(self, name: str, every_s: float, work: Work) -> None:
        """Start a periodic job, as `jobs.repeat` describes."""
        assert self._nursery is not None, "tasks() comes first"
        self._nursery.start_soon(repeat, name, every_s, work)

    async def start_listener(self, listener: Callable[..., Awaitable[None]]) -> Any:
        """Start a task that ends by itself after `stopping`, and return what it reports through `task_status`."""
        assert self._nursery is not None, "tasks() comes first"
        drained = trio.Event()

        async def run(task_status: trio.TaskStatus[Any]) -> None:
            await listener(task_status=task_status)
            drained.set()

        started = await self._nursery.start(run)
        self._drained.append(drained)
        return started

    async def until_stopped(self) -> None:
        """Report that the service has started. Return once it must stop and its listeners have drained."""
        self.is_started = True
        for callback in self.on_started:
            callback()
        for event in (self.stopping, *self._drained):
            await event.wait()


class Runner:
    """Runs a process's main service, and any further services that depend on it."""

    def __init__(self, ops: OpsPort | None = None, signals: Sequence[signal.Signals] = STOP_SIGNALS) -> None:
        """Without `signals`, another runner leads the stop and talks to systemd, as for a gateway's further workers."""
        self._ops, self._signals = ops, signals
        self.registry, self.jobs, self.board = CollectorRegistry(), JobBoard(), HealthBoard()
        self.registry.register(self.jobs)
        self.ports: dict[str, int] = {}
        """The bound ports, by name."""
        self.troubles: dict[str, str] = {}
        """What `/readyz?verbose` says besides the checks, by topic."""
        self.signal = 0
        """The signal that has asked the process to stop."""
        self._stop_asked, self._main_started = trio.Event(), trio.Event()
        self._is_announced = False
        self._main = Service(self, trio.Event(), self._main_started.set)

    def stop(self) -> None:
        """Begin an orderly stop."""
        self._stop_asked.set()

    async def run(
        self,
        main: Serve,
        further: Mapping[str, Serve] | None = None,
        *,
        task_status: trio.TaskStatus[dict[str, int]] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Run until a signal arrives or `main` ends, and raise what it raises. `task_status` gets the bound ports.

        The `further` services start after `main` and stop before it. One that fails is started again, and never ends
        the process: a mistake in the settings for e-mail must not close the vault.
        """
        with ExitStack() as stack:
            stack.callback(current_board.reset, current_board.set(self.jobs))
            signals = stack.enter_context(trio.open_signal_receiver(*self._signals)) if self._signals else None
            if (ops := self._ops) is not None:
                server = OpsServer(ops.listen, self.board, self.registry, ops.allow_remote)
                self.ports["ops"] = stack.enter_context(server).port
            async with trio.open_nursery() as nursery:
                if signals is not None:
                    nursery.start_soon(self._stop_at_signal, signals, nursery.cancel_scope)
                if ops is not None:
                    nursery.start_soon(self._post_health)
                nursery.start_soon(self._lead, further or {}, nursery, task_status)
                await main(self._main)
                nursery.cancel_scope.cancel()

    async def _lead(
        self, further: Mapping[str, Serve], nursery: trio.Nursery, task_status: trio.TaskStatus[dict[str, int]]
    ) -> None:
        await self._main_started.wait()
        async with trio.open_nursery() as others:
            tried = {name: trio.Event() for name in further}
            for name, serve in further.items():
                others.start_soon(self._supervise, name, serve, tried[name])
            with trio.move_on_after(_FURTHER_S_MAX):  # One that waits for its database must not hold up the others.
                for event in tried.values():
                    await event.wait()
            if self._signals:
                nursery.start_soon(run_watchdog)
            self._is_announced = True
            self._post()
            task_status.started(self.ports)
            await self._stop_asked.wait()
            others.cancel_scope.relative_deadline = _FURTHER_S_MAX
        self._main.stopping.set()

    async def _supervise(self, name: str, serve: Serve, tried: trio.Event) -> None:
        def on_started() -> None:
            self.troubles.pop(name, None)
            tried.set()

        while not self._stop_asked.is_set():
            try:
                await serve(Service(self, self._stop_asked, on_started))
            except Exception as error:
                trouble = f"{name}: {_reason(error)}"
                if self.troubles.get(name) != trouble:
                    _log.error("service_failed", service=name, reason=_reason(error), exc_info=error)
                self.troubles[name] = trouble
            tried.set()
            with trio.move_on_after(RESTART_S):
                await self._stop_asked.wait()

    async def _stop_at_signal(self, signals: AsyncIterator[int], whole: trio.CancelScope) -> None:
        self.signal = int(await anext(signals))
        tell("STOPPING=1")
        self.stop()
        if not self._main.is_started:  # A start can take long, and there is no request to finish yet.
            whole.cancel()

    async def _post_health(self) -> None:
        while True:
            self._post()
            await trio.sleep(POST_EVERY_S)

    def _post(self) -> None:
        is_serving = self._is_announced and not self._stop_asked.is_set()
        checks = self._main.readiness() if is_serving else {"listening": False}
        self.board.post(HealthFacts(checks, {"version": __version__}, [*filter(None, self.troubles.values())]))


def _reason(error: BaseException) -> str:
    """Say why a service has failed. The text of an unexpected error is left out, because it could name a patient."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return str(error) if isinstance(error, P2PLedgerError) else f"an unexpected {type(error).__name__}"
