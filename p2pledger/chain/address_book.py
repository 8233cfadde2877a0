"""The address book: each organisation's name, the key of its node, and the addresses that it has published.

This is the one place that decides which node key belongs to an organisation. It is the key in the organisation's most
recent validator seat or publication, so an organisation keeps its node, and its vault keeps its identity, when it stops
being a validator. Every fact carries its height, so that books from different sources and times can be merged.
"""

from collections.abc import Iterable

from p2pledger.chain.addresses import Addresses
from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.chain.member_names import member_named
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import Bytes16, Height, NodeId


class Contact(Record, frozen=True):
    """How to reach one organisation."""

    organisation: Bytes16
    name: str
    """The public name, or the id in hexadecimal while the name is not known."""
    node: NodeId
    """The key with which the organisation's node and vault service authenticate."""
    as_of: Height
    """The height at which `node` was last confirmed."""
    addresses: Addresses = Addresses()
    published: Height = Height(0)
    """The height at which `addresses` were published, or 0 if they never were."""
    certificate: bytes = b""
    """The node's TLS certificate, which a new node needs for its first links. Empty if it has not been fetched."""

    def merged(self, other: "Contact") -> "Contact":
        """Combine two entries for one organisation, keeping the newer node key and the newer addresses."""
        keyed = max(self, other, key=lambda one: one.as_of)
        placed = max(self, other, key=lambda one: one.published)
        name = other.name if self.name == self.organisation.hex() else self.name
        certificate = max(one.certificate for one in (self, other) if one.node == keyed.node)
        return Contact(
            self.organisation, name, keyed.node, keyed.as_of, placed.addresses, placed.published, certificate
        )


class AddressBook(Record, frozen=True):
    """The organisations that have a node, sorted by id."""

    contacts: tuple[Contact, ...] = ()

    @staticmethod
    def of_founders(founding: VerifiedGenesis) -> "AddressBook":
        """Return what the genesis alone says."""
        first = Height(founding.header.height + 1)
        cards = founding.genesis.cards
        return AddressBook().merged(Contact(card.organisation, card.name, card.node, first) for card in cards)

    def merged(self, contacts: Iterable[Contact]) -> "AddressBook":
        """Return this book with whatever is new in `contacts`."""
        found = {one.organisation: one for one in self.contacts}
        for one in contacts:
            found[one.organisation] = found.get(one.organisation, one).merged(one)
        return AddressBook(tuple(found[organisation] for organisation in sorted(found)))

    def following(self, charters: EpochConfigs) -> "AddressBook":
        """Return this book with the node keys of every known epoch's validators.

        Of an organisation's several validators, the one that is already in the book stays.
        """
        listed, last = {one.node for one in self.contacts}, dict[Bytes16, Contact]()
        for charter in reversed(charters.known):
            first = Height(charter.boundary.height + 1)
            seats = [seat for seat in charter.validators.members if seat.organisation not in last]
            for seat in sorted(seats, key=lambda seat: seat.node in listed):
                last[seat.organisation] = Contact(seat.organisation, seat.organisation.hex(), seat.node, first)
        return self.merged(last.values())

    def of(self, organisation: bytes) -> Contact | None:
        """Return an organisation's entry, or None if no node of it is known."""
        return next((one for one in self.contacts if one.organisation == organisation), None)

    def named(self, text: str) -> Contact:
        """Find an entry by name or organisation id. Raises InvalidInput, listing the names, if there is none."""
        return member_named(self.contacts, text)

    def owners(self, charters: EpochConfigs) -> dict[NodeId, Bytes16]:
        """Return the organisations by the node keys that currently act for them. Replaced keys are left out."""
        seats = charters.newest.validators.members
        return {one.node: one.organisation for one in self.contacts} | {seat.node: seat.organisation for seat in seats}
