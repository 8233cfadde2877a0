"""Serve liveness, readiness, version and metrics over plain HTTP (the ops port), by default on loopback only.

The server runs in its own threads and reads only the facts that the node last posted. It therefore still answers when
the node's event loop is stuck, and reports the node as not alive once those facts are too old.
"""

import json
import socket
import socketserver
import threading
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from time import monotonic
from types import TracebackType
from typing import Any, cast

from prometheus_client import CONTENT_TYPE_LATEST, CollectorRegistry, generate_latest

from p2pledger import __version__
from p2pledger.home.config import Address, Config
from p2pledger.primitives.errors import ConfigError

STALE_S = 30.0
"""The node counts as stuck if it has not updated its health facts for this long."""
REQUEST_S_MAX = 5.0
THREADS_MAX = 8


@dataclass(frozen=True, slots=True)
class HealthFacts:
    """The node's health at one moment. `checks` says for each named check whether it passes."""

    checks: Mapping[str, bool] = field(default_factory=dict)
    version: Mapping[str, str | int] = field(default_factory=dict)
    troubles: Sequence[str] = ()
    """One line for each problem, saying what is wrong and what to do."""

    @property
    def is_ready(self) -> bool:
        """Whether there are checks and all of them pass."""
        return bool(self.checks) and all(self.checks.values())


class HealthBoard:
    """The node's latest `HealthFacts`, written by the node and read by the ops port's threads.

    The facts are immutable, so replacing the reference needs no lock.
    """

    def __init__(self, now: Callable[[], float] = monotonic) -> None:
        self._now = now
        self._lock = threading.Lock()
        self._facts = HealthFacts()
        self._posted = now()

    def post(self, facts: HealthFacts) -> None:
        """Publish the node's current health facts. This also serves as the node's heartbeat."""
        with self._lock:
            self._facts, self._posted = facts, self._now()

    def read(self) -> tuple[HealthFacts, float]:
        """Return the node's latest health facts and their age in seconds."""
        with self._lock:
            return self._facts, self._now() - self._posted


@dataclass(frozen=True, slots=True)
class HttpAnswer:
    """An HTTP response."""

    status: int
    body: bytes
    content_type: str = "text/plain; charset=utf-8"


def answer(target: str, board: HealthBoard, registry: CollectorRegistry) -> HttpAnswer:
    """Return the response to a GET of `target`."""
    path, _, query = target.partition("?")
    facts, age_s = board.read()
    is_alive = age_s < STALE_S
    match path:
        case "/livez":
            return _line(200, "ok") if is_alive else _line(503, f"stuck: no sign of life for {age_s:.0f} s")
        case "/readyz":
            checks = {"alive": is_alive, **facts.checks}
            ok = is_alive and facts.is_ready
            if "verbose" not in query.split("&"):
                return _line(200 if ok else 503, "ok" if ok else "not ready")
            lines = [f"[{'+' if holds else '-'}] {name}" for name, holds in checks.items()]
            return _line(200 if ok else 503, "\n".join([*lines, *facts.troubles, "ready" if ok else "not ready"]))
        case "/version":
            return HttpAnswer(200, json.dumps(dict(facts.version)).encode() + b"\n", "application/json")
        case "/metrics":
            return HttpAnswer(200, generate_latest(registry), CONTENT_TYPE_LATEST)
        case _:
            return _line(404, "not found; the paths are /livez, /readyz?verbose, /version and /metrics")


def _line(status: int, text: str) -> HttpAnswer:
    return HttpAnswer(status, text.encode() + b"\n")


class OpsServer:
    """The ops port's HTTP server, which serves while its context is open. Raises ConfigError if it cannot listen."""

    def __init__(
        self, address: Address, board: HealthBoard, registry: CollectorRegistry, allow_remote: bool = False
    ) -> None:
        if not (address.is_loopback or allow_remote):
            raise ConfigError(f"ops address {address} is not a loopback address")
        try:
            self._server = _Server(address, board, registry)
        except OSError as error:
            raise ConfigError(f"ops port {address} cannot be opened: {error.strerror}") from error
        self._thread = threading.Thread(target=self._server.serve_forever, args=(0.1,), name="ops", daemon=True)

    @property
    def port(self) -> int:
        return int(self._server.server_address[1])

    def __enter__(self) -> "OpsServer":
        self._thread.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._server.shutdown()
        self._server.server_close()
        self._thread.join()


def while_restarting(config: Config) -> OpsServer:
    """Return a server for the time in which a node compacts or reopens its stores: alive, but not ready.

    Without it, a liveness probe would find the port closed and kill the process in the middle of that work.
    """
    board = HealthBoard(now=lambda: 0.0)  # Nobody posts meanwhile, so the facts must not age.
    board.post(HealthFacts({"running": False}, {"version": __version__}, ["the node is reopening its stores"]))
    return OpsServer(config.ops_listen, board, CollectorRegistry(), config.ops.allow_remote)


class _Server(ThreadingHTTPServer):
    daemon_threads = True
    block_on_close = False
    request_queue_size = 16

    def __init__(self, address: Address, board: HealthBoard, registry: CollectorRegistry) -> None:
        if ":" in address.host:
            self.address_family = socket.AF_INET6
        super().__init__((address.host, address.port), _Handler)
        self.board = board
        self.registry = registry
        self._places = threading.BoundedSemaphore(THREADS_MAX)

    def server_bind(self) -> None:
        # HTTPServer would look its own name up here, which can hang without DNS.
        socketserver.TCPServer.server_bind(self)
        self.server_name, self.server_port = str(self.server_address[0]), int(self.server_address[1])

    def process_request(self, request: Any, client_address: Any) -> None:
        if not self._places.acquire(blocking=False):
            self.shutdown_request(request)  # all threads are busy; the client can try again
            return
        super().process_request(request, client_address)

    def process_request_thread(self, request: Any, client_address: Any) -> None:
        try:
            super().process_request_thread(request, client_address)
        finally:
            self._places.release()

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Ignore errors such as a client that hangs up."""


class _Handler(BaseHTTPRequestHandler):
    timeout = REQUEST_S_MAX
    server_version = "p2pledger"
    sys_version = ""

    def do_GET(self) -> None:
        self._reply(with_body=True)

    def do_HEAD(self) -> None:
        self._reply(with_body=False)

    def _reply(self, *, with_body: bool) -> None:
        server = cast(_Server, self.server)
        reply = answer(self.path, server.board, server.registry)
        self.send_response(reply.status)
        self.send_header("Content-Type", reply.content_type)
        self.send_header("Content-Length", str(len(reply.body)))
        self.send_header("Cache-Control", "no-store")
        self.send_header("Connection", "close")
        self.end_headers()
        if with_body:
            self.wfile.write(reply.body)

    def log_message(self, format: str, *args: Any) -> None:
        """Keep HTTP requests out of the node's log."""
