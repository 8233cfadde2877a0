"""Learn the other validators' client addresses over the peer links, and pass them on to clients.

This is how readers find a new validator that has not published an address, which nobody can before protocol version 3.
The addresses need no proof, because a client checks the node key at whichever address it dials.
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field

import trio

from p2pledger.chain.addresses import Endpoint
from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.engine.messages import ADDRESS_WANTED, ClientAddress, HeaderRequest
from p2pledger.home.config import Address, Config
from p2pledger.network.peers import PeerLinks
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Height, NodeId

ASK_EVERY_S = 2.0
_QUESTION = encode(HeaderRequest(Height(2**63 - 1), ADDRESS_WANTED))


@dataclass
class ClientAddresses:
    """The client addresses that this node's peers have announced."""

    links: PeerLinks
    charters: EpochConfigs
    own: Callable[[], ClientAddress | None]
    _heard: dict[NodeId, ClientAddress] = field(default_factory=dict)

    async def run(self) -> None:
        """Keep asking the peers, until cancelled. Nodes of release 0.2.0 ignore the question."""
        while True:
            self.links.send_many(sorted(self.links.up()), _QUESTION)
            await trio.sleep(ASK_EVERY_S)

    def take(self, node: NodeId, message: HeaderRequest | ClientAddress) -> None:
        """Answer a peer's question, or note its answer."""
        if isinstance(message, ClientAddress):
            if node in self.links.hosts:
                self._heard[node] = message
        elif (own := self.own()) is not None:
            self.links.send(node, encode(own))

    def known(self) -> tuple[tuple[NodeId, Endpoint], ...]:
        """Return the usable addresses of the current validators."""
        seated = (seat.node for seat in self.charters.newest.validators.members if seat.node in self._heard)
        found = ((node, reachable_at(self._heard[node], self.links.hosts[node])) for node in seated)
        return tuple((node, endpoint) for node, endpoint in found if endpoint is not None)


def own_address(config: Config, bound_port: int | None) -> ClientAddress | None:
    """Return what a node announces, or None while its client port is not open."""
    if not bound_port:
        return None
    host, port = (
        Address.parse(config.client.advertise) if config.client.advertise else (config.client_listen.host, bound_port)
    )
    return ClientAddress("" if host in ("0.0.0.0", "::") else host[:253], port)  # noqa: S104


def reachable_at(announced: ClientAddress, link_host: str) -> Endpoint | None:
    """Return a peer's address, or None if it is invalid, or is the loopback address of another machine."""
    with suppress(InvalidInput):
        found = Endpoint.parse(str(Address(announced.host or link_host, announced.port)))
        if not found.is_loopback or Address(link_host, 0).is_loopback:
            return found
    return None
