"""Turn a gateway's folder into its setup, by looking up the members and addresses that its settings name."""

from pathlib import Path

from p2pledger.client.validator_addresses import with_published_validators
from p2pledger.gateway.config import load_config
from p2pledger.gateway.folder import GENESIS
from p2pledger.gateway.sources.remote import RemoteGateway
from p2pledger.gateway.wiring import GatewaySetup, RemoteCustodian
from p2pledger.primitives.errors import ConfigError
from p2pledger.primitives.key_values import parse_pairs
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.sdk.connector import Connector, ConnectorSession
from p2pledger.sdk.lookups import all_members, member_of, vault_address


def load_gateway_setup(session: ConnectorSession, folder: Path, overrides: tuple[str, ...] = ()) -> GatewaySetup:
    """Load the gateway's settings from a folder, and resolve the member names and addresses in the settings."""
    config = load_config(folder, parse_pairs(overrides))
    connection = Connector(session, folder / GENESIS, config.ledger.nodes, None, None, cache_folder=folder)
    connection.locator().try_refresh()
    founding, nodes = connection.founding(), connection.nodes()
    if config.ledger.published:
        nodes = with_published_validators(nodes, connection.locator().book, connection.epochs().charters)
    custodian_address, others = vault_address(connection, config.ledger.office), list[RemoteCustodian]()
    card = member_of(connection, custodian_address.node)
    if card is None:
        raise ConfigError(f"ledger.office = {config.ledger.office!r} does not name a member's node")
    further = _further_services(connection, "ledger", custodian_address, config.ledger.offices)
    for name, one in config.vault.custodians.items():
        where = vault_address(connection, one.office)
        neighbour = member_of(connection, where.node)
        if neighbour is None:
            raise ConfigError(f"vault.custodians.{name}.office = {one.office!r} does not name a member's node")
        further |= _further_services(connection, f"vault.custodians.{name}", where, one.offices)
        others.append(RemoteCustodian(name, neighbour.organisation, where, one.people))
    remotes = [
        RemoteGateway(
            name,
            _named(connection, f"houses.{name}.member", one.member),
            one.base.rstrip("/"),
            one.people,
            one.member,
            one.merge,
            one.identifiers,
        )
        for name, one in config.houses.items()
    ]
    guests = () if config.overlay is None else config.overlay.welcome
    welcome = frozenset(_named(connection, "overlay.welcome", name) for name in guests)
    named = {one.organisation: config.vault.custodians[one.name].stand_in for one in others}
    named[card.organisation] = config.vault.stand_in
    replicas = {whose: vault_address(connection, text) for whose, text in named.items() if text}
    return GatewaySetup(
        folder,
        config,
        founding,
        card,
        nodes,
        custodian_address,
        others,
        remotes,
        welcome,
        failover_replicas=replicas,
        further_services=further,
    )


def _further_services(
    connection: Connector, section: str, first: VaultAddress, texts: tuple[str, ...]
) -> dict[VaultAddress, list[VaultAddress]]:
    """Parse the setting `offices` of a section. Raise ConfigError if it names another member's service."""
    others = [vault_address(connection, text) for text in texts]
    if any(one.node != first.node for one in others):
        raise ConfigError(f"{section}.offices must name the same member as {section}.office")
    return {first: others} if others else {}


def _named(connection: Connector, setting: str, name: str) -> bytes:
    """Return the id of the member that a setting names. Raise ConfigError, or Unreachable if no node answers."""
    known = {one.name: one.organisation for one in connection.founding().genesis.cards}
    if name not in known:
        known |= {one.name: one.organisation for one in all_members(connection)}
    if name not in known:
        raise ConfigError(f"{setting} = {name!r} does not name a member")
    return known[name]
