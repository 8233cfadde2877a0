"""Look up members, their keys and their services' addresses, in the genesis or else on the chain."""

import secrets
from collections.abc import Sequence

from p2pledger.chain.genesis import Card
from p2pledger.chain.member_names import NamedMember
from p2pledger.client.fresh import fresh_state
from p2pledger.client.ledger import LedgerClient
from p2pledger.client.organisations import KeyedMember, later_members
from p2pledger.health import state_keys
from p2pledger.health.identity.directory import Organisation
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import InvalidInput, Unavailable
from p2pledger.primitives.ids import AccountKey, NodeId
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.sdk.connector import Connector
from p2pledger.wallet.keyring import PersonKeys


def vault_address(connection: Connector, text: str) -> VaultAddress:
    """Resolve a vault service's HOST:PORT=NODE, or the name of a member that has published its vault's address."""
    locator = connection.locator()
    node = locator.vault(text)
    names = connection.epochs().names | {one.node: one.name for one in locator.book.contacts}
    return VaultAddress(names.get(node.key, f"node {node.key[:4].hex()}"), node.host, node.port, node.key)


def member_urls(connection: Connector, option: str, texts: Sequence[str]) -> dict[bytes, str]:
    """Parse the NAME=URL values of an option into URLs by organisation."""
    found = {}
    for text in texts:
        name, _, address = text.rpartition("=")
        if not name:
            raise InvalidInput(f"{option} {text[:100]!r} does not have the form NAME=URL")
        found[connection.organisation_id(name)] = address
    return found


def all_members(connection: Connector) -> list[KeyedMember]:
    """Return all members, asking the nodes for those that joined after the genesis. May raise Unreachable."""

    async def ask(ledger: LedgerClient) -> list[KeyedMember]:
        await ledger.update_epochs()
        return [*connection.founding().genesis.cards, *await later_members(ledger)]

    return connection.ask(SigningKey(secrets.token_bytes(32)), ask)


def member_of(connection: Connector, node: NodeId) -> KeyedMember | None:
    """Return the member that runs a node, or None. Ask the nodes if it is not a founder; this may raise Unreachable."""
    locator, charters = connection.locator(), connection.epochs().charters

    def owner() -> bytes | None:
        return ({seat.node: seat.organisation for seat in charters.seats} | locator.book.owners(charters)).get(node)

    if owner() is None:
        locator.refresh()
    organisation = owner()
    founder = next((card for card in charters.founding.genesis.cards if card.organisation == organisation), None)
    if founder is not None or organisation is None:
        return founder
    return next((one for one in all_members(connection) if one.organisation == organisation), None)


def box_of(connection: Connector, asking: PersonKeys, custodian: bytes) -> bytes:
    """Return a custodian's encryption key: from its member card in the genesis, or from the chain if it
    joined later.
    """
    for card in connection.founding().genesis.cards:
        if card.organisation == custodian:
            return card.box

    async def work(ledger: LedgerClient) -> bytes:
        _, data = await fresh_state(ledger, state_keys.organisation(custodian))
        if data is None:
            raise Unavailable(f"organisation {custodian.hex()} is not in a checkpoint yet. Try again soon")
        return decode(Organisation, data, limits.STATE_VALUE_BYTES_MAX).box

    return connection.ask(asking.signing, work)


async def account_of(ledger: LedgerClient, member: NamedMember) -> AccountKey:
    """Return a member's current account key. Raise Stale."""
    _, data = await fresh_state(ledger, state_keys.organisation(member.organisation))
    if data is not None:
        return decode(Organisation, data, limits.STATE_VALUE_BYTES_MAX).account
    if isinstance(member, Card):
        return member.account
    raise Unavailable(f"no checkpoint proves the account of {member.name!r} yet: try again soon")
