"""The network addresses that an organisation publishes on the chain.

An address is structured data rather than text: a packed IP address or the labels of a DNS name, and a port. It only
says where to connect. Nodes and vaults are still authenticated by key, so a wrong address can make a member unreachable
but cannot let anybody impersonate it.
"""

import re
from ipaddress import ip_address
from typing import Annotated

from msgspec import Meta
from msgspec.structs import astuple

from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import InvalidInput

_NAME_CHARS_MAX = 253
"""The longest DNS name (RFC 1035)."""
_LABEL = re.compile(rb"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")
_HOST_AND_PORT = re.compile(r"(?:\[([0-9A-Fa-f:.]{2,45})\]|([A-Za-z0-9.-]{1,254})):([0-9]{1,5})")
_IPV6_LOOPBACK = bytes(15) + b"\x01"


class Endpoint(Record, frozen=True):
    """A host and a port. The host is either an IP address or a DNS name."""

    ip: Annotated[bytes, Meta(max_length=16)]
    """An IPv4 or IPv6 address in 4 or 16 bytes, or empty if the host has a name."""
    labels: Annotated[tuple[Annotated[bytes, Meta(max_length=63)], ...], Meta(max_length=127)]
    """The labels of a DNS name, in lower-case letters, digits and hyphens."""
    port: Annotated[int, Meta(ge=1, le=65_535)]

    @staticmethod
    def parse(text: str) -> "Endpoint":
        """Parse `host:port` or `[IPv6]:port`. Raises InvalidInput."""
        match = _HOST_AND_PORT.fullmatch(text)
        if match is None or not 0 < int(match[3]) <= 65_535:
            raise InvalidInput(
                f"{text[:300]!r} is not HOST:PORT with a port from 1 to 65535 (write IPv6 as [2001:db8::7]:7421)"
            )
        host, port = match[1] or match[2], int(match[3])
        try:
            endpoint = Endpoint(ip_address(host).packed, (), port)
        except ValueError:
            endpoint = Endpoint(b"", tuple(host.lower().removesuffix(".").encode().split(b".")), port)
        if not endpoint.is_valid:
            raise InvalidInput(
                f"{host!r} cannot be published: give a DNS name, or an IP address that is not a wildcard, link-local "
                "or multicast address"
            )
        return endpoint

    @property
    def is_valid(self) -> bool:
        """Whether the host is a well-formed DNS name or a unicast address that is not link-local.

        A contract uses this, so it must not depend on `ipaddress`, whose classifications change between releases.
        """
        if self.ip:
            return not self.labels and _is_unicast(self.ip)
        return (
            0 < len(b".".join(self.labels)) <= _NAME_CHARS_MAX
            and all(_LABEL.fullmatch(label) for label in self.labels)
            and self.labels[-1][:1].isalpha()  # Resolvers read names such as 0x7f.1 as IP addresses.
        )

    @property
    def is_loopback(self) -> bool:
        """Whether the address means the caller's own machine."""
        is_ipv4_loopback = len(self.ip) == 4 and self.ip[0] == 127
        return is_ipv4_loopback or self.ip == _IPV6_LOOPBACK or self.labels[-1:] == (b"localhost",)

    @property
    def host(self) -> str:
        """The host of a valid endpoint, as a resolver expects it."""
        return str(ip_address(self.ip)) if self.ip else b".".join(self.labels).decode()

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if len(self.ip) == 16 else f"{self.host}:{self.port}"


def _is_unicast(ip: bytes) -> bool:
    if len(ip) == 4:
        return 0 < ip[0] < 224 and ip[:2] != b"\xa9\xfe"
    # 0000::/8 includes the IPv4-mapped addresses. Link-local and multicast addresses begin with fe or ff.
    return len(ip) == 16 and (ip == _IPV6_LOOPBACK or 0 < ip[0] < 0xFE)


class Addresses(Record, frozen=True):
    """Where others reach an organisation's services. None means that a service has no published address."""

    p2p: Endpoint | None = None
    """The node's port for other members' nodes."""
    client: Endpoint | None = None
    """The node's port for clients."""
    observers: Endpoint | None = None
    """The node's port for observers."""
    vault: Endpoint | None = None
    gateway: Endpoint | None = None

    @property
    def is_valid(self) -> bool:
        """Whether every address is valid."""
        return all(endpoint is None or endpoint.is_valid for endpoint in astuple(self))
