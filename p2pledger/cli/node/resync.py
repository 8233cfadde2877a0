"""`p2pledger node resync`: what to do with a node that halted itself, or whose state store is damaged (P22)."""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.client.plurals import counted

if TYPE_CHECKING:
    from p2pledger.engine.executor import RootMismatch
    from p2pledger.node.maintenance.resync import Progress, StoppedNode

WORD = "resync"


@click.command()
@click.option("--yes", is_flag=True, help="Do not ask.")
@with_session
def resync(session: CommandContext, yes: bool) -> None:
    """Execute a stopped node's ledger again. If the result agrees with the chain, the node may run again.

    Blocks, votes and the sign floor stay as they are; the state store is replaced. Status 1: this program computes
    another state than the chain has, and the node stays halted.
    """
    from p2pledger.engine.executor import RootMismatch
    from p2pledger.node.home.home import Home
    from p2pledger.node.maintenance.resync import stopped
    from p2pledger.rules import KNOWN

    home = Home.load(session.home, os.environ)
    with stopped(home, KNOWN) as node:
        _explain(node)
        _confirm(yes)
        try:
            with progress_shown() as progress:
                rebuilt = node.rebuild(progress)
        except RootMismatch as error:
            _advise(error)
            raise
    session.show(
        {
            "home": home.layout.root,
            "height": rebuilt.height,
            "proven": rebuilt.proven,
            "checkpoint": rebuilt.checkpoint,
            "keys": rebuilt.keys,
            "halt": "none" if node.halt is None else "lifted",
        }
    )
    say(f"every root agrees with the chain. Start the node: p2pledger start --home {home.layout.root}")


def _explain(node: "StoppedNode") -> None:
    """What is known before anything is changed."""
    halt = "this node has not halted itself" if node.halt is None else f"this node halted itself: {node.halt.reason}"
    say(halt)
    damage = node.damage()
    say(f"its state store is {'sound' if damage is None else f'damaged: {damage}'}")
    say(
        f"{counted(node.tip, 'block')} will be checked and executed with this version, from the genesis or, "
        "after a pruning, from this node's last checkpoint; if every root agrees with the chain, the result replaces "
        "the state store. Blocks, votes and the sign floor are not touched."
    )


def _confirm(yes: bool) -> None:
    """Raises UsageError where nobody can be asked, Abort for another answer."""
    if yes:
        return
    if not sys.stdin.isatty():
        raise click.UsageError("there is no terminal to ask at; use --yes")
    if click.prompt(f"Type '{WORD}' to go on", err=True) != WORD:
        raise click.Abort


def _advise(error: "RootMismatch") -> None:
    say(
        f"the chain disagrees with this program about height {error.height}: the {error.kind} root in header "
        f"{error.header.height} is {error.listed.hex()}, this program computes {error.own.hex()}"
    )
    say(
        "the node stays halted, and its state store is unchanged. A quorum computed the other root. Compare "
        "'p2pledger version' with the other members, install theirs, and resync again. If versions are equal, "
        "keep data/ for the developers: this is a defect of the program or of this machine."
    )


@contextmanager
def progress_shown() -> "Iterator[Progress]":
    """A bar on stderr while it goes on; nothing where nobody watches."""
    if not sys.stderr.isatty():
        yield lambda what, done, total: None
        return
    from rich.console import Console
    from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn

    columns = (TextColumn("{task.description}"), BarColumn(), MofNCompleteColumn())
    with Progress(*columns, console=Console(stderr=True), transient=True) as bar:
        task = bar.add_task("heights", total=None)
        yield lambda what, done, total: bar.update(task, description=what, completed=done, total=total)
