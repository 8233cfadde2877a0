"""`p2pledger node compact`: rewrite the stores without their free pages, which may hold pruned or erased data."""

import os
from collections.abc import Sequence
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import Connection
from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.primitives.errors import ConfigError, StoreError, Unavailable, Unreachable

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.network.settings_api import CompactReply
    from p2pledger.node.home.home import Home

_POLL_S = 1.0
"""How often to check whether the node is ready again."""
_UNLOCKED_POLLS_MAX = 10
"""The node releases its home for a moment before and after compacting. For longer, it has exited."""


@click.command()
@click.option("--anyway", is_flag=True, help="Compact even if the chain will stall until this node is back.")
@with_session
def compact(session: CommandContext, anyway: bool) -> None:
    """Free disk space by rewriting the node's stores without deleted data.

    This works on a running node as well as a stopped one. A running node stops voting while it compacts and then
    rejoins, so compact one member at a time and wait for the command to finish. The command first checks that there is
    room for a copy of the larger store.

    Until it is compacted, a store keeps deleted data in its free pages. Afterwards, the disk itself may still hold the
    old bytes.

    \b
    Example:
      p2pledger node compact
    """
    from p2pledger.node.home.home import Home
    from p2pledger.storage.home_lock import holder_of

    home = Home.load(session.home, os.environ)
    if holder_of(home.layout.lock) is not None:
        rows = _compacted_by_node(session, home, anyway)
    else:
        rows = compacted_stores(session)
    session.show_all(rows, ["store", "before", "after"])
    say("compacted")


def compacted_stores(session: CommandContext) -> Sequence[dict[str, object]]:
    """Compact both stores of a stopped node, and return a row for each. Raise ConfigError if the node is running."""
    from p2pledger.node.home.home import Home
    from p2pledger.node.maintenance.compaction import compact_stores
    from p2pledger.storage.home_lock import exclusive_lock

    home = Home.load(session.home, os.environ)
    with exclusive_lock(home.layout.lock):
        return [one._asdict() for one in compact_stores(home)]


def _compacted_by_node(session: CommandContext, home: "Home", anyway: bool) -> Sequence[dict[str, object]]:
    """Ask the running node to compact its stores, and wait until it is ready again."""
    from p2pledger.network.settings_api import Compact, CompactReply
    from p2pledger.node.maintenance.compaction import require_room_to_compact

    async def work(ledger: "LedgerClient") -> "CompactReply":
        return await ledger.ask_unverified(Compact(0, anyway), CompactReply)

    require_room_to_compact(home)
    files = [store / "data.mdb" for store in (home.ledger, home.state)]
    before = [file.stat() for file in files]
    connection = Connection(session, None, (), None, None)
    reply = connection.ask(home.keys.node, work)
    if reply.failure:
        raise ConfigError(reply.failure)
    say("the node is compacting its stores")
    _await_return(connection, home)
    if unchanged := [file for file, old in zip(files, before, strict=True) if file.stat().st_ino == old.st_ino]:
        raise StoreError(f"{unchanged[0].parent} was not compacted; 'compaction_failed' in the node's log says why")
    return [
        {"store": file.parent.name, "before": old.st_size, "after": file.stat().st_size}
        for file, old in zip(files, before, strict=True)
    ]


def _await_return(connection: Connection, home: "Home") -> None:
    import time

    from p2pledger.storage.home_lock import holder_of

    async def work(ledger: "LedgerClient") -> bool:
        return (await ledger.status()).is_ready

    unlocked = 0
    while True:
        time.sleep(_POLL_S)
        unlocked = 0 if holder_of(home.layout.lock) is not None else unlocked + 1
        if unlocked > _UNLOCKED_POLLS_MAX:
            raise StoreError("the node has stopped instead of coming back; see its log, or run 'p2pledger doctor'")
        try:
            if connection.ask(home.keys.node, work):
                return
        except (Unreachable, Unavailable):
            continue
