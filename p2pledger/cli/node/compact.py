"""`p2pledger node compact`: rewrite the stores without their free pages, which may hold pruned or erased data."""

import os

import click

from p2pledger.cli.common.connection import Connection
from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.cli.common.own_node import compacted_stores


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
    from p2pledger.home.home import Home
    from p2pledger.home.home_lock import holder_of
    from p2pledger.node.maintenance.online_compaction import compacted_by_node

    home = Home.load(session.home, os.environ)
    if holder_of(home.layout.lock) is not None:
        rows = compacted_by_node(home, Connection(session, None, (), None, None).ask, say, anyway)
    else:
        rows = compacted_stores(session)
    session.show_all(rows, ["store", "before", "after"])
    say("compacted")
