"""Set up TLS for peers and clients, and check who is at the other end. Only TLS 1.3 is used, without resumption.

Between nodes, both sides must present a certificate, and the trust store holds exactly the members' certificates. In
addition, the peer's raw key must be the expected one. Either check alone keeps outsiders out; together they also keep
one member from impersonating another.

A client knows only its node's key. It skips chain validation and instead compares the key that the server has proven.
In TLS 1.3 the server signs the handshake with its certificate's key (CertificateVerify), and that signature is checked
in every verify mode. So a handshake that completes with the pinned key was made with that key's owner. Nothing is sent
before the comparison, and the certificate's names and dates are ignored.
"""

import os
import ssl
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager

import trio

from p2pledger.network.certificates import certificate_pem, key_pem, node_id_of
from p2pledger.network.streams import FastTlsStream
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import ConfigError, InvalidInput, PeerFault
from p2pledger.primitives.ids import NodeId

ALPN_PEER = "p2pledger/1"
ALPN_CLIENT = "p2pledger-client/1"
ALPN_VAULT = "p2pledger-vault/1"
ALPN_SIGNER = "p2pledger-signer/1"
ALPN_OBSERVER = "p2pledger-observer/1"
"""Each kind of port has its own ALPN name, so that a handshake meant for one is never accepted by another."""
_OPEN_FILES = ("/dev/fd", "/proc/self/fd")
"""Where a process can find its own file descriptors. A chroot may lack either."""

TlsStream = FastTlsStream | trio.SSLStream[trio.abc.Stream]


def peer_contexts(
    key: SigningKey, certificate: bytes, members: Iterable[bytes]
) -> tuple[ssl.SSLContext, ssl.SSLContext]:
    """Return (accepting, dialling) contexts for peer links. Both require a certificate from `members` (DER)."""
    trusted = b"".join(members)
    contexts = _context(ssl.PROTOCOL_TLS_SERVER, ALPN_PEER), _context(ssl.PROTOCOL_TLS_CLIENT, ALPN_PEER)
    for context in contexts:
        _present(context, key, certificate)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_REQUIRED
        if trusted:  # a consortium of one trusts nobody
            context.load_verify_locations(cadata=trusted)
    return contexts


def client_port_context(key: SigningKey, certificate: bytes, alpn: str = ALPN_CLIENT) -> ssl.SSLContext:
    """Return the server context for a client port. Clients authenticate inside TLS, not with a certificate."""
    context = _context(ssl.PROTOCOL_TLS_SERVER, alpn)
    _present(context, key, certificate)
    context.verify_mode = ssl.CERT_NONE
    return context


def pinning_client_context(alpn: str = ALPN_CLIENT) -> ssl.SSLContext:
    """Return a client context that verifies nothing itself. Use it only with `handshake`, which checks the key."""
    context = _context(ssl.PROTOCOL_TLS_CLIENT, alpn)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


async def handshake(stream: TlsStream, is_expected: Callable[[NodeId], bool], alpn: str) -> NodeId:
    """Perform the TLS handshake, check the peer's key and ALPN name, and return the key.

    Raises PeerFault, InvalidInput or trio.BrokenResourceError. The caller sets the deadline. A dialler's handshake
    succeeds before the acceptor has checked it, so rely on the link only once its first frame has arrived.
    """
    await stream.do_handshake()
    node = proven_key(stream)
    if not is_expected(node):
        raise PeerFault(node, f"is not the expected node: its key is {node.hex()}")
    if stream.selected_alpn_protocol() != alpn:
        raise PeerFault(node, f"speaks {stream.selected_alpn_protocol()!r}, not {alpn!r}")
    return node


def proven_key(stream: TlsStream) -> NodeId:
    """Return the peer's key from a completed handshake. Raises InvalidInput unless it is an Ed25519 key."""
    der = stream.getpeercert(binary_form=True)
    if der is None:
        raise InvalidInput("the other side showed no certificate")
    return node_id_of(der)


def tls_reason(error: BaseException) -> str:
    """Return why a stream broke, in words. Trio's error only says that it did; the reason is in its cause."""
    cause = error.__cause__
    if isinstance(cause, BaseExceptionGroup):  # one error for each address of a host name
        cause = cause.exceptions[-1]
    if isinstance(cause, ssl.SSLCertVerificationError):
        return f"certificate refused: {cause.verify_message}"
    if isinstance(cause, ssl.SSLError):
        return f"TLS: {(cause.reason or str(cause)).lower().replace('_', ' ')}"
    if isinstance(cause, OSError):
        return os.strerror(cause.errno) if cause.errno else str(cause)
    return str(error) or type(error).__name__


def _context(protocol: int, alpn: str) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = context.maximum_version = ssl.TLSVersion.TLSv1_3
    context.options |= ssl.OP_NO_TICKET
    if protocol == ssl.PROTOCOL_TLS_SERVER:
        context.num_tickets = 0  # a resumed session would not show a certificate again
    context.set_alpn_protocols([alpn])
    return context


def _present(context: ssl.SSLContext, key: SigningKey, certificate: bytes) -> None:
    if node_id_of(certificate) != key.public:
        raise InvalidInput(f"certificate of {node_id_of(certificate).hex()} cannot be used with key {key.public.hex()}")
    with _as_path(certificate_pem(certificate)) as certificate_path, _as_path(key_pem(key)) as key_path:
        context.load_cert_chain(certificate_path, key_path)


@contextmanager
def _as_path(text: str) -> Iterator[str]:
    """Yield a path from which `text` can be read once. `ssl` only loads paths, and a key must not go to disk."""
    reading, writing = os.pipe()
    try:
        with os.fdopen(writing, "w") as pipe:
            pipe.write(text)  # far less than a pipe's buffer, so this cannot block
        path = next((path for folder in _OPEN_FILES if os.path.exists(path := f"{folder}/{reading}")), None)
        if path is None:
            raise ConfigError(
                f"neither {' nor '.join(_OPEN_FILES)} exists, so the key cannot be passed to the TLS library; mount "
                "/proc"
            )
        yield path
    finally:
        os.close(reading)
