"""A hospital's network on loopback: a certificate authority, TLS servers that may demand a certificate, and a proxy."""

import socket
import ssl
from base64 import b64encode
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

import msgspec
import trio
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from p2pledger.network.outgoing_settings import OutgoingSection
from p2pledger.service.http.outgoing import Outgoing, load_outgoing

HOSTS = ("fhir.cloud.test", "fhir.city.test", "localhost")
LOGIN = "gateway:s3cret"
HELLO = b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello"
_GONE = (trio.BrokenResourceError, trio.ClosedResourceError)


class LoopbackResolver(trio.abc.HostnameResolver):
    """Resolves every name to this machine, so that no test can reach another."""

    async def getaddrinfo(self, host, port, family=0, type=0, proto=0, flags=0):
        return [(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", ("127.0.0.1", port))]

    async def getnameinfo(self, sockaddr, flags):
        raise NotImplementedError


class Network:
    """Writes `ca.pem`, `server.pem`, `client.pem` and `login` into a folder, and starts servers."""

    def __init__(self, folder: Path, nursery: trio.Nursery) -> None:
        self.folder, self._nursery, self._key = folder, nursery, ec.generate_private_key(ec.SECP256R1())
        self.requests: list[tuple[str | None, bytes]] = []
        """The name in the client's certificate, and the bytes of each request that reached a server."""
        self.tunnels: list[str] = []
        """The hosts for which the proxy was asked."""
        trio.socket.set_custom_hostname_resolver(LoopbackResolver())
        usage = x509.KeyUsage(*[False] * 5, True, True, False, False)
        self.issue("ca", x509.BasicConstraints(ca=True, path_length=None), usage)
        self.issue("server", x509.SubjectAlternativeName([x509.DNSName(host) for host in HOSTS]))
        self.issue("client", x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.CLIENT_AUTH]))
        (folder / "login").write_text(LOGIN + "\n")

    def issue(self, name: str, *extensions: x509.ExtensionType, days: int = 90) -> None:
        """Write a certificate with its key to NAME.pem."""
        key, now = self._key if name == "ca" else ec.generate_private_key(ec.SECP256R1()), datetime.now(UTC)
        issuer, subject = (x509.Name.from_rfc4514_string(f"CN={one}") for one in ("ca", name))
        made = x509.CertificateBuilder(
            issuer, subject, key.public_key(), x509.random_serial_number(), now - timedelta(9), now + timedelta(days)
        )
        ids = (
            x509.SubjectKeyIdentifier.from_public_key(key.public_key()),
            x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key()),
        )
        for extension in (*extensions, *ids):
            made = made.add_extension(extension, critical=isinstance(extension, x509.BasicConstraints))
        pem = serialization.Encoding.PEM
        private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
        (self.folder / f"{name}.pem").write_bytes(made.sign(self._key, hashes.SHA256()).public_bytes(pem) + private)

    def outgoing(self, **settings: object) -> Outgoing:
        return load_outgoing(msgspec.convert({"authorities": "ca.pem", **settings}, OutgoingSection), self.folder)

    async def server(self, verify: ssl.VerifyMode = ssl.CERT_OPTIONAL, reply=HELLO) -> int:
        """Start a TLS server, and return its port. `reply` is bytes, or a function that returns them."""
        tls = self._server_tls()
        tls.verify_mode = verify

        async def serve(plain: trio.SocketStream) -> None:
            stream = trio.SSLStream(plain, tls, server_side=True, https_compatible=True)
            with suppress(*_GONE):
                while request := await stream.receive_some():
                    peer = stream.getpeercert()
                    self.requests.append((peer["subject"][0][0][1] if peer else None, request))
                    if b" HTTP/1.1\r\n" in request:
                        await stream.send_all(reply() if callable(reply) else reply)
            with suppress(*_GONE):  # trio does not send OpenSSL's alert after a failed handshake.
                await plain.send_all(stream._outgoing.read())
                while await plain.receive_some():
                    pass

        return await self.listen(serve)

    async def proxy(self, scheme: str = "http") -> str:
        """Start a proxy that demands `LOGIN`, and return its URL."""

        async def serve(client: trio.abc.Stream) -> None:
            if scheme == "https":
                client = trio.SSLStream(client, self._server_tls(), server_side=True, https_compatible=True)
            with suppress(*_GONE):
                head = await client.receive_some()
                if b"Basic " + b64encode(LOGIN.encode()) not in head:
                    await client.send_all(b"HTTP/1.1 407 Login\r\nContent-Length: 0\r\n\r\n")
                    return
                host, port = head.split()[1].decode().split(":")
                self.tunnels.append(host)
                async with await trio.open_tcp_stream("127.0.0.1", int(port)) as server, trio.open_nursery() as both:
                    await client.send_all(b"HTTP/1.1 200 OK\r\n\r\n")
                    both.start_soon(_copy, client, server, both.cancel_scope)
                    both.start_soon(_copy, server, client, both.cancel_scope)

        return f"{scheme}://localhost:{await self.listen(serve)}"

    async def listen(self, serve) -> int:
        listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
        await self._nursery.start(trio.serve_listeners, serve, listeners)
        return listeners[0].socket.getsockname()[1]

    def _server_tls(self) -> ssl.SSLContext:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(self.folder / "server.pem")
        tls.load_verify_locations(self.folder / "ca.pem")
        return tls


async def _copy(source: trio.abc.Stream, target: trio.abc.Stream, both: trio.CancelScope) -> None:
    with suppress(*_GONE):
        async for data in source:
            await target.send_all(data)
    both.cancel()
