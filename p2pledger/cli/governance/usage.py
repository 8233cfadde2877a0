"""`p2pledger chain usage`: count what each member has used, so that the members can share the cost."""

from pathlib import Path

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.output import say
from p2pledger.primitives.errors import InvalidInput


@click.command()
@click.option("--month", required=True, metavar="YYYY-MM", help="The month to count, by block time in UTC.")
@click.option("--to", "target", type=FILE, help="Write a usage statement, signed by this organisation, to this file.")
@click.option("--check", "other", type=FILE, help="Compare the counts with another member's usage statement.")
@with_connection
def usage(connection: Connection, month: str, target: Path | None, other: Path | None) -> None:
    """Count each organisation's transactions, bytes and released accesses in a month.

    The counts come from this home's blocks. The node may be running.
    """
    from dataclasses import asdict

    from p2pledger.home.files import read_text, write_new
    from p2pledger.node.monitoring.usage import check_statement, counted, month_of, statement
    from p2pledger.node.storage.block_reader import reading_blocks

    home, charters = connection.home(), connection.epochs().charters
    names = {member.organisation: member.name for member in connection.members()}
    nodes = {bytes(seat.node): names.get(seat.organisation, seat.organisation.hex()) for seat in charters.seats}
    with reading_blocks(home.ledger) as reader:
        if not reader.reaches_back(month_of(month)[0], charters.founding.header.height):
            raise InvalidInput(
                f"this home's blocks begin after the start of {month}. Ask a member that has kept the older blocks"
            )
        found = counted(reader, month, nodes)
    connection.session.show_all(
        [{"organisation": name, **asdict(one)} for name, one in found.items()],
        ["organisation", "transactions", "bytes", "released"],
    )
    chain = connection.founding().chain
    if other is not None:
        accounts = {name: connection.card(name).account for name in found}
        say(f"{check_statement(read_text(other, 2**20), chain, month, found, accounts)} has signed the same counts")
    if target is not None:
        text = statement(chain, month, found, home.card.name, connection.organisation().account)
        write_new(target, text.encode(), 0o644)
