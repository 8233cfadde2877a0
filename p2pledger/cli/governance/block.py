"""`p2pledger chain block`: show committed blocks."""

from collections.abc import AsyncGenerator
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import Connection, with_connection
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import CommandContext
from p2pledger.cli.common.receipts import patients_in, receipt_row

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.health.wire.api import BlockReply

_COLUMNS = ["height", "time", "transactions", "signatures", "view", "hash"]
_POLL_S = 0.5


@click.group(cls=CommandGroup)
def block() -> None:
    """Show committed blocks."""


@block.command("get")
@click.argument("height", type=click.IntRange(min=0))
@with_connection
def get(connection: Connection, height: int) -> None:
    """Show the block at HEIGHT and the receipts of its transactions.

    Use height 0 for the newest block.
    """

    async def work(ledger: "LedgerClient") -> "BlockReply":
        return await ledger.block(height)

    found = connection.ask(connection.anybody(), work)
    connection.trace_shown(pid for one in found.receipts for pid in patients_in(one))
    header, session = found.header, connection.session
    record: dict[str, Any] = {
        **_row(found),
        "parent": header.parent,
        "batches": list(header.batches),
        "transaction_root": header.transaction_root,
        "unsettled": header.unsettled,
        "executed_height": header.executed_height,
        "effects_roots": list(header.effects_roots),
        "state_roots": [f"{root.height}: {root.root.hex()}" for root in header.state_roots],
    }
    receipts = [receipt_row(executed, session.form) for executed in found.receipts]
    if session.form != "table":
        session.show({**record, "receipts": receipts})
        return
    session.show(record)
    if receipts:
        click.echo()
        session.show_all(receipts, ["index", "code", "transaction", "events"])


@block.command("tail")
@click.option(
    "-n", "count", type=click.IntRange(1, 1000), default=10, show_default=True, help="Number of blocks to show."
)
@click.option("--follow", "-f", is_flag=True, help="Keep printing new blocks until interrupted.")
@with_connection
def tail(connection: Connection, count: int, follow: bool) -> None:
    """Show the most recent blocks, oldest first.

    \b
    Example:
      p2pledger chain block tail -n 5 --follow
    """

    async def work(ledger: "LedgerClient") -> None:
        tip = await ledger.block(0)
        first = max(1, tip.header.height - count + 1)
        shown = [await ledger.block(height) for height in range(first, tip.header.height)] + [tip]
        if not follow:
            connection.session.show_all([_row(one) for one in shown], _COLUMNS)
            return
        for one in shown:
            _line(connection.session, one)
        async for one in blocks_after(ledger, tip.header.height):
            _line(connection.session, one)

    connection.ask(connection.anybody(), work)


async def blocks_after(ledger: "LedgerClient", height: int) -> "AsyncGenerator[BlockReply]":
    """Yield every block above `height` once and in order, waiting for new ones."""
    import trio

    while True:
        tip = await ledger.block(0)
        for next_height in range(height + 1, tip.header.height):
            yield await ledger.block(next_height)
        if tip.header.height > height:
            yield tip
            height = tip.header.height
        await trio.sleep(_POLL_S)


def _row(found: "BlockReply") -> dict[str, Any]:
    from p2pledger.client.time_display import moment

    certificate = found.certificate
    return {
        "height": found.header.height,
        "time": moment(found.header.time_ms),
        "transactions": found.transactions,
        "signatures": None if certificate is None else len(certificate.votes),
        "view": None if certificate is None else certificate.view,
        "hash": found.header.hash,
    }


def _line(session: CommandContext, found: "BlockReply") -> None:
    """Print one block on one line, so that a program can process it immediately."""
    row = _row(found)
    if session.form == "table":
        click.echo(f"{row['height']:>8}  {row['time']}  {row['transactions']:>5} tx  {row['hash'].hex()}")
    else:
        CommandContext(session.home_flag, "jsonl").show(row)
