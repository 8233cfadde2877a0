"""The relay delivers bytes when the network model says so."""

import os
import socket

import pytest
import trio
from trio.testing import MockClock, memory_stream_pair

from bench.procfs import owns_connection
from bench.relay import Relay
from bench.running_relay import full_mesh
from p2pledger.sim.wan import Wan


def test_each_direction_has_its_own_delay_and_bandwidth():
    """10,000 bytes take 80 ms at 1 Mbit/s."""

    async def transfer_s(sender, receiver):
        began = trio.current_time()
        await sender.send_all(b"x" * 10_000)
        assert await receiver.receive_some() == b"x" * 10_000
        return trio.current_time() - began

    async def main():
        relay = Relay(Wan(rtt_ms=((0, 40), (100, 0)), bandwidth_mbit=1), seed=1)
        (dialler, near), (far, listener) = memory_stream_pair(), memory_stream_pair()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(relay.join, near, far, 0, 1)
            assert await transfer_s(dialler, listener) == pytest.approx(0.1)
            assert await transfer_s(listener, dialler) == pytest.approx(0.13)
            await dialler.send_all(b"last words")
            await dialler.aclose()
        assert await listener.receive_some() == b"last words"

    trio.run(main, clock=MockClock(autojump_threshold=0))


def test_a_full_mesh_has_a_route_in_each_direction():
    routes = full_mesh([10, 11, 12])
    assert len(routes) == 6
    assert {(route.target, route.target_port) for route in routes if route.source == 1} == {(0, 10), (2, 12)}


def test_the_process_behind_a_connection_is_found():
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
        ports = client.getsockname()[1], server.getsockname()[1]
        assert owns_connection(os.getpid(), *ports)
        assert not owns_connection(os.getppid(), *ports)
