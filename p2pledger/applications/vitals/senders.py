"""Decide who may connect to the port for monitors, and leave a note for `doctor` if anybody may."""

from dataclasses import dataclass
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network
from pathlib import Path

from p2pledger.home.config import Address
from p2pledger.home.files import put_private
from p2pledger.home.layout import OPEN_PORT
from p2pledger.primitives.errors import InvalidInput


@dataclass(frozen=True, slots=True)
class AllowedSenders:
    """The networks from which monitors connect. Without any, everybody may."""

    networks: tuple[IPv4Network | IPv6Network, ...] = ()

    @staticmethod
    def parse(text: str) -> "AllowedSenders":
        """Parse addresses and networks that are separated by commas. Raises InvalidInput."""
        try:
            return AllowedSenders(tuple(ip_network(one.strip()) for one in text.split(",")))
        except ValueError as error:
            raise InvalidInput(f"--senders: {error}; list IP addresses or networks, separated by commas") from error

    def admit(self, host: str) -> bool:
        """Return whether a monitor may connect from this IP address, which is empty if it is unknown."""
        return not self.networks or any(host and ip_address(host) in one for one in self.networks)

    def note_port(self, listen: Address, folder: Path) -> bool:
        """Write or delete the file `OPEN_PORT`, and return whether the port is open to anybody."""
        if listen.is_loopback or (self.networks and all(one.prefixlen for one in self.networks)):
            (folder / OPEN_PORT).unlink(missing_ok=True)
            return False
        put_private(folder / OPEN_PORT, b"")
        return True
