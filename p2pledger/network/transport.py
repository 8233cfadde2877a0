"""Where connections come from, and who is proven to be at their other end: the one seam below the network layer.

Everything above it (frames, hellos, lobby, links, budgets, sessions) is the same over any transport. In production it
is TLS 1.3 over TCP and the system's randomness. The whole-node simulation puts a memory network in its place, whose
connections know their two ends, so that a run depends on nothing but its seed.
"""

import errno
import os
import secrets
import stat
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from typing import Generic, NamedTuple, Protocol, TypeVar

import structlog
import trio

from p2pledger.network.streams import TcpListener, TcpStream, TlsOver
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

_log = structlog.get_logger(__name__)

Proof = TypeVar("Proof")
IsExpected = Callable[[NodeId], bool]


@dataclass(frozen=True, slots=True)
class Secured(Generic[Proof]):
    """A connection whose other end is nobody yet; `handshake` says who it has proven to be, or raises.

    It raises PeerFault for somebody else, InvalidInput for an unusable key, trio.BrokenResourceError otherwise.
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
        """From now on believe exactly these certificates (DER)."""

    def accept(self, stream: trio.abc.Stream, is_expected: IsExpected) -> Secured[NodeId]:
        """The accepting end of a connection."""

    def dial(self, stream: trio.abc.Stream, is_expected: IsExpected) -> Secured[NodeId]:
        """The dialing end of a connection."""


class Transport(Protocol):
    """Listens, connects and secures, and knows no more than that."""

    async def listen(self, host: str, port: int) -> Listening:
        """Listen at an address, port 0 for any free one; raises OSError."""

    async def connect(self, host: str, port: int) -> trio.abc.Stream:
        """A connection to an address; raises OSError."""

    def origin(self, stream: trio.abc.Stream) -> str:
        """The host at the other end of a connection that a listener gave, as far as it is still there."""

    def peer_security(self, key: SigningKey, certificate: bytes) -> PeerSecurity:
        """For the links of the node with this key; raises InvalidInput where the certificate is not the key's."""

    def client_port(self, key: SigningKey, certificate: bytes) -> Callable[[trio.abc.Stream], Secured[None]]:
        """For the client port of the node with this key: clients say who they are inside."""

    def to_client_port(self, stream: trio.abc.Stream, server: NodeId) -> Secured[NodeId]:
        """For a client that knows the key of its node."""

    def random_bytes(self, size: int) -> bytes:
        """Bytes that nobody can guess: for nonces, and for spreading what should not happen all at once."""


class TlsOverTcp:
    """The transport of every real node, vault and client; `protocol` is what their ports for clients speak."""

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
            tls = TlsOver(stream, context, server_side=True)

            async def shake() -> None:
                await tls.do_handshake()
                if tls.selected_alpn_protocol() != protocol:
                    raise InvalidInput(f"client speaks {tls.selected_alpn_protocol()!r}, not {protocol!r}")

            return Secured(tls, shake)

        return secured

    def to_client_port(self, stream: trio.abc.Stream, server: NodeId) -> Secured[NodeId]:
        protocol = self._protocol
        tls = TlsOver(stream, pinning_client_context(protocol))
        return Secured(tls, lambda: handshake(tls, lambda proven: proven == server, protocol))

    def random_bytes(self, size: int) -> bytes:
        return secrets.token_bytes(size)


UNIX = "unix:"
"""What the name of a host begins with that is the path of a socket on this machine."""


class TlsOverAnySocket(TlsOverTcp):
    """The same, also over sockets of this machine: there TLS shows who is at the other end."""

    async def listen(self, host: str, port: int) -> Listening:
        if not host.startswith(UNIX):
            return await super().listen(host, port)
        path = host.removeprefix(UNIX)
        with ExitStack() as opened:
            socket = trio.socket.socket(trio.socket.AF_UNIX, trio.socket.SOCK_STREAM)
            opened.callback(socket.close)
            if os.path.exists(path) and stat.S_ISSOCK(os.stat(path).st_mode):
                os.unlink(path)  # of an earlier life; whoever listens here is alone
            await socket.bind(path)
            os.chmod(path, 0o660)  # for the group's other accounts; TLS shows who may ask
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
"""What binding says of an address that this machine does not have, like ::1 where IPv6 is off."""


async def _listeners_at(host: str, port: int) -> list[trio.SocketListener]:
    """One for every address of `host` that this machine has; raises OSError where it has none, or one is taken."""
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
            port = int(listener.socket.getsockname()[1])  # the same for all, where any free one was asked for
        if absent is not None:
            if not listeners:
                raise absent
            _log.warning("address_left_out", host=host, reason=absent.strerror)
        opened.pop_all()
    return listeners


@contextmanager
def _as_os_error(host: str) -> Iterator[None]:
    """The system library refuses some names before it looks them up, and not with an OSError."""
    try:
        yield
    except UnicodeError as error:
        raise OSError(f"{host!r} cannot be the name of a host") from error


class _MutualTls:
    """Both sides show a certificate out of those that are trusted."""

    def __init__(self, key: SigningKey, certificate: bytes) -> None:
        self._key = key
        self._certificate = certificate
        self._accepting, self._dialing = peer_contexts(key, certificate, ())

    def trust(self, members: Iterable[bytes]) -> None:
        self._accepting, self._dialing = peer_contexts(self._key, self._certificate, members)

    def accept(self, stream: trio.abc.Stream, is_expected: IsExpected) -> Secured[NodeId]:
        return _peer_end(TlsOver(stream, self._accepting, server_side=True), is_expected)

    def dial(self, stream: trio.abc.Stream, is_expected: IsExpected) -> Secured[NodeId]:
        return _peer_end(TlsOver(stream, self._dialing), is_expected)


def _peer_end(tls: TlsOver, is_expected: IsExpected) -> Secured[NodeId]:
    return Secured(tls, lambda: handshake(tls, is_expected, ALPN_PEER))


def jitter(transport: Transport) -> float:
    """A factor between a half and one."""
    return 0.5 + int.from_bytes(transport.random_bytes(2), "big") / 131_070


TLS_OVER_TCP: Transport = TlsOverTcp()
TLS_TO_VAULTS: Transport = TlsOverTcp(ALPN_VAULT)
TLS_TO_SIGNERS: Transport = TlsOverAnySocket(ALPN_SIGNER)
TLS_TO_OBSERVERS: Transport = TlsOverTcp(ALPN_OBSERVER)
