"""TCP and TLS streams that need few event loop turns: one per read, and none for a write that fits the buffer.

Trio's own streams take three or more turns for either, which is half of a node's work under light load. OpenSSL still
does all of TLS, through `ssl.SSLObject`. Unlike with trio's streams, a write that need not wait does not let other
tasks run, so a loop that only writes needs its own checkpoint.
"""

import errno
import os
import ssl
from typing import Protocol, runtime_checkable

import trio

from p2pledger.moved import names_of

Data = bytes | bytearray | memoryview
RECEIVE_BYTES = 64 * 1024
"""The size of one read from a socket."""
_RECORD_BYTES = 16 * 1024
"""The largest payload of a TLS record."""


@runtime_checkable
class ImmediateSender(Protocol):
    """A stream that can be written to synchronously."""

    def send_now(self, data: Data) -> int:
        """Write without waiting and return the bytes accepted. A broken stream accepts none; `send_all` then raises."""


class TcpStream(trio.abc.Stream):
    """A connected socket."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self.socket = stream.socket
        self._stream = stream

    def send_now(self, data: Data) -> int:
        try:
            return os.write(self.socket.fileno(), data)
        except OSError:
            return 0

    async def send_all(self, data: Data) -> None:
        sent = self.send_now(data)
        if sent < len(data):
            await self._stream.send_all(memoryview(data)[sent:])

    async def wait_send_all_might_not_block(self) -> None:
        await self._stream.wait_send_all_might_not_block()

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        """Wait until the socket is readable, then read. Trying to read first would usually find nothing."""
        while True:
            if self.socket.fileno() < 0:
                raise trio.ClosedResourceError("this socket was already closed")
            await trio.lowlevel.wait_readable(self.socket)
            try:
                return os.read(self.socket.fileno(), min(max_bytes or RECEIVE_BYTES, RECEIVE_BYTES))
            except BlockingIOError:
                continue
            except OSError as error:
                if error.errno == errno.EBADF:
                    raise trio.ClosedResourceError("this socket was already closed") from None
                raise trio.BrokenResourceError(f"socket connection broken: {error}") from error

    async def aclose(self) -> None:
        await self._stream.aclose()


class TcpListener(trio.abc.Listener[trio.abc.Stream]):
    """A listener that returns TcpStreams."""

    def __init__(self, listener: trio.SocketListener) -> None:
        self.socket = listener.socket
        self._listener = listener

    async def accept(self) -> TcpStream:
        return TcpStream(await self._listener.accept())

    async def aclose(self) -> None:
        await self._listener.aclose()


class FastTlsStream(trio.abc.Stream):
    """TLS 1.3 over a stream, for one reader and one writer. Call `do_handshake` first.

    It closes without a close_notify alert and accepts the same from the peer, because framing reveals any truncation. A
    TLS failure raises trio.BrokenResourceError with the reason as its cause, and so does every later call.
    """

    def __init__(self, transport: trio.abc.Stream, context: ssl.SSLContext, *, server_side: bool = False) -> None:
        self._transport = transport
        self._prompt = transport if isinstance(transport, ImmediateSender) else None
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=server_side)
        self._unsent = b""
        """Ciphertext from `send_now` that the transport has not accepted yet."""
        self._is_sending = self._is_closed = self._has_ended = False
        self._is_usable = False
        """True from the end of the handshake until the first failure."""
        self._failure: ssl.SSLError | None = None

    def getpeercert(self, binary_form: bool = True) -> bytes | None:
        """Return the peer's certificate, in DER."""
        assert binary_form
        return self._tls.getpeercert(binary_form=True)

    def selected_alpn_protocol(self) -> str | None:
        return self._tls.selected_alpn_protocol()

    async def do_handshake(self) -> None:
        """Perform the TLS handshake. Call this once, before anything else."""
        while not self._is_usable:
            try:
                self._tls.do_handshake()
                self._is_usable = True
            except ssl.SSLWantReadError:
                pass
            except ssl.SSLError as error:
                raise trio.BrokenResourceError from error
            await self._send_encrypted()
            if not self._is_usable:
                await self._receive_ciphertext()

    def send_now(self, data: Data) -> int:
        """Accept all of `data` or none. If `is_behind` afterwards, the next `send_all`, even of b"", writes
        the rest.
        """
        if self._prompt is None or self._unsent or self._is_sending or not self._is_usable:
            return 0
        try:
            self._tls.write(data)
        except ssl.SSLError as error:
            self._fail(error)
            return 0
        encrypted = self._outgoing.read()
        self._unsent = encrypted[self._prompt.send_now(encrypted) :]
        return len(data)

    @property
    def is_behind(self) -> bool:
        """Whether part of the last `send_now` has not been written yet."""
        return bool(self._unsent)

    async def send_all(self, data: Data) -> None:
        await trio.lowlevel.checkpoint_if_cancelled()
        self._require_usable()
        if self._is_sending:
            raise trio.BusyResourceError("another task is writing to this stream")
        try:
            if data:
                self._tls.write(data)
        except ssl.SSLError as error:
            self._fail(error)
            self._require_usable()
        await self._send_encrypted()

    async def _send_encrypted(self) -> None:
        encrypted, self._unsent = self._unsent + self._outgoing.read(), b""
        self._is_sending = True
        try:
            if encrypted:
                await self._transport.send_all(encrypted)
        except BaseException:
            self._is_usable = False  # part of a record may have been sent
            raise
        finally:
            self._is_sending = False

    async def wait_send_all_might_not_block(self) -> None:
        self._require_usable()
        await self._transport.wait_send_all_might_not_block()

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        """Return the plaintext of the complete records received, up to `max_bytes`, or b"" at the end of the stream."""
        room = max_bytes or RECEIVE_BYTES
        if self._has_ended or self._incoming.pending or self._tls.pending():
            await trio.lowlevel.checkpoint()
        self._require_usable()
        while not (data := self._decrypted(room)) and not self._has_ended:
            self._require_usable()
            await self._receive_ciphertext()
        return data

    def _decrypted(self, room: int) -> bytes:
        """Return up to `room` bytes of plaintext. Data before a failure is still returned; the next read raises."""
        tls, incoming, parts = self._tls, self._incoming, []
        try:
            while room and not self._has_ended and (incoming.pending or tls.pending() or incoming.eof):
                parts.append(tls.read(min(room, _RECORD_BYTES)))
                room -= len(parts[-1])
                self._has_ended = not parts[-1]
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLEOFError, ssl.SSLZeroReturnError:
            self._has_ended = True
        except ssl.SSLError as error:
            self._fail(error)
        return b"".join(parts)

    async def _receive_ciphertext(self) -> None:
        data = await self._transport.receive_some()
        if data:
            self._incoming.write(data)
        else:
            self._incoming.write_eof()

    def _fail(self, error: ssl.SSLError) -> None:
        self._is_usable, self._failure = False, error

    def _require_usable(self) -> None:
        if self._is_closed:
            raise trio.ClosedResourceError("this stream was already closed")
        if not self._is_usable:
            raise trio.BrokenResourceError from self._failure

    async def aclose(self) -> None:
        self._is_closed, self._is_usable = True, False
        await self._transport.aclose()


__getattr__ = names_of(__name__)
