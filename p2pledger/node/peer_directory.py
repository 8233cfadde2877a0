"""Keep the list of peers up to date: the founders from the genesis, and later members from the chain's state."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from p2pledger.chain.epoch_config import EpochConfig
from p2pledger.chain.new_member import certificate_of
from p2pledger.engine.engine import Engine
from p2pledger.execution import validator_set
from p2pledger.execution.governance import Periods, lapsed_candidates
from p2pledger.network.peers import Peer, PeerLinks, whom_to_dial
from p2pledger.node.config import Address
from p2pledger.node.home.home import Home
from p2pledger.primitives.ids import NodeId


def founding_peers(home: Home) -> dict[NodeId, Peer]:
    """Return the founders to link to: all of them, unless `p2p.peers` names some."""
    addresses = home.peers()
    return {
        card.node: Peer(card.certificate, _pair(addresses, card.node))
        for card in home.founding.genesis.cards
        if card.node != home.node and (not addresses or card.node in addresses)
    }


def dialed(home: Home, peers: Mapping[NodeId, Peer]) -> dict[NodeId, tuple[str, int]] | None:
    """Return the peers that this node must dial, or None if the default rule decides which end of a link dials.

    A node that has moved or joined after the genesis dials every peer, because the peers may not know its address.
    """
    is_found = home.is_founder and not home.config.p2p.advertise
    return None if is_found else whom_to_dial(home.node, peers, is_reachable=False)


@dataclass
class PeerDirectory:
    """Updates the peer links when the chain admits a member or a validator leaves the set."""

    home: Home
    engine: Engine
    links: PeerLinks
    _validator_nodes: frozenset[NodeId] | None = field(default_factory=frozenset)
    """The validators' nodes at the last check; empty while there are only founders, None after a settings change."""

    def settle(self, home: Home) -> None:
        """Apply the peer addresses in new settings."""
        self.home, self._validator_nodes = home, None
        self.look()

    def look(self) -> None:
        """Link to every current or incoming validator. Call this periodically.

        A member that joined after the genesis is dropped once it is neither a current nor an incoming validator.
        """
        state, last = self.engine.executor.state, self.engine.executor.last
        known = validator_set.passes(state)
        validator_nodes = frozenset[NodeId]()
        if known:
            validator_nodes = validator_set.speakers(state) - lapsed_candidates(
                last.height, last.time_ms, state, Periods()
            )
        if validator_nodes == self._validator_nodes:
            return
        self._validator_nodes = validator_nodes
        addresses, peers = self.home.peers(), founding_peers(self.home)
        later = {node: known[node] for node in sorted(validator_nodes & known.keys())}
        at_home = {one.organisation: node for node, one in later.items()}
        for card in self.home.founding.genesis.cards:
            if card.node in addresses and card.node not in validator_nodes and card.organisation in at_home:
                # The member has a new machine: use the member's address for it, unless the new node has its own entry.
                addresses.setdefault(at_home[card.organisation], addresses[card.node])
                peers[card.node] = Peer(card.certificate)
        for node, one in later.items():
            if node != self.home.node:
                peers[node] = Peer(certificate_of(node, one), _pair(addresses, node))
        self.engine.charters.names.update((node, one.name) for node, one in later.items())
        self.links.set_peers(peers, dialed(self.home, peers))


def validator_peers(home: Home, charter: EpochConfig) -> frozenset[NodeId]:
    """Return the nodes of the current validators to which this node wants a direct link."""
    founders = {card.node for card in home.founding.genesis.cards}
    wanted = founding_peers(home).keys()
    seated = {seat.node for seat in charter.validators.members} - {home.node}
    return frozenset(node for node in seated if node in wanted or node not in founders)


def _pair(addresses: Mapping[NodeId, Address], node: NodeId) -> tuple[str, int] | None:
    address = addresses.get(node)
    return None if address is None else (address.host, address.port)
