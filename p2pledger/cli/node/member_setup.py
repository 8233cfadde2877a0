"""`p2pledger member setup`: prepare all services that config.toml switches on."""

import click

from p2pledger.cli.common.connection import Connection, with_connection
from p2pledger.cli.common.output import say


@click.command()
@click.option("--offline", is_flag=True, help="Only write the folders, as before a first start or after a restore.")
@with_connection
def setup(connection: Connection, offline: bool) -> None:
    """Set up the hospital that config.toml describes. Run it again after each change, and restart the services.

    It checks the settings and the staff list, writes the folders of gateway and portal, lets the gateway use the vault
    service, prepares the database, and publishes this member's addresses. It skips what is done, and never moves data.

    \b
    Example:
      p2pledger member setup
    """
    from p2pledger.hospital.setup import set_up

    connection.session.show(set_up(connection, offline=offline))
    say("Now restart the services ('systemctl restart p2pledger.target'). 'p2pledger doctor' then tries each of them.")
