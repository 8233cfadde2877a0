"""`p2pledger chaos`: run real nodes on failing machines and networks, and check that nothing is lost."""

import os
import secrets
import shutil
import signal
import sys
import tempfile
from pathlib import Path

import click

from p2pledger.cli.common.exit_statuses import INTERRUPTED
from p2pledger.cli.common.output import say
from p2pledger.home.paths import exists
from p2pledger.primitives import limits
from p2pledger.primitives.errors import InvalidInput


@click.command()
@click.option(
    "--workload",
    default="",
    metavar="MODULE:NAME",
    help="Your own workload, whose application the nodes run. FILE.py:NAME also works. [default: health transactions]",
)
@click.option("--seed", type=int, help="The seed for the faults and the transactions. [default: a random one]")
@click.option(
    "--minutes",
    type=click.FloatRange(0, 24 * 60 - 120, min_open=True),  # The clients' transactions expire after 23 hours.
    default=2.0,
    show_default=True,
    help="For how long to inject faults.",
)
@click.option(
    "--validators",
    type=click.IntRange(4, limits.VALIDATORS_MAX - 1),
    default=4,
    show_default=True,
    help="The number of founders. One more member joins during the run.",
)
@click.option(
    "--folder",
    type=click.Path(file_okay=False, path_type=Path),
    help="A new folder for the nodes' logs and stores, which is kept if the run fails. [default: a temporary folder]",
)
def chaos(workload: str, seed: int | None, minutes: float, validators: int, folder: Path | None) -> None:
    """Run real nodes on failing machines, and check that nothing is lost.

    Each node gets its own network, disk and clock. Under load, nodes are killed, frozen and restarted, packets are
    delayed and dropped, disks fill up, clocks go wrong, and members join and leave. In the end every acknowledged
    transaction must be in every ledger exactly once, and the workload's check must hold after every block.

    This needs root on Linux. The run has its own namespaces, so it does not touch this machine's network.

    \b
    Examples:
      p2pledger chaos --minutes 2
      p2pledger chaos --workload counters.py:Moves --seed 7
    """
    from p2pledger.demo.chaos import isolation
    from p2pledger.demo.chaos.run import Chaos, run_chaos
    from p2pledger.node.application import absolute
    from p2pledger.sim.workload import load_workload

    seed = secrets.randbelow(10_000) if seed is None else seed
    workload = workload and absolute(workload)
    if not isolation.is_isolated():
        if workload:
            load_workload(workload)
        if folder is not None and exists(folder):
            raise InvalidInput(f"{folder} already exists; choose a new folder")
        isolation.check_requirements()
        options = [f"--workload={workload}", f"--seed={seed}", f"--minutes={minutes}", f"--validators={validators}"]
        place = folder or tempfile.mkdtemp(prefix="p2pledger-chaos-")
        isolation.isolate([sys.executable, "-m", "p2pledger", "chaos", *options, f"--folder={place}"])
    assert folder is not None
    for number in (signal.SIGINT, signal.SIGTERM):  # When this process exits, the kernel kills the nodes.
        signal.signal(number, lambda *_: _abandon(folder))
    try:
        run_chaos(Chaos(seed, 60 * minutes, validators, workload), folder)
    except Exception:
        say(f"FAILED with seed {seed}; the logs and stores of all nodes are in {folder}")
        raise
    shutil.rmtree(folder)


def _abandon(folder: Path) -> None:
    say(f"interrupted; the nodes' logs are in {folder}")
    os._exit(INTERRUPTED)
