"""Where real connections come from: names with several addresses, and names that are none."""

import errno
import socket
from typing import Any

import pytest
import trio

from p2pledger.network import tls
from p2pledger.network.transport import TLS_OVER_TCP
from p2pledger.primitives.errors import ConfigError
from tests.support.ledger.network_stage import HOST, member

ABSENT = "192.0.2.1"
"""For documentation: no machine has it."""
SECOND = "127.0.0.2"


class Names(trio.abc.HostnameResolver):
    """Knows where a few names are."""

    def __init__(self, **names: list[str]) -> None:
        self.names = names

    async def getaddrinfo(self, host: Any, port: Any, family: int = 0, type: int = 0, proto: int = 0, flags: int = 0):  # type: ignore[no-untyped-def]
        name = host.decode() if isinstance(host, bytes) else host
        if name not in self.names:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (address, int(port or 0))) for address in self.names[name]]

    async def getnameinfo(self, sockaddr: Any, flags: int) -> tuple[str, str]:
        raise NotImplementedError


async def test_an_address_that_this_machine_lacks_is_left_out() -> None:
    """Like ::1 for localhost where IPv6 is off; the others are listened at, with one port."""
    trio.socket.set_custom_hostname_resolver(Names(here=[ABSENT, HOST, SECOND], nowhere=[ABSENT]))
    listening = await TLS_OVER_TCP.listen("here", 0)
    bound = [listener.socket.getsockname() for listener in listening.listeners]  # type: ignore[attr-defined]
    assert bound == [(HOST, listening.port), (SECOND, listening.port)]
    for listener in listening.listeners:
        await listener.aclose()
    with pytest.raises(OSError, match=ABSENT) as refused:
        await TLS_OVER_TCP.listen("nowhere", 0)
    assert refused.value.errno == errno.EADDRNOTAVAIL


async def test_an_address_that_is_taken_is_named_and_none_is_kept() -> None:
    """Half of the clients would reach whoever has it."""
    trio.socket.set_custom_hostname_resolver(Names(here=[HOST, SECOND]))
    [taken] = await trio.open_tcp_listeners(0, host=SECOND)
    port = taken.socket.getsockname()[1]
    with pytest.raises(OSError, match=f"{SECOND}: .*in use"):
        await TLS_OVER_TCP.listen("here", port)
    [free] = await trio.open_tcp_listeners(port, host=HOST)
    await free.aclose()
    await taken.aclose()


async def test_a_name_that_cannot_be_one_is_an_ordinary_failure() -> None:
    """Whoever dials goes on with others."""
    for host in ("node1..example", "a" * 64):
        with pytest.raises(OSError, match="is not a valid host name"):
            await TLS_OVER_TCP.connect(host, 7420)
        with pytest.raises(OSError, match="is not a valid host name"):
            await TLS_OVER_TCP.listen(host, 7420)


def test_a_key_is_handed_over_without_dev_fd(monkeypatch: pytest.MonkeyPatch) -> None:
    """A chroot may lack it; where there is no other way, the error says what to mount."""
    one = member("one")
    monkeypatch.setattr(tls, "_OPEN_FILES", ("/nowhere/fd", "/proc/self/fd"))
    assert tls.client_port_context(one.key, one.certificate)
    monkeypatch.setattr(tls, "_OPEN_FILES", ("/nowhere/fd",))
    with pytest.raises(ConfigError, match="mount /proc"):
        tls.client_port_context(one.key, one.certificate)
