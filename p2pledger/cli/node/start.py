"""`p2pledger start`: run this member's node until it is told to stop."""

import gc
import os
import sys

import click

from p2pledger.cli.common.output import CommandContext, with_session

GC_YOUNG = 20_000
"""New containers before the garbage collector looks for cycles: a block makes tens of thousands, and no cycle."""

SWITCH_S = 0.000_5
"""For how long a thread may keep the interpreter from another that has come back from libsodium or a disk; at the usual
5 ms, a worker's signature of 80 microseconds waits sixty times as long for a busy driver."""


@click.command()
@click.option(
    "--accept-resign-risk",
    is_flag=True,
    help="Start although this node's journal of votes was lost. First read 'Lost or old journal' in docs/running.md.",
)
@with_session
def start(session: CommandContext, accept_resign_risk: bool) -> None:
    """Run this member's node. SIGTERM stops it cleanly, SIGHUP reloads its settings, SIGUSR1 prints its tasks."""
    import trio

    from p2pledger.node.home.home import Home
    from p2pledger.node.maintenance.compaction import compact_between_lives
    from p2pledger.node.monitoring.logs import configure_logs
    from p2pledger.node.node import opened, serve
    from p2pledger.node.process import become_daemon

    become_daemon()
    home = Home.load(session.home, os.environ)
    configure_logs(home.config.node.log_level, home.config.node.log_format)
    gc.set_threshold(GC_YOUNG, 20, 100)
    sys.setswitchinterval(SWITCH_S)
    goes_on = True
    while goes_on:
        with opened(home, accept_resign_risk) as node:
            gc.collect()
            gc.freeze()
            goes_on = trio.run(serve, node)
        home, accept_resign_risk = node.home.spared or node.home, False
        if node.compaction_due.is_set():
            compact_between_lives(home)
        gc.unfreeze()
