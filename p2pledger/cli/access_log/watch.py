"""`p2pledger audit watch`: stream events about patients' data, switching nodes if one fails."""

from dataclasses import replace
from typing import TYPE_CHECKING, Any, get_args

import click

from p2pledger.cli.common.connection import Connection, with_connection
from p2pledger.cli.common.output import say
from p2pledger.cli.common.read_trace import trace_read
from p2pledger.cli.common.values import CursorValue, Hex
from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    from p2pledger.client.feed import Notice
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.health.event_topics import Topic
    from p2pledger.health.wire.feed_api import Cursor

KINDS = "access,consent,break-glass,recovery,erasure,integrity"
_COLUMNS = ["next", "what", "about", "says", "proven"]


@click.command()
@click.option(
    "--from",
    "start",
    type=CursorValue(),
    metavar="HEIGHT:INDEX",
    help="The position to start from, as in the 'next' column of an earlier run. [default: now]",
)
@click.option("--kinds", default=KINDS, show_default=True, help="The kinds of events to print, separated by commas.")
@click.option("--pid", type=Hex(16), help="Print only this patient's events; for organisations. [default: all]")
@click.option("--count", type=click.IntRange(1), help="Stop after this many events. [default: never]")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object per line; the same as --output jsonl.")
@with_connection
def watch(
    connection: Connection,
    start: "Cursor | None",
    kinds: str,
    pid: bytes | None,
    count: int | None,
    as_json: bool,
) -> None:
    """Print events about patients' data as they happen.

    If a node fails, the command continues from the same position at the next node. Each line starts with the position
    of the next event. Pass it to --from to resume later, at any node, without missing or repeating an event.

    \b
    Example:
      p2pledger audit watch --kinds break-glass,integrity
    """
    import trio

    from p2pledger.client.feed import open_feed

    founding, nodes, topics = connection.founding(), connection.nodes(), topics_of(kinds)
    signer, epochs = connection.signer(), connection.epochs()
    session = replace(connection.session, form="jsonl") if as_json else connection.session
    if connection.wallet_file is None:
        trace_read(connection.home(), [] if pid is None else [pid])
    begin = start if start is not None else connection.ask(signer, _tip)

    async def main() -> None:
        left = count
        async with open_feed(founding, nodes, signer, topics, begin, pid=pid, told=say, epochs=epochs) as notices:
            async for notice in notices:
                session.show_line(_row(notice), _COLUMNS)
                left = None if left is None else left - 1
                if left == 0:
                    return

    trio.run(main)


def topics_of(text: str) -> "list[Topic]":
    """Parse a comma-separated list of event kinds. Raise InvalidInput for an unknown one."""
    from p2pledger.health.event_topics import Topic

    known: tuple[Topic, ...] = tuple(topic for topic in get_args(Topic) if topic != "contract")
    chosen = [name.strip() for name in text.split(",") if name.strip()]
    if "contract" in chosen:
        raise InvalidInput("follow a contract's events with 'p2pledger contract events NAME'")
    for name in chosen:
        if name not in known:
            raise InvalidInput(f"unknown event kind {name!r}; choose from {', '.join(known)}")
    return [topic for topic in known if topic in chosen]


async def _tip(ledger: "LedgerClient") -> "Cursor":
    """Return the position just after the newest block, according to one node."""
    from p2pledger.health.wire.feed_api import Cursor
    from p2pledger.primitives.ids import Height

    return Cursor(Height((await ledger.status()).height + 1), 0)


def _row(notice: "Notice") -> dict[str, Any]:
    from p2pledger.health.event_topics import person_of
    from p2pledger.records.audit import words

    return {
        "next": str(notice.next),
        "kinds": sorted(notice.topics),
        "what": type(notice.event).__name__,
        "about": person_of(notice.event),
        "says": words.event(notice.event),
        "transaction": notice.transaction,
        "proven": notice.is_proven,
    }
