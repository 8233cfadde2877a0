"""Keep the list of peers up to date: the founders from the genesis, and later members from the chain's state.

A peer's address comes from `p2p.peers`. If it is not listed there, or that address fails, the node dials what its
member has published.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace

import structlog
from msgspec import structs

from p2pledger.chain.address_book import AddressBook, Contact
from p2pledger.chain.epoch_config import EpochConfig
from p2pledger.chain.new_member import certificate_of
from p2pledger.engine.engine import Engine
from p2pledger.execution import keys, validator_set
from p2pledger.execution.addresses import publications
from p2pledger.execution.governance import Periods, lapsed_candidates
from p2pledger.home.address_book import update_address_book
from p2pledger.home.config import Address
from p2pledger.home.home import Home
from p2pledger.network.peers import Peer, PeerLinks, whom_to_dial
from p2pledger.primitives.errors import StoreError
from p2pledger.primitives.ids import Bytes16, NodeId

log = structlog.get_logger()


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


@dataclass(frozen=True, slots=True)
class _Members:
    """What the chain says about whom to link to."""

    validators: frozenset[NodeId]
    """The current and incoming validators' nodes; empty while there are only founders."""
    book: AddressBook
    suspended: frozenset[Bytes16]
    unreached: frozenset[NodeId]
    """The validators in the cached address book whose admission this node has not executed yet."""


@dataclass
class PeerDirectory:
    """Updates the peer links and the home's address book when members or their addresses change."""

    home: Home
    engine: Engine
    links: PeerLinks
    on_change: Callable[[AddressBook, frozenset[Bytes16]], None] = lambda _book, _suspended: None
    """Called with the new address book and the suspended organisations."""
    _members: _Members | None = None
    """What the links were last set up for, or None after a settings change."""
    _height: int | None = None

    def settle(self, home: Home) -> None:
        """Apply the peer addresses in new settings."""
        self.home, self._members, self._height = home, None, None
        self.look()

    def look(self) -> None:
        """Link to the current and incoming validators, and to former members. Call this periodically.

        A former member stays linked, so that it can follow the chain and serve its vault. A node that is not in the
        genesis is dropped once it has been replaced, or if its organisation is suspended and has no validator.
        """
        height = self.engine.executor.last.height
        if height == self._height:
            return
        self._height, members = height, self._read_members()
        if members == self._members:
            return
        self._members, self.home = members, replace(self.home, known=members.book)
        self._save(members.book)
        peers = self._peers(members)
        self.links.set_peers(peers, dialed(self.home, peers))
        self.on_change(members.book, members.suspended)

    def _read_members(self) -> _Members:
        executor = self.engine.executor
        state, last, application = executor.state, executor.last, executor.application
        known = validator_set.passes(state)
        validators = frozenset[NodeId]()
        if known:
            validators = validator_set.speakers(state) - lapsed_candidates(last.height, last.time_ms, state, Periods())
        published = (
            Contact(owner, owner.hex(), one.node, one.height, one.addresses, one.height)
            for owner, one in publications(keys.ADDRESSES, state).items()
        )
        book = self.home.address_book.merged(published).following(self.engine.charters)
        names = {one.organisation: one.name for one in known.values()}
        book = book.merged(
            structs.replace(one, name=name)
            for one in book.contacts
            if (name := application.organisation_name(one.organisation, state) or names.get(one.organisation))
        )
        return _Members(
            validators,
            book,
            frozenset(one.organisation for one in book.contacts if application.is_suspended(one.organisation, state)),
            frozenset(one.node for one in book.contacts if one.certificate and one.as_of > last.height),
        )

    def _save(self, book: AddressBook) -> None:
        try:
            update_address_book(self.home.layout.address_book, self.home.founding, book)
        except StoreError as error:
            log.warning("address_book_not_saved", reason=str(error))

    def _peers(self, members: _Members) -> dict[NodeId, Peer]:
        home, book, known = self.home, members.book, validator_set.passes(self.engine.executor.state)
        active = {one.node for one in book.contacts if one.organisation not in members.suspended}
        later = {node: known[node] for node in sorted((members.validators | active) & known.keys())}
        self.engine.charters.names.update((node, one.name) for node, one in later.items())
        certificates = {node: peer.certificate for node, peer in founding_peers(home).items()}
        certificates |= {node: certificate_of(node, one) for node, one in later.items()}
        certificates |= {one.node: one.certificate for one in book.contacts if one.node in members.unreached}
        addresses = {one.node: Address(at.host, at.port) for one in book.contacts if (at := one.addresses.p2p)}
        listed = home.peers()
        for card in home.founding.genesis.cards:
            current = book.of(card.organisation)
            if current is not None and current.node != card.node and card.node not in members.validators:
                # The member has a new machine: use the member's address for it, unless the new node has its own entry.
                if card.node in listed:
                    listed.setdefault(current.node, listed.pop(card.node))
            elif card.node in addresses and not home.is_founder:
                certificates[card.node] = card.certificate
        fallbacks = {node: at for node, at in addresses.items() if listed.get(node, at) != at}
        addresses |= listed
        return {
            node: Peer(certificate, _pair(addresses, node), _pair(fallbacks, node))
            for node, certificate in certificates.items()
            if node != home.node
        }


def validator_peers(home: Home, charter: EpochConfig) -> frozenset[NodeId]:
    """Return the nodes of the current validators to which this node wants a direct link."""
    founders = {card.node for card in home.founding.genesis.cards}
    wanted = founding_peers(home).keys()
    seated = {seat.node for seat in charter.validators.members} - {home.node}
    return frozenset(node for node in seated if node in wanted or node not in founders)


def _pair(addresses: Mapping[NodeId, Address], node: NodeId) -> tuple[str, int] | None:
    address = addresses.get(node)
    return None if address is None else (address.host, address.port)
