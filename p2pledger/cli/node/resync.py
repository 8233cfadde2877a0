"""`p2pledger node resync`: rebuild the state of a node that has halted or whose state store is damaged (P22)."""

import os
import sys
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.cli.common.progress import step_progress_bar
from p2pledger.client.plurals import counted

if TYPE_CHECKING:
    from p2pledger.engine.executor import RootMismatch
    from p2pledger.node.maintenance.resync import StoppedNode

WORD = "resync"


@click.command()
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@with_session
def resync(session: CommandContext, yes: bool) -> None:
    """Rebuild the node's state by executing its blocks again.

    Use this if the node has halted itself or its state store is damaged. Stop the node first. If the result agrees with
    the chain, it replaces the state store and the node may run again. Blocks, votes and the sign floor (the double-sign
    protection) are not touched.

    Exits with status 1 if this program computes a different state from the chain's. The node then stays halted.
    """
    from p2pledger.engine.executor import RootMismatch
    from p2pledger.home.home import Home
    from p2pledger.node.application import rules_of
    from p2pledger.node.maintenance.resync import stopped

    home = Home.load(session.home, os.environ)
    with stopped(home, rules_of(home)) as node:
        _explain(node)
        _confirm(yes)
        try:
            with step_progress_bar() as progress:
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
    if rebuilt.missing_lines:
        say(f"warning: {rebuilt.missing_lines} log lines are missing; the node will fetch them from other members")
    say(f"every root agrees with the chain. Start the node: p2pledger start --home {home.layout.root}")


def _explain(node: "StoppedNode") -> None:
    """Describe the node's condition and what the command will do, before anything changes."""
    halt = "this node has not halted itself" if node.halt is None else f"this node halted itself: {node.halt.reason}"
    say(halt)
    damage = node.damage()
    say(f"its state store is {'sound' if damage is None else f'damaged: {damage}'}")
    say(
        f"{counted(node.tip, 'block')} will be checked and executed with this version, starting from the genesis or, "
        "if blocks were pruned, from this node's last checkpoint. If every root agrees with the chain, the result "
        "replaces the state store. Blocks, votes and the sign floor are not touched."
    )


def _confirm(yes: bool) -> None:
    """Ask for confirmation. Raise UsageError if there is no terminal, and Abort if the user declines."""
    if yes:
        return
    if not sys.stdin.isatty():
        raise click.UsageError("cannot ask for confirmation without a terminal; use --yes")
    if click.prompt(f"Type '{WORD}' to continue", err=True) != WORD:
        raise click.Abort


def _advise(error: "RootMismatch") -> None:
    say(
        f"the chain disagrees with this program about height {error.height}: the {error.kind} root in header "
        f"{error.header.height} is {error.listed.hex()}, but this program computes {error.own.hex()}"
    )
    say(
        "the node stays halted, and its state store is unchanged. A quorum computed the chain's root. Compare "
        "'p2pledger version' with the other members, install their version, and resync again. If the versions are "
        "the same, keep data/ for the developers: this is a bug in the program or a fault in this machine."
    )
