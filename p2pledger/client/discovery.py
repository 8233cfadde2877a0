"""Learn a chain's members, their node keys and their addresses from the genesis and one address.

The node at that address need not be trusted, or even known: epoch changes, names and addresses all come with proofs
that lead back to the genesis. A dishonest node can only withhold what is new.
"""

from collections.abc import Sequence
from contextlib import suppress

import trio
from msgspec.structs import replace

from p2pledger.chain.address_book import AddressBook, Contact
from p2pledger.chain.new_member import NodeCredentials, certificate_of
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.organisations import later_members
from p2pledger.execution import keys
from p2pledger.execution.addresses import AddressesPublish, decode_publication
from p2pledger.network.connection import CONNECT_S_MAX, STREAM_ENDS
from p2pledger.network.pending_connections import MeteredStream
from p2pledger.network.transport import TLS_OVER_TCP, Transport
from p2pledger.primitives.codec import decode
from p2pledger.primitives.errors import InvalidInput, PeerFault, Rejected
from p2pledger.primitives.ids import NodeId
from p2pledger.primitives.limits import STATE_VALUE_BYTES_MAX

_STRAGGLERS_S = 1.0
"""How much longer to wait for the other addresses once one has answered."""


async def presented_keys(
    addresses: Sequence[tuple[str, int]], transport: Transport = TLS_OVER_TCP
) -> dict[tuple[str, int], NodeId]:
    """Return the key that the server at each address proves in a TLS handshake. Silent addresses are left out."""
    found: dict[tuple[str, int], NodeId] = {}

    async def ask(address: tuple[str, int]) -> None:
        with suppress(*STREAM_ENDS, InvalidInput):
            secured = transport.to_client_port(MeteredStream(await transport.connect(*address)), NodeId(bytes(32)))
            try:
                await secured.handshake()
            except PeerFault as other:  # Nobody has the key that we expected, and the error names the proven one.
                found[address] = NodeId(other.peer)
                waiting.deadline = min(waiting.deadline, trio.current_time() + _STRAGGLERS_S)
            finally:
                await trio.aclose_forcefully(secured.stream)

    with trio.move_on_after(CONNECT_S_MAX) as waiting:
        async with trio.open_nursery() as nursery:
            for address in addresses:
                nursery.start_soon(ask, address)
    return found


async def fetch_address_book(ledger: LedgerClient) -> AddressBook:
    """Fetch the address book, as proven at the last checkpoint. Anybody may ask.

    Raises the errors of `LedgerClient.state`, or Forked.
    """
    await ledger.update_epochs()
    names = {card.organisation: card.name for card in ledger.founding.genesis.cards}
    names |= {one.organisation: one.name for one in await later_members(ledger)}
    published: list[Contact] = []
    for organisation, name in names.items() if ledger.epochs.can(AddressesPublish) else ():
        one = decode_publication((await ledger.state(keys.addresses(organisation)))[1])
        if one is not None:
            published.append(Contact(organisation, name, one.node, one.height, one.addresses, one.height))
    book = AddressBook.of_founders(ledger.founding).merged(published).following(ledger.epochs.charters)
    return book.merged(replace(one, name=names.get(one.organisation, one.name)) for one in book.contacts)


async def with_certificates(ledger: LedgerClient, book: AddressBook) -> AddressBook:
    """Add the TLS certificates of the current validators that are not in the genesis. Raises like `ledger.state`."""
    later = {seat.node for seat in ledger.epochs.charters.newest.validators.members} - ledger.founding.names.keys()
    found: list[Contact] = []
    for one in book.contacts:
        if one.node in later:
            with suppress(Rejected):  # Nodes of release 0.2.0 show certificates only to members.
                if (data := (await ledger.state(keys.node_pass(one.node)))[1]) is not None:
                    credentials = decode(NodeCredentials, data, STATE_VALUE_BYTES_MAX)
                    found.append(replace(one, certificate=certificate_of(one.node, credentials)))
    return book.merged(found)
