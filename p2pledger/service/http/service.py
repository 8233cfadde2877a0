"""Give a service (`service/runner.py`) an HTTP port, which finishes its requests when the service stops."""

from collections.abc import Sequence
from functools import partial
from pathlib import Path

import trio
from anycorn.config import Config as ServerConfig
from starlette.types import ASGIApp

from p2pledger.primitives.errors import ConfigError
from p2pledger.service.http.server import listen, serve_on
from p2pledger.service.runner import Service

KEEP_ALIVE_S = 75.0
"""Longer than load balancers usually keep an idle connection, so that none sends a request into one that we close."""


def port_config(address: str, certificate: Path | None = None) -> ServerConfig:
    """Return a port's settings. There is no access log, because URLs identify patients. Raises ConfigError."""
    config = ServerConfig()
    config.bind, config.accesslog, config.errorlog, config.include_server_header = [address], None, None, False
    config.keep_alive_timeout = KEEP_ALIVE_S
    if certificate is not None:
        config.certfile = config.keyfile = str(certificate)
    try:
        config.create_ssl_context()
    except OSError as error:
        raise ConfigError(f"{certificate} is not a PEM file with a certificate and its key: {error}") from error
    return config


async def serve_http(
    service: Service, app: ASGIApp, config: ServerConfig, listeners: Sequence[trio.SocketListener] = ()
) -> str:
    """Serve an application at the address in `config`, or on open `listeners`. Return its URL, or raise ConfigError."""
    try:
        listeners = listeners or await listen(config)
    except OSError as error:
        raise ConfigError(f"cannot listen on {config.bind[0]}: {error.strerror or error}") from error
    urls: list[str] = await service.start_listener(partial(serve_on, listeners, app, config, service.stopping))
    return urls[0]
