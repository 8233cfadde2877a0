"""A port for clients over lines of any speed, in simulated time: a slow line is served, a dripping client is not."""

from collections.abc import Awaitable, Callable
from random import Random

import pytest
import trio

from p2pledger.health.wire import api
from p2pledger.health.wire.api import ConsentsReply, GetConsents, Reply, Request
from p2pledger.network.clients import ClientServer, ClientSettings, Session
from p2pledger.network.connection import authenticated
from p2pledger.network.frame import encode_frame
from p2pledger.primitives.codec import encode
from p2pledger.sim.whole import determinism
from p2pledger.sim.whole.memory_network import MemoryNetwork, MemoryTransport
from tests.support.ledger.network_stage import CHAIN, Member, member
from tests.unit.network.test_clients import ALICE

NODE: Member = member("node")
REPLY_BYTES = 4 * 1024 * 1024
SETTINGS = ClientSettings(in_flight_max=1, unread_max=0, unread_s=60.0, silence_s=60.0, line_bytes_per_s=32 * 1024)
ASKED = encode_frame(encode(GetConsents(1, bytes(16))))


async def large(session: Session, request: Request) -> Reply:
    return ConsentsReply(request.id, (bytes(REPLY_BYTES),))


def with_client(story: Callable[[ClientServer, trio.abc.Stream], Awaitable[None]]) -> None:
    """Run a story about one session, in simulated time."""

    async def main() -> None:
        network = MemoryNetwork(Random(1), lambda *frame: None)
        transport = MemoryTransport(network, "node", NODE.node)
        server = ClientServer(
            NODE.key,
            NODE.certificate,
            CHAIN,
            large,
            lambda _: "patient",
            settings=SETTINGS,
            transport=transport,
            dialect=api.NODE,
        )
        async with trio.open_nursery() as nursery:
            nursery.start_soon(network.deliver)
            await nursery.start(server.serve, "node", 1)
            own = MemoryTransport(network, "client")
            async with authenticated("node", "node", 1, NODE.node, ALICE, CHAIN, own) as (stream, _, _):
                await story(server, stream)
            nursery.cancel_scope.cancel()

    determinism.run(1, main)


@pytest.mark.parametrize(("bytes_per_s", "is_served"), [(48 * 1024, True), (8 * 1024, False)])
def test_a_reply_is_taken_at_the_speed_of_a_line(bytes_per_s: int, is_served: bool) -> None:
    """Far longer than `unread_s`, if need be; but taking a little now and then does not keep a reply in memory."""

    async def story(server: ClientServer, stream: trio.abc.Stream) -> None:
        await stream.send_all(ASKED)
        began, taken = trio.current_time(), 0
        while taken < REPLY_BYTES and server.sessions:
            taken += len(await stream.receive_some(bytes_per_s))
            await trio.sleep(1)
        assert trio.current_time() - began > SETTINGS.unread_s
        assert (taken >= REPLY_BYTES, server.counters.slow_readers) == (is_served, 0 if is_served else 1)

    with_client(story)


@pytest.mark.parametrize(("bytes_per_s", "is_heard"), [(48 * 1024, True), (1, False)])
def test_a_request_is_heard_at_the_speed_of_a_line(bytes_per_s: int, is_heard: bool) -> None:
    """Whoever sends a byte now and then holds no seat."""

    async def story(server: ClientServer, stream: trio.abc.Stream) -> None:
        for start in range(0, len(ASKED) * 10, bytes_per_s):
            await stream.send_all((ASKED * 10)[start : start + bytes_per_s])
            await trio.sleep(4)
            if not server.sessions:
                break
        assert (server.counters.requests > 0, server.counters.silent) == (is_heard, 0 if is_heard else 1)

    with_client(story)
