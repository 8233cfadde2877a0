"""`p2pledger audit watch`: what happens to a patient's data, line by line as it happens, from one node or the next."""

from dataclasses import replace
from typing import TYPE_CHECKING, Any, get_args

import click

from p2pledger.cli.common.connection import Connection, with_connection
from p2pledger.cli.common.output import say
from p2pledger.cli.common.values import Hex, Place
from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    from p2pledger.client.feed import Notice
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.health.event_topics import Topic
    from p2pledger.network.feed_api import Cursor

KINDS = "access,consent,break-glass,recovery,erasure,integrity"
_COLUMNS = ["next", "what", "about", "says", "proven"]


@click.command()
@click.option(
    "--from",
    "start",
    type=Place(),
    metavar="HEIGHT:INDEX",
    help="Where to begin, from `next` of a line. [default: now]",
)
@click.option("--kinds", default=KINDS, show_default=True, help="Which events.")
@click.option("--pid", type=Hex(16), help="The patient, for organisations. [default: all]")
@click.option("--count", type=click.IntRange(1), help="Stop after this many events. [default: never]")
@click.option("--json", "as_json", is_flag=True, help="One JSON object per line; the same as --output jsonl.")
@with_connection
def watch(
    connection: Connection,
    start: "Cursor | None",
    kinds: str,
    pid: bytes | None,
    count: int | None,
    as_json: bool,
) -> None:
    """Print events as they happen. If a node is lost, the next one continues at the same place.

    Each line has the next place. Continue there with --from, at any node, and nothing is missed or repeated.
    """
    import trio

    from p2pledger.client.feed import open_feed

    founding, nodes, topics = connection.founding(), connection.nodes(), topics_of(kinds)
    signer, epochs = connection.signer(), connection.epochs()
    session = replace(connection.session, form="jsonl") if as_json else connection.session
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
    """The kinds in a list with commas; raises InvalidInput naming the one that there is not."""
    from p2pledger.health.event_topics import Topic

    known: tuple[Topic, ...] = get_args(Topic)
    chosen = [name.strip() for name in text.split(",") if name.strip()]
    for name in chosen:
        if name not in known:
            raise InvalidInput(f"unknown kind {name!r}; there are {', '.join(known)}")
    return [topic for topic in known if topic in chosen]


async def _tip(ledger: "LedgerClient") -> "Cursor":
    """The place after everything that has happened, as a node says."""
    from p2pledger.network.feed_api import Cursor
    from p2pledger.primitives.ids import Height

    return Cursor(Height((await ledger.status()).height + 1), 0)


def _row(notice: "Notice") -> dict[str, Any]:
    from p2pledger.audit import words
    from p2pledger.health.event_topics import person_of

    return {
        "next": str(notice.next),
        "kinds": sorted(notice.topics),
        "what": type(notice.event).__name__,
        "about": person_of(notice.event),
        "says": words.event(notice.event),
        "transaction": notice.transaction,
        "proven": notice.is_proven,
    }
