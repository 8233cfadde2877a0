"""TCP and TLS with few turns of the event loop: one for each read, and none for a write that fits.

Trio's own streams take three turns or more for either, which is half of what a node does under light load. OpenSSL
still does all of TLS, through `ssl.SSLObject`. These streams differ from trio's in one way: a write that need not wait
lets no other task run. Whoever writes without end needs a checkpoint of its own.
"""

import errno
import os
import ssl
from typing import Protocol, runtime_checkable

import trio

Data = bytes | bytearray | memoryview
RECEIVE_BYTES = 64 * 1024
"""Of one read from a socket."""
_RECORD_BYTES = 16 * 1024
"""The most that a record of TLS holds."""


@runtime_checkable
class Prompt(Protocol):
    """A stream that can be written to without a task."""

    def send_now(self, data: Data) -> int:
        """How many of the first bytes it has taken; none where it is broken, which `send_all` then says."""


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
        """Waits first and reads then: mostly nothing has come yet."""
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
    """Accepts such streams."""

    def __init__(self, listener: trio.SocketListener) -> None:
        self.socket = listener.socket
        self._listener = listener

    async def accept(self) -> TcpStream:
        return TcpStream(await self._listener.accept())

    async def aclose(self) -> None:
        await self._listener.aclose()


class TlsOver(trio.abc.Stream):
    """TLS 1.3 over a stream, for one reader and one writer, after `do_handshake`.

    It ends without a closing alert, and takes such an end from the other side: frames show what was cut off. What TLS
    refuses is a trio.BrokenResourceError with the reason as its cause, and so is everything after it.
    """

    def __init__(self, transport: trio.abc.Stream, context: ssl.SSLContext, *, server_side: bool = False) -> None:
        self._transport = transport
        self._prompt = transport if isinstance(transport, Prompt) else None
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=server_side)
        self._unsent = b""
        """Encrypted by `send_now`, and not taken by the transport."""
        self._is_sending = self._is_closed = self._has_ended = False
        self._is_usable = False
        """From the end of the handshake until something fails."""
        self._failure: ssl.SSLError | None = None

    def getpeercert(self, binary_form: bool = True) -> bytes | None:
        """The other side's certificate, in DER."""
        assert binary_form
        return self._tls.getpeercert(binary_form=True)

    def selected_alpn_protocol(self) -> str | None:
        return self._tls.selected_alpn_protocol()

    async def do_handshake(self) -> None:
        """Once, before anything else."""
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
                await self._take_in()

    def send_now(self, data: Data) -> int:
        """All or nothing. While `is_behind`, the end of it waits for the next `send_all`, which may be of no bytes."""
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
        """Whether something of the last `send_now` is not written yet."""
        return bool(self._unsent)

    async def send_all(self, data: Data) -> None:
        await trio.lowlevel.checkpoint_if_cancelled()
        self._demand_usable()
        if self._is_sending:
            raise trio.BusyResourceError("another task is writing to this stream")
        try:
            if data:
                self._tls.write(data)
        except ssl.SSLError as error:
            self._fail(error)
            self._demand_usable()
        await self._send_encrypted()

    async def _send_encrypted(self) -> None:
        encrypted, self._unsent = self._unsent + self._outgoing.read(), b""
        self._is_sending = True
        try:
            if encrypted:
                await self._transport.send_all(encrypted)
        except BaseException:
            self._is_usable = False  # a part of a record may be out
            raise
        finally:
            self._is_sending = False

    async def wait_send_all_might_not_block(self) -> None:
        self._demand_usable()
        await self._transport.wait_send_all_might_not_block()

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        """All whole records that have come, up to so many bytes; none once the other side has ended."""
        room = max_bytes or RECEIVE_BYTES
        if self._has_ended or self._incoming.pending or self._tls.pending():
            await trio.lowlevel.checkpoint()
        self._demand_usable()
        while not (data := self._decrypted(room)) and not self._has_ended:
            self._demand_usable()
            await self._take_in()
        return data

    def _decrypted(self, room: int) -> bytes:
        """What came before a failure is still handed on; the next call raises."""
        tls, incoming, parts = self._tls, self._incoming, []
        try:
            while room and not self._has_ended and (incoming.pending or tls.pending() or incoming.eof):
                parts.append(tls.read(min(room, _RECORD_BYTES)))
                room -= len(parts[-1])
                self._has_ended = not parts[-1]
        except ssl.SSLWantReadError:
            pass
        except (ssl.SSLEOFError, ssl.SSLZeroReturnError):
            self._has_ended = True
        except ssl.SSLError as error:
            if error.reason == "UNEXPECTED_EOF_WHILE_READING":  # OpenSSL 3 under early versions of Python 3.11
                self._has_ended = True
            else:
                self._fail(error)
        return b"".join(parts)

    async def _take_in(self) -> None:
        data = await self._transport.receive_some()
        if data:
            self._incoming.write(data)
        else:
            self._incoming.write_eof()

    def _fail(self, error: ssl.SSLError) -> None:
        self._is_usable, self._failure = False, error

    def _demand_usable(self) -> None:
        if self._is_closed:
            raise trio.ClosedResourceError("this stream was already closed")
        if not self._is_usable:
            raise trio.BrokenResourceError from self._failure

    async def aclose(self) -> None:
        self._is_closed, self._is_usable = True, False
        await self._transport.aclose()
