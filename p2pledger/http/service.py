"""Run an HTTP application as a service: with optional TLS, systemd's watchdog, and a graceful stop on a signal."""

import signal
import ssl
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import trio
from anycorn.config import Config as ServerConfig
from starlette.types import ASGIApp

from p2pledger.http.server import listen, serve_on
from p2pledger.node.config import Address
from p2pledger.node.systemd import run_watchdog, tell
from p2pledger.primitives.errors import ConfigError


@dataclass(frozen=True, slots=True)
class Service:
    """An open port, and anycorn's settings for it."""

    listeners: list[trio.SocketListener]
    config: Any


async def open_service(address: Address, certificate: Path | None) -> Service:
    """Check the certificate, and listen. Raises ConfigError."""
    config = ServerConfig()
    config.bind, config.accesslog, config.errorlog, config.include_server_header = [str(address)], None, None, False
    if certificate is not None:
        config.certfile = config.keyfile = str(certificate)
    try:
        config.create_ssl_context()
    except (OSError, ssl.SSLError) as error:
        raise ConfigError(f"{certificate} is not a PEM file with a certificate and its key: {error}") from error
    try:
        return Service(await listen(config), config)
    except OSError as error:
        raise ConfigError(f"cannot listen on {address}: {error.strerror or error}") from error


async def serve_until_signal(
    service: Service, app: ASGIApp, stopping: trio.Event, started: Callable[[str], object]
) -> None:
    """Serve until SIGTERM or SIGINT, then set `stopping` and finish open requests. `started` gets the URL."""
    with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
        async with trio.open_nursery() as watching:
            watching.start_soon(run_watchdog)
            async with trio.open_nursery() as serving:
                urls = await serving.start(serve_on, service.listeners, app, service.config, stopping)
                started(urls[0])
                await anext(signals)
                tell("STOPPING=1")
                stopping.set()
            watching.cancel_scope.cancel()
