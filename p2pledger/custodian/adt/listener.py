"""The MLLP port: who may connect, TLS, and one message at a time on each connection."""

import ipaddress
import socket
import ssl
from collections.abc import Awaitable, Callable
from pathlib import Path

import structlog
import trio

from p2pledger.custodian.adt.message import CHARSETS
from p2pledger.custodian.adt.mllp import Frame, FrameReader, framed
from p2pledger.node.config import Address, AdtSection
from p2pledger.primitives.errors import ConfigError, InvalidInput

CONNECTIONS_MAX = 32
"""An interface engine keeps one connection for each feed."""
_HANDSHAKE_S = 10.0
_SEND_S = 30.0

log = structlog.get_logger()


class Listener:
    """Accept connections from the configured senders, and pass each message to `answer`."""

    def __init__(self, settings: AdtSection, home: Path, answer: Callable[[Frame], Awaitable[bytes]]) -> None:
        """Check the settings and load the certificates. Raises ConfigError."""
        _check(settings)
        self._settings = settings
        self._answer = answer
        self._tls = _tls_context(settings, home)
        try:
            self._senders = [ipaddress.ip_network(text.strip()) for text in settings.senders.split(",") if text.strip()]
        except ValueError as error:
            raise ConfigError(f"adt.senders: {error}; list IP addresses or networks, separated by commas") from error
        if not (Address.parse(settings.listen).is_loopback or self._senders or settings.client_ca):
            raise ConfigError(
                f"adt.listen = {settings.listen!r} would let anybody on the network merge patients. Set adt.client_ca, "
                "or list the senders' addresses in adt.senders"
            )
        self._connections = 0

    async def serve(self, *, task_status: trio.TaskStatus[int] = trio.TASK_STATUS_IGNORED) -> None:
        """Serve until cancelled, and report the port through `task_status`. Raises ConfigError."""
        address = Address.parse(self._settings.listen)
        try:
            listeners = await trio.open_tcp_listeners(address.port, host=address.host)
        except OSError as error:
            raise ConfigError(f"cannot listen on adt.listen = {str(address)!r}: {error.strerror or error}") from error
        port: int = listeners[0].socket.getsockname()[1]
        log.info("adt_started", port=port, tls=self._tls is not None)
        task_status.started(port)
        await trio.serve_listeners(self._connection, listeners)

    async def _connection(self, stream: trio.SocketStream) -> None:
        sender = "unknown"
        self._connections += 1
        try:
            sender = stream.socket.getpeername()[0]
            self._admit(sender)
            stream.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)  # A sender that vanishes must free its place.
            await self._converse(await self._secured(stream))
        except (InvalidInput, OSError, trio.BrokenResourceError, trio.TooSlowError) as error:
            reason = "the sender is too slow" if isinstance(error, trio.TooSlowError) else str(error.__cause__ or error)
            log.warning("adt_connection_closed", remote=sender, reason=reason)
        finally:
            self._connections -= 1

    def _admit(self, sender: str) -> None:
        if self._senders and not any(ipaddress.ip_address(sender) in network for network in self._senders):
            raise InvalidInput("this address is not in adt.senders")
        if self._connections > CONNECTIONS_MAX:
            raise InvalidInput(f"{CONNECTIONS_MAX} connections are open already; check that the senders close theirs")

    async def _secured(self, stream: trio.SocketStream) -> trio.abc.Stream:
        if self._tls is None:
            return stream
        # MLLP frames show whether a message is complete, so a sender need not close TLS properly.
        secured = trio.SSLStream(stream, self._tls, server_side=True, https_compatible=True)
        with trio.fail_after(_HANDSHAKE_S):
            await secured.do_handshake()
        return secured

    async def _converse(self, stream: trio.abc.Stream) -> None:
        frames = FrameReader(stream, self._settings.message_kib_max * 1024)
        while (frame := await frames.receive()) is not None:
            reply = await self._answer(frame)
            with trio.fail_after(_SEND_S):
                await stream.send_all(framed(reply))


def _check(settings: AdtSection) -> None:
    if not settings.systems:
        raise ConfigError(
            "adt.systems is empty. Under [adt.systems] in config.toml, map the assigning authority of your record "
            'numbers (PID-3.4) to their system on your FHIR server, such as CITY = "https://city.example/mrn"'
        )
    if settings.charset.upper() not in CHARSETS:
        raise ConfigError(f"adt.charset = {settings.charset!r} is not one of {', '.join(CHARSETS)}")
    if settings.client_ca and not settings.certificate:
        raise ConfigError("adt.client_ca needs TLS, so set adt.certificate too")


def _tls_context(settings: AdtSection, home: Path) -> ssl.SSLContext | None:
    if not settings.certificate:
        return None
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    try:
        context.load_cert_chain(home / settings.certificate, password="")
    except OSError as error:
        advice = "it must be a PEM file with the certificate and its unencrypted key"
        raise ConfigError(f"adt.certificate = {settings.certificate!r}: {error.strerror}; {advice}") from error
    if settings.client_ca:
        context.verify_mode = ssl.CERT_REQUIRED
        try:
            context.load_verify_locations(home / settings.client_ca)
        except OSError as error:
            advice = "it must be a PEM file with certificates"
            raise ConfigError(f"adt.client_ca = {settings.client_ca!r}: {error.strerror}; {advice}") from error
    return context
