"""Whose nodes this one talks to: the founders', and of those who came later as the chain knows them (F-70)."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from p2pledger.chain.epoch_config import Charter
from p2pledger.chain.new_member import certificate_of
from p2pledger.engine.engine import Engine
from p2pledger.execution import validator_set
from p2pledger.execution.governance import candidates_in_vain
from p2pledger.network.peers import Peer, PeerLinks, whom_to_dial
from p2pledger.node.config import Address
from p2pledger.node.home.home import Home
from p2pledger.primitives.ids import NodeId
from p2pledger.rules import two


def founding_peers(home: Home) -> dict[NodeId, Peer]:
    """The founders to which this node wants links: all, unless its settings name some."""
    addresses = home.peers()
    return {
        card.node: Peer(card.certificate, _pair(addresses, card.node))
        for card in home.founding.genesis.cards
        if card.node != home.node and (not addresses or card.node in addresses)
    }


def dialed(home: Home, peers: Mapping[NodeId, Peer]) -> dict[NodeId, tuple[str, int]] | None:
    """Whoever has moved, or came later, is not found by others: it calls everybody itself. None: as usual."""
    is_found = home.is_founder and not home.config.p2p.advertise
    return None if is_found else whom_to_dial(home.node, peers, is_reachable=False)


@dataclass
class Roster:
    """Looks now and then whether the chain has let somebody in, or somebody's seat has ended."""

    home: Home
    engine: Engine
    links: PeerLinks
    _speaking: frozenset[NodeId] | None = field(default_factory=frozenset)
    """Who spoke for a seat at the last look; nobody while all members are founders. None: the settings have changed."""

    def settle(self, home: Home) -> None:
        """Look for the others where new settings have them."""
        self.home, self._speaking = home, None
        self.look()

    def look(self) -> None:
        """Who speaks for a seat, or will, gets a link; who came later and speaks for none loses it."""
        state, last = self.engine.executor.state, self.engine.executor.last
        known = validator_set.passes(state)
        speaking = frozenset[NodeId]()
        if known:
            speaking = validator_set.speakers(state) - candidates_in_vain(last.height, last.time_ms, state, two.PERIODS)
        if speaking == self._speaking:
            return
        self._speaking = speaking
        addresses, peers = self.home.peers(), founding_peers(self.home)
        later = {node: known[node] for node in sorted(speaking & known.keys())}
        at_home = {one.organisation: node for node, one in later.items()}
        for card in self.home.founding.genesis.cards:
            if card.node in addresses and card.node not in speaking and card.organisation in at_home:
                # Its machine was replaced: the address of this member is the new one's, unless that has its own.
                addresses.setdefault(at_home[card.organisation], addresses[card.node])
                peers[card.node] = Peer(card.certificate)
        for node, one in later.items():
            if node != self.home.node:
                peers[node] = Peer(certificate_of(node, one), _pair(addresses, node))
        self.engine.charters.names.update((node, one.name) for node, one in later.items())
        self.links.set_peers(peers, dialed(self.home, peers))


def seated_peers(home: Home, charter: Charter) -> frozenset[NodeId]:
    """The nodes of all who vote now and to which this one wants links."""
    founders = {card.node for card in home.founding.genesis.cards}
    wanted = founding_peers(home).keys()
    seated = {seat.node for seat in charter.validators.members} - {home.node}
    return frozenset(node for node in seated if node in wanted or node not in founders)


def _pair(addresses: Mapping[NodeId, Address], node: NodeId) -> tuple[str, int] | None:
    address = addresses.get(node)
    return None if address is None else (address.host, address.port)
