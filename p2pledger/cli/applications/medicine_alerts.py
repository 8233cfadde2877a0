"""`p2pledger medicine alerts`: list reported packages and recalled lots."""

from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import Connection, with_connection
from p2pledger.cli.common.output import say
from p2pledger.cli.common.values import Instant
from p2pledger.client.time_display import moment
from p2pledger.primitives.durations import DAY_MS

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient


@click.command("alerts")
@click.option("--since", "since_ms", type=Instant(), help="The earliest time to show. [default: the last 24 hours]")
@with_connection
def alerts(connection: Connection, since_ms: int | None) -> None:
    """Show suspect packages and recalls from this home's blocks, and whether they affect your stock.

    The ledger has handles instead of codes. 'medicine check --output json' shows the handle of a code.
    """
    from p2pledger.applications.medicines.alerts import alert_heights, alerts_at
    from p2pledger.applications.medicines.trading import at_own_node, trader_of
    from p2pledger.node.storage.block_reader import reading_blocks

    trader, own = trader_of(connection), at_own_node(connection)
    now_ms = own.time_ms(trader.wallet.account)
    with reading_blocks(connection.home().ledger) as reader:
        from_ms = now_ms - DAY_MS if since_ms is None else since_ms
        if not reader.reaches_back(from_ms, connection.founding().header.height):
            say(f"this home's blocks begin after {moment(from_ms)}: earlier alerts are not shown")
        heights = list(alert_heights(reader, from_ms))

    async def work(ledger: "LedgerClient") -> list[dict[str, Any]]:
        return [
            {"when": moment(one.time_ms), "alert": one.what, "handle": one.handle, "in your stock": one.held}
            for height in heights
            for one in await alerts_at(ledger, height, trader, now_ms)
        ]

    connection.session.show_all(own.ask(trader.wallet.account, work), ["when", "alert", "handle", "in your stock"])
