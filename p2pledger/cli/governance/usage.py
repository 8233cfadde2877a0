"""`p2pledger chain usage`: what each member has used, to share the cost."""

from pathlib import Path

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.output import say
from p2pledger.primitives.errors import InvalidInput


@click.command()
@click.option("--month", required=True, metavar="YYYY-MM", help="By block time, in UTC.")
@click.option("--to", "target", type=FILE, help="Write a statement here, signed by this organisation.")
@click.option("--check", "other", type=FILE, help="Compare with another member's statement.")
@with_connection
def usage(connection: Connection, month: str, target: Path | None, other: Path | None) -> None:
    """Count what each organisation has used in a month: transactions, their bytes, and released accesses.

    Counted from this home's blocks, also while its node runs.
    """
    from dataclasses import asdict

    from p2pledger.node.home.home import read_text, write_new
    from p2pledger.node.monitoring.usage import check_statement, counted, month_of, statement
    from p2pledger.storage.block_reader import reading_blocks

    home, charters = connection.home(), connection.epochs().charters
    names = {member.organisation: member.name for member in connection.members()}
    nodes = {bytes(seat.node): names.get(seat.organisation, seat.organisation.hex()) for seat in charters.seats}
    with reading_blocks(home.ledger) as reader:
        if not reader.reaches_back(month_of(month)[0], charters.founding.header.height):
            raise InvalidInput(f"this home's blocks begin after the start of {month}: ask a member that has kept them")
        found = counted(reader, month, nodes)
    connection.session.show_all(
        [{"organisation": name, **asdict(one)} for name, one in found.items()],
        ["organisation", "transactions", "bytes", "released"],
    )
    chain = connection.founding().chain
    if other is not None:
        accounts = {name: connection.card(name).account for name in found}
        say(f"{check_statement(read_text(other, 2**20), chain, month, found, accounts)} has signed the same")
    if target is not None:
        text = statement(chain, month, found, home.card.name, connection.organisation().account)
        write_new(target, text.encode(), 0o644)
