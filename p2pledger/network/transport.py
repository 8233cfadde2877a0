"""The interface below the network layer, which makes connections and authenticates their other end.

Everything above it (frames, hellos, links, rate limits, sessions) works the same over any transport. Production uses
TLS 1.3 over TCP and the system's randomness. The whole-node simulation substitutes an in-memory network whose
connections know both ends, so that a run depends only on its seed.
"""

import errno
import os
import secrets
import stat
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from typing import Generic, NamedTuple, Protocol, TypeVar

import trio

from p2pledger.network.streams import FastTlsStream, TcpListener, TcpStream
from p2pledger.network.tls import (
    ALPN_CLIENT,
    ALPN_OBSERVER,
    ALPN_PEER,
    ALPN_SIGNER,
    ALPN_VAULT,
    client_port_context,
    handshake,
    peer_contexts,
    pinning_client_context,
)
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import NodeId

Proof = TypeVar("Proof")
IsExpected = Callable[[NodeId], bool]


@dataclass(frozen=True, slots=True)
class Secured(Generic[Proof]):
    """A connection that is not authenticated yet. `handshake` returns the identity that the other end proves.

    It raises PeerFault for the wrong identity, InvalidInput for an unusable key, and otherwise
    trio.BrokenResourceError.
    """

    stream: trio.abc.Stream
    handshake: Callable[[], Awaitable[Proof]]


class Listening(NamedTuple):
    """Listeners of one address, and the port that was bound."""

    listeners: Sequence[trio.abc.Listener[trio.abc.Stream]]
    port: int


class PeerSecurity(Protocol):
    """How the connections between nodes are secured, for one node."""

    def trust(self, members: Iterable[bytes]) -> None:
        """Trust exactly these certificates (DER) from now on."""

    def accept(self, stream: trio.abc.Stream, is_expected: IsExpected) -> Secured[NodeId]:
        """Secure the accepting end of a connection."""

    def dial(self, stream: trio.abc.Stream, is_expected: IsExpected) -> Secured[NodeId]:
        """Secure the dialling end of a connection."""


class Transport(Protocol):
    """A way to listen, connect and secure connections."""

    async def listen(self, host: str, port: int) -> Listening:
        """Listen at an address; port 0 means any free port. Raises OSError."""

    async def connect(self, host: str, port: int) -> trio.abc.Stream:
        """Connect to an address. Raises OSError."""

    def origin(self, stream: trio.abc.Stream) -> str:
        """Return the remote host of an accepted connection, or a placeholder if it has already closed."""

    def peer_security(self, key: SigningKey, certificate: bytes) -> PeerSecurity:
        """Return the security for a node's peer links. Raises InvalidInput if the certificate is not for `key`."""

    def client_port(self, key: SigningKey, certificate: bytes) -> Callable[[trio.abc.Stream], Secured[None]]:
        """Return a function that secures connections to a client port. Clients authenticate afterwards."""

    def to_client_port(self, stream: trio.abc.Stream, server: NodeId) -> Secured[NodeId]:
        """Secure a client's connection to the server with this pinned key."""

    def random_bytes(self, size: int) -> bytes:
        """Return unpredictable bytes, for nonces and jitter."""


class TlsOverTcp:
    """The production transport. `protocol` is the ALPN name of the client port."""

    def __init__(self, protocol: str = ALPN_CLIENT) -> None:
        self._protocol = protocol

    async def listen(self, host: str, port: int) -> Listening:
        listeners = await _listeners_at(host, port)
        return Listening([*map(TcpListener, listeners)], int(listeners[0].socket.getsockname()[1]))

    async def connect(self, host: str, port: int) -> trio.abc.Stream:
        with _as_os_error(host):
            return TcpStream(await trio.open_tcp_stream(host, port))

    def origin(self, stream: trio.abc.Stream) -> str:
        assert isinstance(stream, TcpStream | trio.SocketStream)
        try:
            return str(stream.socket.getpeername()[0])
        except OSError:
            return "gone"

    def peer_security(self, key: SigningKey, certificate: bytes) -> PeerSecurity:
        return _MutualTls(key, certificate)

    def client_port(self, key: SigningKey, certificate: bytes) -> Callable[[trio.abc.Stream], Secured[None]]:
        context, protocol = client_port_context(key, certificate, self._protocol), self._protocol

        def secured(stream: trio.abc.Stream) -> Secured[None]:
            tls = FastTlsStream(stream, context, server_side=True)

            async def shake() -> None:
                await tls.do_handshake()
                if tls.selected_alpn_protocol() != protocol:
                    raise InvalidInput(f"client speaks {tls.selected_alpn_protocol()!r}, not {protocol!r}")

            return Secured(tls, shake)

        return secured

    def to_client_port(self, stream: trio.abc.Stream, server: NodeId) -> Secured[NodeId]:
        protocol = self._protocol
        tls = FastTlsStream(stream, pinning_client_context(protocol))
        return Secured(tls, lambda: handshake(tls, lambda proven: proven == server, protocol))

    def random_bytes(self, size: int) -> bytes:
        return secrets.token_bytes(size)


UNIX = "unix:"
"""The prefix of a "host" that is really the path of a Unix socket."""


class TlsOverAnySocket(TlsOverTcp):
    """TLS over TCP or a Unix socket. TLS authenticates the other end in both cases."""

    async def listen(self, host: str, port: int) -> Listening:
        if not host.startswith(UNIX):
            return await super().listen(host, port)
        path = host.removeprefix(UNIX)
        with ExitStack() as opened:
            socket = trio.socket.socket(trio.socket.AF_UNIX, trio.socket.SOCK_STREAM)
            opened.callback(socket.close)
            if os.path.exists(path) and stat.S_ISSOCK(os.stat(path).st_mode):
                os.unlink(path)  # left by an earlier run; only one process listens here
            await socket.bind(path)
            os.chmod(path, 0o660)  # let the group's other users connect; they must still authenticate
            socket.listen()
            opened.pop_all()
        return Listening([trio.SocketListener(socket)], 0)

    async def connect(self, host: str, port: int) -> trio.abc.Stream:
        if not host.startswith(UNIX):
            return await super().connect(host, port)
        return await trio.open_unix_socket(host.removeprefix(UNIX))

    def origin(self, stream: trio.abc.Stream) -> str:
        assert isinstance(stream, TcpStream | trio.SocketStream)
        return UNIX if stream.socket.family == trio.socket.AF_UNIX else super().origin(stream)


_ABSENT = (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT)
"""The errors from binding an address that this machine does not have, such as ::1 with IPv6 disabled."""


async def _listeners_at(host: str, port: int) -> list[trio.SocketListener]:
    """Listen on every local address of `host`. Raises OSError if it has none, or if one is in use."""
    listeners: list[trio.SocketListener] = []
    absent: OSError | None = None
    with _as_os_error(host):
        found = await trio.socket.getaddrinfo(host, port, type=trio.socket.SOCK_STREAM)
    with ExitStack() as opened:
        for address in dict.fromkeys(str(where[0]) for *_, where in found):
            try:
                [listener] = await trio.open_tcp_listeners(port, host=address)
            except OSError as error:
                absent = OSError(error.errno, f"{address}: {error.strerror}")
                if error.errno not in _ABSENT:
                    raise absent from error
                continue
            opened.callback(listener.socket.close)
            listeners.append(listener)
            port = int(listener.socket.getsockname()[1])  # if port 0 was requested, use the same port for the rest
        if absent is not None:
            if not listeners:
                raise absent
            import structlog  # It is slow to import, and clients never get here.

            log = structlog.get_logger(__name__)
            log.warning("address_left_out", host=host, reason=absent.strerror)
        opened.pop_all()
    return listeners


@contextmanager
def _as_os_error(host: str) -> Iterator[None]:
    """Convert the UnicodeError with which the resolver rejects a malformed host name into an OSError."""
    try:
        yield
    except UnicodeError as error:
        raise OSError(f"{host!r} is not a valid host name") from error


class _MutualTls:
    """Mutual TLS: both sides must present one of the trusted certificates."""

    def __init__(self, key: SigningKey, certificate: bytes) -> None:
        self._key = key
        self._certificate = certificate
        self._accepting, self._dialing = peer_contexts(key, certificate, ())

    def trust(self, members: Iterable[bytes]) -> None:
        self._accepting, self._dialing = peer_contexts(self._key, self._certificate, members)

    def accept(self, stream: trio.abc.Stream, is_expected: IsExpected) -> Secured[NodeId]:
        return _peer_end(FastTlsStream(stream, self._accepting, server_side=True), is_expected)

    def dial(self, stream: trio.abc.Stream, is_expected: IsExpected) -> Secured[NodeId]:
        return _peer_end(FastTlsStream(stream, self._dialing), is_expected)


def _peer_end(tls: FastTlsStream, is_expected: IsExpected) -> Secured[NodeId]:
    return Secured(tls, lambda: handshake(tls, is_expected, ALPN_PEER))


def jitter(transport: Transport) -> float:
    """Return a random factor between 0.5 and 1."""
    return 0.5 + int.from_bytes(transport.random_bytes(2), "big") / 131_070


TLS_OVER_TCP: Transport = TlsOverTcp()
TLS_TO_VAULTS: Transport = TlsOverTcp(ALPN_VAULT)
TLS_TO_SIGNERS: Transport = TlsOverAnySocket(ALPN_SIGNER)
TLS_TO_OBSERVERS: Transport = TlsOverTcp(ALPN_OBSERVER)
