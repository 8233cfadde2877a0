"""Run a home's node as this process, and open it again after each restart or compaction."""

import gc
import os
import sys
from contextlib import ExitStack
from pathlib import Path

import trio

from p2pledger.home.home import Home
from p2pledger.home.paths import exists
from p2pledger.network.tracing import start_tracing
from p2pledger.node.allocator import keep_heap_small
from p2pledger.node.home.backup_mark import mark_if_never_marked
from p2pledger.node.maintenance.compaction import compact_between_runs
from p2pledger.node.node import opened, serve
from p2pledger.service.database.service_stores import service_stores
from p2pledger.service.logs import configure_logs
from p2pledger.service.ops_server import while_restarting
from p2pledger.service.process import become_daemon

GC_YOUNG = 20_000
"""The number of allocations between collections of the youngest garbage collector generation. It is high because a
block creates tens of thousands of containers, but no reference cycles.
"""

SWITCH_S = 0.000_5
"""How long a thread may hold the GIL while another is waiting to return from libsodium or the disk.

With Python's default of 5 ms, a worker that signs in 80 microseconds waits sixty times that long for a busy driver.
"""


def run_node(folder: Path, accept_resign_risk: bool) -> None:
    """Run the node of the home in `folder` until it is told to stop."""
    become_daemon()
    home = Home.load(folder, os.environ)
    configure_logs(home.config.node.log_level, home.config.node.log_format)
    start_tracing("node")
    is_copy = accept_resign_risk and not exists(home.layout.ports)  # No node has run here.
    if is_copy and not home.founding.application and not service_stores(home).is_on_server():
        mark_if_never_marked(home.layout.office_tables)
    gc.set_threshold(GC_YOUNG, 20, 100)
    sys.setswitchinterval(SWITCH_S)
    should_restart = True
    with ExitStack() as between_runs:
        while should_restart:
            with opened(home, accept_resign_risk) as node:
                keep_heap_small()
                gc.collect()
                gc.freeze()
                between_runs.close()
                should_restart = trio.run(serve, node)
                if should_restart:
                    between_runs.enter_context(while_restarting(node.home.config))
            home, accept_resign_risk = node.home.spared or node.home, False
            if node.compaction_due.is_set():
                compact_between_runs(home)
            gc.unfreeze()
