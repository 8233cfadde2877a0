"""The MLLP port: framing, limits, TLS and who may connect."""

import ssl

import pytest
import trio
import trio.testing

from p2pledger.custodian.adt.listener import CONNECTIONS_MAX, Listener
from p2pledger.custodian.adt.mllp import Frame, FrameReader, framed
from p2pledger.primitives.errors import ConfigError, InvalidInput
from tests.support.custodian.adt_feed import Feed, message, pid
from tests.unit.service.http.test_http_server import own_certificate

ADMISSION = framed(message("A01", pid("1")).encode())


class Pieces(trio.abc.ReceiveStream):
    def __init__(self, data, size):
        self.pieces = [data[at : at + size] for at in range(0, len(data), size)][::-1]

    async def receive_some(self, max_bytes=None):
        return self.pieces.pop() if self.pieces else b""

    async def aclose(self):
        pass


@pytest.mark.parametrize("size", [1, 2, 7, 1000])
async def test_frames_are_found_however_the_bytes_arrive(size):
    frames = FrameReader(Pieces(framed(b"one") + b"\n\x00" + framed(b"x" * 11) + framed(b"y" * 10), size), 10)
    assert await frames.receive() == Frame(b"one")
    assert (await frames.receive()).is_too_large
    assert await frames.receive() == Frame(b"y" * 10)
    assert await frames.receive() is None


@pytest.mark.parametrize(
    ("data", "reason"),
    [(b"MSH|", "start byte"), (b"\x16\x03", "TLS"), (b"\x0bMSH", "middle"), (b"\x0bone\x0btwo\x1c\r", "previous")],
)
async def test_broken_framing_is_never_taken_for_a_message(data, reason):
    with pytest.raises(InvalidInput, match=reason):
        await FrameReader(Pieces(data, 100), 100).receive()


async def test_a_sender_may_idle_between_messages_but_not_within_one(autojump_clock):
    sender, stream = trio.testing.memory_stream_one_way_pair()
    frames = FrameReader(stream, 100)
    with trio.move_on_after(86_400):
        await frames.receive()
    await sender.send_all(b"\x0bMSH")
    with pytest.raises(InvalidInput, match="not complete"):
        await frames.receive()


async def replies(nursery, folder, feed, data, tls=None, count=1):
    """Send bytes to a new listener, and return its acknowledgements; fewer if it closes the connection."""
    port = await nursery.start(Listener(feed.settings, folder, feed.receiver.answer).serve)
    stream, found = await trio.open_tcp_stream("127.0.0.1", port), []
    if tls is not None:
        stream = trio.SSLStream(stream, tls, server_hostname="127.0.0.1", https_compatible=True)
    async with stream:
        try:
            await stream.send_all(data)
            frames = FrameReader(stream, 10_000)
            while len(found) < count and (frame := await frames.receive()):
                found.append(frame.data)
        except trio.BrokenResourceError:
            pass
    return found


async def test_a_message_past_the_limit_is_refused_and_the_feed_goes_on(nursery, tmp_path):
    feed, large = Feed(tmp_path, message_kib_max=16), message("A01", pid("2"), "OBX|" + "A" * 200_000, msh10="9")
    refused, accepted = await replies(nursery, tmp_path, feed, framed(large.encode()) + ADMISSION, count=2)
    assert b"MSA|AE|9|the message is larger than 16 KiB" in refused
    assert b"MSA|AA|77" in accepted
    assert feed.count() == 1


async def test_idle_connections_make_room_for_a_sender(nursery, tmp_path):
    feed = Feed(tmp_path)
    port = await nursery.start(Listener(feed.settings, tmp_path, feed.receiver.answer).serve)
    streams = [await trio.open_tcp_stream("127.0.0.1", port) for _ in range(CONNECTIONS_MAX + 1)]
    assert await streams[0].receive_some() == b""
    await streams[-1].send_all(ADMISSION)
    assert b"MSA|AA" in (await FrameReader(streams[-1], 10_000).receive()).data
    for stream in streams:
        await stream.aclose()


@pytest.mark.parametrize(("senders", "count"), [("10.0.0.0/8, 127.0.0.1", 1), ("10.0.0.0/8", 0)])
async def test_only_listed_senders_are_served(nursery, tmp_path, senders, count):
    feed = Feed(tmp_path, senders=senders)
    assert len(await replies(nursery, tmp_path, feed, ADMISSION)) == feed.count() == count


@pytest.mark.parametrize(("presented", "count"), [("sender.pem", 1), ("other.pem", 0), (None, 0)])
async def test_tls_serves_only_senders_with_a_trusted_certificate(nursery, tmp_path, presented, count):
    for name in ("server.pem", "sender.pem", "other.pem"):
        (tmp_path / name).write_bytes(own_certificate())
    feed = Feed(tmp_path, certificate="server.pem", client_ca="sender.pem")
    tls = ssl.create_default_context(cafile=tmp_path / "server.pem")
    if presented:
        tls.load_cert_chain(tmp_path / presented)
    assert len(await replies(nursery, tmp_path, feed, ADMISSION, tls)) == feed.count() == count


@pytest.mark.parametrize(
    ("settings", "reason"),
    [
        ({"listen": "192.0.2.1:2575"}, "anybody on the network"),
        ({"systems": {}}, "adt.systems is empty"),
        ({"systems": {"CITY": ""}}, "needs the system"),
        ({"charset": "EBCDIC"}, "adt.charset"),
        ({"charset": "Latin-1"}, "8859/1"),
        ({"senders": "engine.example"}, "adt.senders"),
        ({"client_ca": "ca.pem"}, "needs TLS"),
        ({"certificate": "missing.pem"}, "No such file"),
    ],
)
def test_unsafe_or_unusable_settings_are_refused_before_listening(tmp_path, settings, reason):
    feed = Feed(tmp_path, **settings)
    with pytest.raises(ConfigError, match=reason):
        Listener(feed.settings, tmp_path, feed.receiver.answer)
