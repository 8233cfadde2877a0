"""`p2pledger node top`: a live view of all members' nodes."""

from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import Connection, with_connection
from p2pledger.cli.common.node_survey import show_members

if TYPE_CHECKING:
    from p2pledger.client.doctor import ConsortiumDiagnosis
    from p2pledger.client.ledger import LedgerClient


@click.command()
@click.option(
    "--every", "every_s", type=click.FloatRange(min=0.5), default=2.0, help="Seconds between updates. [default: 2]"
)
@click.option(
    "--looks", type=click.IntRange(min=1), help="Stop after this many updates. [default: run until interrupted]"
)
@with_connection
def top(connection: Connection, every_s: float, looks: int | None) -> None:
    """Show a live view of all members' nodes and their problems.

    \b
    Example:
      p2pledger node top --every 5
    """
    from p2pledger.hospital.diagnosis import diagnose

    async def show(found: "ConsortiumDiagnosis", _: "LedgerClient | None") -> None:
        if connection.session.form == "table":
            click.clear()
        show_members(connection, found)

    diagnose(connection, show, looks, every_s)
