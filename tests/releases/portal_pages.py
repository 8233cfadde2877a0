"""Ask the portal's server what its pages ask, in the way that they do."""

from collections.abc import Sequence
from typing import Any

import msgspec
import trio
from wsproto import ConnectionType, WSConnection
from wsproto.events import AcceptConnection, BytesMessage, Request

from p2pledger.client.verify import check_log_reply
from p2pledger.health.wire.api import Challenge, LogReply
from p2pledger.network.authentication import make_hello
from p2pledger.network.frame import Tag
from p2pledger.primitives.codec import decode, encode
from tests.releases.hospital import Hospital

_ACCOUNT, _AFFAIRS, _LOG = (16, 37), (80, 83), (15, 36)
"""The tags of requests, each with that of its reply."""


async def check_network_page(hospital: Hospital) -> None:
    """The network page lists the members and every block of the scenario, with its transactions."""
    base, chain = f"{hospital.programs['portal'].url}/api/v1", hospital.consortium.chain
    for path in ("status", "proposals"):
        answer = await hospital.http.get(f"{base}/{path}")
        assert answer.status_code == 200, answer.text
    for done in chain.done:
        receipt = done.executed.receipt
        answer = await hospital.http.get(f"{base}/blocks/{receipt.height}")
        assert receipt.transaction.hex() in answer.text, answer.text


async def check_patients_page(hospital: Hospital) -> None:
    """A patient's page gets exactly one reply to each request, and her log can be verified."""
    chain, port = hospital.consortium.chain, hospital.programs["portal"].port
    ann, node = chain.people["ann"], chain.city.card.node
    async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
        page = _Page(stream)
        await page.open(f"/ledger/{node.hex()}")
        challenge = decode(Challenge, await page.receive(), 4_096)
        await page.send(Tag.HELLO, make_hello(challenge, node, ann.signing, bytes(32)))
        await page.receive()
        await page.call(_ACCOUNT)
        await page.call(_AFFAIRS, ann.did)
        reply = await page.call(_LOG, ann.did, 1, 1)
        await page.call(_ACCOUNT)
    log = check_log_reply(decode(LogReply, reply, len(reply)), chain.charters, ann.did)
    assert log.lines[-1].transaction == chain.done[-1].executed.receipt.transaction


class _Page:
    """The WebSocket of `web/src/core/session.ts`, which takes the next message as the reply to its request."""

    def __init__(self, stream: trio.abc.Stream) -> None:
        self._stream, self._socket, self._asked = stream, WSConnection(ConnectionType.CLIENT), 0

    async def open(self, path: str) -> None:
        await self._stream.send_all(self._socket.send(Request("127.0.0.1", path)))
        assert isinstance(await self._event(), AcceptConnection)

    async def call(self, tags: Sequence[int], *fields: object) -> bytes:
        self._asked += 1
        await self.send(Tag.MESSAGE, (tags[0], self._asked, *fields))
        reply = await self.receive()
        assert msgspec.msgpack.decode(reply)[:2] == [tags[1], self._asked], msgspec.msgpack.decode(reply)
        return reply

    async def send(self, tag: Tag, message: object) -> None:
        await self._stream.send_all(self._socket.send(BytesMessage(bytes([tag]) + encode(message))))

    async def receive(self) -> bytes:
        parts = [await self._event()]
        while not parts[-1].message_finished:
            parts.append(await self._event())
        return b"".join(part.data for part in parts)[1:]

    async def _event(self) -> Any:
        while (event := next(self._socket.events(), None)) is None:
            self._socket.receive_data(await self._stream.receive_some() or None)
        return event
