"""Our TCP and TLS streams over real sockets, with trio's own at the other end."""

import os
import socket
import ssl
from collections.abc import AsyncIterator

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from p2pledger.network.frame import FrameDecoder, encode_frame
from p2pledger.network.outbox import Outbox
from p2pledger.network.streams import FastTlsStream, TcpStream
from p2pledger.network.tls import client_port_context, pinning_client_context
from tests.support.ledger.network_stage import member

Pair = tuple[FastTlsStream, trio.SSLStream]
SERVER = member("server")


@pytest.fixture
async def pair() -> AsyncIterator[Pair]:
    """Ours and trio's after their handshake; our socket takes little at a time."""
    near, far = trio.socket.socketpair()
    near.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
    context = client_port_context(SERVER.key, SERVER.certificate)
    ours = FastTlsStream(TcpStream(trio.SocketStream(near)), context, server_side=True)
    theirs = trio.SSLStream(trio.SocketStream(far), pinning_client_context(), https_compatible=True)
    async with ours, theirs:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(ours.do_handshake)
            nursery.start_soon(theirs.do_handshake)
        yield ours, theirs


async def received(stream: trio.abc.ReceiveStream, size: int, at_once: int = 70_000) -> bytes:
    data = b""
    while len(data) < size:
        more = await stream.receive_some(at_once)
        assert 0 < len(more) <= at_once
        data += more
    return data


@pytest.mark.parametrize(("size", "at_once"), [(50, 1), (40_000, 999), (1_000_000, 256 * 1024)])
async def test_bytes_arrive_whole_both_ways_at_once(pair: Pair, nursery: trio.Nursery, size: int, at_once: int) -> None:
    """However many are asked for at a time."""
    ours, theirs = pair
    there, back = os.urandom(size), os.urandom(size)
    nursery.start_soon(ours.send_all, there)
    nursery.start_soon(theirs.send_all, back)
    assert await received(ours, size, at_once) == back
    assert await received(theirs, size) == there


async def test_frames_keep_their_order_when_the_socket_is_full(pair: Pair, nursery: trio.Nursery) -> None:
    """Some are written on the spot, one in part, the others by the writer; nothing waits for a later frame."""
    ours, theirs = pair
    outbox = Outbox(1 << 20)
    nursery.start_soon(outbox.run, ours)
    for sizes in ([10], [30_000], [10, 30_000, 20, 100_000, 30]):
        await wait_all_tasks_blocked(0.01)
        bodies = [os.urandom(size) for size in sizes]
        frames = [*map(encode_frame, bodies)]
        assert all(outbox.send(frame) for frame in frames)
        assert outbox.size == sum(map(len, frames[2:]))
        assert FrameDecoder(1 << 20).feed(await received(theirs, sum(map(len, frames)))) == bodies


@pytest.mark.parametrize("with_alert", [False, True])
async def test_the_end_comes_after_the_last_bytes(pair: Pair, nursery: trio.Nursery, with_alert: bool) -> None:
    """And it stays the end."""
    ours, theirs = pair
    await theirs.send_all(b"last words")
    if with_alert:
        nursery.start_soon(theirs.unwrap)
        await wait_all_tasks_blocked()
    else:
        await theirs.aclose()
    assert [await ours.receive_some() for _ in range(3)] == [b"last words", b"", b""]
    nursery.cancel_scope.cancel()


async def test_a_forged_record_breaks_the_stream_for_good(pair: Pair) -> None:
    """What came before it is handed on; nothing is read or written after it."""
    ours, theirs = pair
    await theirs.send_all(b"good")
    await theirs.transport_stream.send_all(b"\x17\x03\x03\x00\x20" + bytes(32))
    await theirs.send_all(b"too late")
    assert await ours.receive_some() == b"good"
    for step in (ours.receive_some, ours.receive_some, lambda: ours.send_all(b"answer")):
        with pytest.raises(trio.BrokenResourceError) as caught:
            await step()
        assert isinstance(caught.value.__cause__, ssl.SSLError)
    assert ours.send_now(b"answer") == 0


async def test_a_write_that_was_cut_off_is_the_last_one(pair: Pair) -> None:
    """A part of its record may be out. One that is cancelled before it begins sends nothing, and does no harm."""
    ours, theirs = pair
    with trio.move_on_after(0):
        await ours.send_all(b"too late")
    await ours.send_all(b"in time")
    assert await theirs.receive_some() == b"in time"
    async with trio.open_nursery() as nursery:
        nursery.start_soon(ours.send_all, bytes(100_000))
        await wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    with pytest.raises(trio.BrokenResourceError):
        await ours.send_all(b"more")


async def test_a_write_on_the_spot_to_somebody_who_is_gone_ends_the_writer(pair: Pair) -> None:
    """Whoever sends hears nothing of it, so the writer must."""
    ours, theirs = pair
    outbox = Outbox(1_000)
    with pytest.RaisesGroup(trio.BrokenResourceError):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(outbox.run, ours)
            await theirs.aclose()
            await wait_all_tasks_blocked()
            outbox.send(encode_frame(b"anybody?"))


async def test_closing_ends_a_read(pair: Pair, nursery: trio.Nursery) -> None:
    """One that waits, and every later one."""
    ours, _ = pair

    async def close() -> None:
        await wait_all_tasks_blocked()
        await ours.aclose()

    nursery.start_soon(close)
    for _ in range(2):
        with pytest.raises(trio.ClosedResourceError):
            await ours.receive_some()


async def test_nothing_passes_before_the_handshake() -> None:
    """It is the handshake's caller who judges the other side."""
    near, far = trio.socket.socketpair()
    with far:
        async with FastTlsStream(TcpStream(trio.SocketStream(near)), pinning_client_context()) as ours:
            assert ours.send_now(b"secret") == 0
            with pytest.raises(trio.BrokenResourceError):
                await ours.send_all(b"secret")
