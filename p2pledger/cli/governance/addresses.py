"""`p2pledger member publish` and `member addresses`: the members' network addresses on the chain."""

from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import Connection, with_connection
from p2pledger.cli.common.output import say
from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    from p2pledger.chain.addresses import Addresses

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
    from p2pledger.hospital.addresses import listening_addresses, publish_addresses

    home = connection.home()
    texts = {} if host is None else listening_addresses(home, host, say)
    texts |= {service: text for service, text in given.items() if text is not None}
    if withdraw and (host or texts):
        raise InvalidInput("--withdraw removes all addresses, so it cannot be combined with any")
    if not withdraw and not texts:
        raise InvalidInput(
            "there is nothing to publish: give an address such as --client HOST:PORT, or use --host once the settings "
            "open a port to other machines"
        )
    addresses = Addresses(**{service: Endpoint.parse(text) for service, text in texts.items()})

    connection.ask(connection.organisation().account, lambda ledger: publish_addresses(ledger, home, addresses, say))
    connection.session.show(_row(home.card.name, addresses))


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
