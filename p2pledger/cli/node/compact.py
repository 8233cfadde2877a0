"""`p2pledger node compact`: give freed pages back, so that what was pruned or erased is in no file any more."""

import os
from collections.abc import Sequence
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import Connection
from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.primitives.errors import ConfigError, Unavailable, Unreachable

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient
    from p2pledger.network.settings_api import CompactReply
    from p2pledger.node.home.home import Home

_BACK_S = 1.0
"""Between two looks whether the node is back."""


@click.command()
@click.option("--anyway", is_flag=True, help="Also if the chain stands until this node is back.")
@with_session
def compact(session: CommandContext, anyway: bool) -> None:
    """Free disk space: copy both stores without deleted data, and remove the old files.

    A running node leaves for it and comes back; go on with the next member when this command ends. The copy of the
    larger store needs room, which is checked before.

    A store keeps deleted data until it overwrites it. The disk itself may still hold the old bytes.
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
    """Compact both stores of the home; a row for each. Raises ConfigError while its node runs, StoreError."""
    from p2pledger.node.home.home import Home
    from p2pledger.node.maintenance.compaction import compact_stores
    from p2pledger.storage.home_lock import exclusive_lock

    home = Home.load(session.home, os.environ)
    with exclusive_lock(home.layout.lock):
        return [one._asdict() for one in compact_stores(home)]


def _compacted_by_node(session: CommandContext, home: "Home", anyway: bool) -> Sequence[dict[str, object]]:
    """Have the running node do it, and wait until it is back."""
    from p2pledger.network.settings_api import Compact, CompactReply
    from p2pledger.node.maintenance.compaction import require_room_to_compact

    async def work(ledger: "LedgerClient") -> "CompactReply":
        return await ledger.told(Compact(0, anyway), CompactReply)

    require_room_to_compact(home)
    files = [store / "data.mdb" for store in (home.ledger, home.state)]
    before = [file.stat().st_size for file in files]
    connection = Connection(session, None, (), None, None)
    reply = connection.ask(home.keys.node, work)
    if reply.failure:
        raise ConfigError(reply.failure)
    say("the node compacts its stores")
    _await_return(connection, home)
    return [
        {"store": file.parent.name, "before": size, "after": file.stat().st_size}
        for file, size in zip(files, before, strict=True)
    ]


def _await_return(connection: Connection, home: "Home") -> None:
    import time

    async def work(ledger: "LedgerClient") -> bool:
        return (await ledger.status()).is_ready

    while True:
        time.sleep(_BACK_S)
        try:
            if connection.ask(home.keys.node, work):
                return
        except (Unreachable, Unavailable):
            continue
