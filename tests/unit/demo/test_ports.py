"""A reserved port is not handed out twice, and its server can still listen on it."""

import socket

from p2pledger.demo.gateway import free_port
from p2pledger.demo.ports import reserve


async def test_a_reserved_port_is_kept_for_its_server():
    port = await free_port()
    assert not reserve(port)
    with socket.create_server(("127.0.0.1", port)), socket.create_connection(("127.0.0.1", port)):
        assert not reserve(port)
