"""`p2pledger member publish` and `member addresses`: the members' network addresses on the chain."""

from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import Connection, with_connection
from p2pledger.cli.common.output import say
from p2pledger.primitives.errors import Code, InvalidInput, Refused

if TYPE_CHECKING:
    from p2pledger.chain.addresses import Addresses
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.node.home.home import Home

_SERVICES = ("p2p", "client", "observers", "vault", "gateway")


@click.command("publish")
@click.option("--host", help="This machine's DNS name or IP address. The ports come from the home's settings.")
@click.option("--p2p", metavar="HOST:PORT", help="Where other members' nodes reach the node.")
@click.option("--client", metavar="HOST:PORT", help="Where clients reach the node.")
@click.option("--observers", metavar="HOST:PORT", help="Where observers reach the node.")
@click.option("--vault", metavar="HOST:PORT", help="Where readers reach the vault service.")
@click.option("--gateway", metavar="HOST:PORT", help="Where FHIR clients reach the gateway.")
@click.option("--withdraw", is_flag=True, help="Withdraw all published addresses.")
@with_connection
def publish(connection: Connection, host: str | None, withdraw: bool, **given: str | None) -> None:
    """Publish this organisation's addresses on the chain, replacing all earlier ones.

    Nodes, observers and readers then find them without a change to their settings. Anybody can read the addresses. This
    needs protocol version 3.

    --host publishes every port that the node and the vault service open to other machines. The other options add an
    address or replace one of those.

    \b
    Example:
      p2pledger member publish --host ledger.city.example \\
          --gateway fhir.city.example:443
    """
    from p2pledger.chain.addresses import Addresses, Endpoint

    home = connection.home()
    texts = {} if host is None else listening_addresses(home, host)
    texts |= {service: text for service, text in given.items() if text is not None}
    if withdraw and (host or texts):
        raise InvalidInput("--withdraw removes all addresses, so it cannot be combined with any")
    if not withdraw and not texts:
        raise InvalidInput(
            "there is nothing to publish: give an address such as --client HOST:PORT, or use --host once the settings "
            "open a port to other machines"
        )
    addresses = Addresses(**{service: Endpoint.parse(text) for service, text in texts.items()})

    connection.ask(connection.organisation().account, lambda ledger: publish_addresses(ledger, home, addresses))
    connection.session.show(_row(home.card.name, addresses))


async def publish_addresses(ledger: "LedgerClient", home: "Home", addresses: "Addresses") -> None:
    """Replace the member's addresses on the chain. Raises InvalidInput, or what a submission does."""
    from p2pledger.client.fresh import has_operation
    from p2pledger.execution.addresses import AddressesPublish

    if not await has_operation(ledger, AddressesPublish):
        raise InvalidInput(
            "publishing addresses needs protocol version 3 (see 'p2pledger chain upgrade status'). Until then, "
            "give your addresses to the other members, who list them in their settings"
        )
    try:
        await ledger.submit(AddressesPublish(home.node, addresses), cosigners=[home.keys.node])
    except Refused as refusal:
        if refusal.code is Code.E_NOT_OWNER:
            say("run this in the home of your current validator; after 'member replace', wait for the change")
        raise


@click.command("addresses")
@with_connection
def list_addresses(connection: Connection) -> None:
    """List the members' node ids and published addresses, as proven at the last checkpoint.

    \b
    Example:
      p2pledger member addresses --genesis genesis --node ledger.city.example:7421
    """
    locator = connection.locator()
    locator.refresh()
    seated = {seat.organisation for seat in connection.epochs().charters.newest.validators.members}
    rows = [
        {**_row(one.name, one.addresses), "validator": one.organisation in seated, "node": one.node}
        for one in sorted(locator.book.contacts, key=lambda one: one.name)
    ]
    connection.session.show_all(rows, ["member", "validator", *_SERVICES, "node"])


def _row(name: str, addresses: "Addresses") -> dict[str, Any]:
    return {"member": name, **{service: str(getattr(addresses, service) or "") for service in _SERVICES}}


def listening_addresses(home: "Home", host: str) -> dict[str, str]:
    """Return the addresses at `host` of the services that can be reached there, by service."""
    from p2pledger.chain.addresses import Endpoint
    from p2pledger.custodian.address_checks import bound_port
    from p2pledger.node.config import Address

    config, host = home.config, host.strip("[]")
    is_local = Endpoint.parse(str(Address(host, 1))).is_loopback
    is_observer = bool(config.observers.sources) and not config.signer.at
    settings = {
        "p2p": ("", "") if is_observer else (config.p2p.listen, config.p2p.advertise),
        "client": (config.client.listen, config.client.advertise),
        "observers": (config.observers.listen, config.observers.advertise),
        "vault": (config.vault.listen, ""),
    }
    found: dict[str, str] = {}
    for service, (listen, advertise) in settings.items():
        if advertise:
            found[service] = advertise
        elif listen:
            address = Address.parse(listen)
            port = address.port or bound_port(home, service)
            if port and (is_local or not address.is_loopback):
                found[service] = str(Address(host, port))
            else:
                say(f"{service} is not published, because other machines cannot reach {service}.listen = {listen!r}")
    return found
