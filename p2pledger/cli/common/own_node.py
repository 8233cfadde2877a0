"""What several commands ask of the home's own node: checking its log lines, and compacting its stores."""

import os
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, TypeVar

import click

from p2pledger.cli.common.connection import Connection
from p2pledger.cli.common.output import CommandContext, say
from p2pledger.primitives.errors import ConfigError, P2PLedgerError, Unreachable

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.network.status_api import LineStatusReply

T = TypeVar("T")
GIVE_UP_LINES = click.option(
    "--give-up-lines", is_flag=True, help="Continue even if other validators still lack lines of the patients' logs."
)
OLD_NODE = "this node runs an earlier release or another application, and does not report on log lines"


def ask_own_node(session: CommandContext, work: "Callable[[LedgerClient], Awaitable[T]]") -> T:
    """Run `work` at this home's node, with the node's own key."""

    async def checked(ledger: "LedgerClient") -> T:
        await require_line_status(ledger)
        return await work(ledger)

    try:
        return Connection(session, None, (), None, None).ask(session.load_home().keys.node, checked)
    except Unreachable as error:
        raise Unreachable(f"this command needs the running node: {error}") from error


def make_node_check_lines(session: CommandContext) -> None:
    """Tell the node that a backup has found lines missing. A stopped node checks its lines when it starts."""
    from p2pledger.client.line_import import begin_check

    with suppress(P2PLedgerError):
        ask_own_node(session, begin_check)
        say("The node is now checking its log lines, and fetches those that it lacks from the other members.")


def require_other_copies(connection: Connection, leaving: Sequence[bytes]) -> None:
    """Raise Unavailable unless the logs are safe without these nodes. See `client/line_copies.py`."""
    from p2pledger.client import line_copies

    if warning := connection.ask(
        connection.anybody(), lambda ledger: line_copies.require_other_copies(ledger, leaving)
    ):
        say(f"warning: {warning}")


async def require_line_status(ledger: "LedgerClient") -> "LineStatusReply":
    """Return what a node says about its log lines. Raise ConfigError if it cannot say."""
    from p2pledger.client.line_copies import line_status

    found = await line_status(ledger)
    if found is None:
        raise ConfigError(OLD_NODE)
    return found


def compacted_stores(session: CommandContext) -> Sequence[dict[str, object]]:
    """Compact both stores of a stopped node, and return a row for each. Raise ConfigError if the node is running."""
    from p2pledger.home.home import Home
    from p2pledger.home.home_lock import exclusive_lock
    from p2pledger.node.maintenance.compaction import compact_stores

    home = Home.load(session.home, os.environ)
    with exclusive_lock(home.layout.lock):
        return [one._asdict() for one in compact_stores(home)]
