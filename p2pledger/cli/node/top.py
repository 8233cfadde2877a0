"""`p2pledger node top`."""

from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import Connection, with_connection
from p2pledger.cli.common.node_survey import diagnose, show_members

if TYPE_CHECKING:
    from p2pledger.client.doctor import Diagnosis
    from p2pledger.client.ledger import LedgerClient


@click.command()
@click.option("--every", "every_s", type=click.FloatRange(min=0.5), default=2.0, help="Seconds between two looks.")
@click.option("--looks", type=click.IntRange(min=1), help="End after so many. [default: until interrupted]")
@with_connection
def top(connection: Connection, every_s: float, looks: int | None) -> None:
    """Show all members' nodes and what is wrong, again and again."""

    async def show(found: "Diagnosis", _: "LedgerClient | None") -> None:
        if connection.session.form == "table":
            click.clear()
        show_members(connection, found)

    diagnose(connection, show, looks, every_s)
