"""The MLLP port: who may connect, TLS, and one message at a time on each connection."""

import ipaddress
import socket
from collections.abc import Awaitable, Callable
from pathlib import Path

import structlog
import trio

from p2pledger.custodian.adt.mllp import PROBE, Frame, FrameReader, framed
from p2pledger.custodian.adt.settings import load_guards
from p2pledger.home.config import Address, AdtSection
from p2pledger.primitives.errors import ConfigError, InvalidInput
from p2pledger.service.certificates import RenewableTls

CONNECTIONS_MAX = 32
"""How many connections may wait for a message. An interface engine keeps one for each feed."""
_WITH_HANDSHAKES_MAX = 8 * CONNECTIONS_MAX
_HANDSHAKE_S = 10.0
_SEND_S = 30.0

log = structlog.get_logger()


class Listener:
    """Accept connections from the configured senders, and pass each message to `answer`."""

    def __init__(self, settings: AdtSection, home: Path, answer: Callable[[Frame], Awaitable[bytes]]) -> None:
        """Check the settings and load the certificates. Raises ConfigError."""
        self._settings, self._answer = settings, answer
        self._guards = load_guards(settings, home)
        files = [home / name for name in (settings.certificate, settings.client_ca) if name]
        self._tls = RenewableTls(lambda: load_guards(settings, home).tls, files)
        self._connections = 0
        self._waiting: dict[trio.CancelScope, None] = {}
        """The connections that wait for a message, from the one that has waited longest."""

    async def serve(self, *, task_status: trio.TaskStatus[int] = trio.TASK_STATUS_IGNORED) -> None:
        """Serve until cancelled, and report the port through `task_status`. Raises ConfigError."""
        address = Address.parse(self._settings.listen)
        try:
            listeners = await trio.open_tcp_listeners(address.port, host=address.host)
        except OSError as error:
            raise ConfigError(f"cannot listen on adt.listen = {str(address)!r}: {error.strerror or error}") from error
        port: int = listeners[0].socket.getsockname()[1]
        log.info("adt_started", port=port, tls=self._guards.tls is not None)
        task_status.started(port)
        await trio.serve_listeners(self._connection, listeners)

    async def _connection(self, stream: trio.SocketStream) -> None:
        sender = "unknown"
        self._connections += 1
        try:
            sender = stream.socket.getpeername()[0]
            if self._connections > _WITH_HANDSHAKES_MAX:
                raise InvalidInput(f"{_WITH_HANDSHAKES_MAX} connections are being opened or answered; try again")
            if sender != stream.socket.getsockname()[0]:  # This machine may always send `doctor`'s probe.
                self._admit(sender)
            stream.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)  # A sender that vanishes must free its place.
            await self._converse(await self._secured(stream), sender)
        except (InvalidInput, OSError, trio.BrokenResourceError, trio.TooSlowError) as error:
            reason = "the sender is too slow" if isinstance(error, trio.TooSlowError) else str(error.__cause__ or error)
            log.warning("adt_connection_closed", remote=sender, reason=reason)
        finally:
            self._connections -= 1

    def _admit(self, sender: str) -> None:
        allowed = self._guards.senders
        if allowed and not any(ipaddress.ip_address(sender) in network for network in allowed):
            raise InvalidInput("this address is not in adt.senders")

    async def _secured(self, stream: trio.SocketStream) -> trio.abc.Stream:
        if (tls := self._tls.current()) is None:
            return stream
        # MLLP frames show whether a message is complete, so a sender need not close TLS properly.
        secured = trio.SSLStream(stream, tls, server_side=True, https_compatible=True)
        with trio.fail_after(_HANDSHAKE_S):
            await secured.do_handshake()
        return secured

    async def _converse(self, stream: trio.abc.Stream, sender: str) -> None:
        frames = FrameReader(stream, self._settings.message_kib_max * 1024)
        while (frame := await self._receive(frames)) is not None:
            reply = PROBE
            if frame.data != PROBE:
                self._admit(sender)
                reply = await self._answer(frame)
            with trio.fail_after(_SEND_S):
                await stream.send_all(framed(reply))

    async def _receive(self, frames: FrameReader) -> Frame | None:
        """Wait for a message. If too many connections wait, the one that has waited longest is closed."""
        if len(self._waiting) >= CONNECTIONS_MAX:
            longest = next(iter(self._waiting))
            del self._waiting[longest]
            longest.cancel()
        with trio.CancelScope() as scope:
            self._waiting[scope] = None
            try:
                return await frames.receive()
            finally:
                self._waiting.pop(scope, None)
        raise InvalidInput(f"it was the longest idle of {CONNECTIONS_MAX}; check that the senders close theirs")
