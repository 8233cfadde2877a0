"""`p2pledger node snapshot`: copy a stopped node's ledger and state to another node, as one verifiable file."""

import os
from pathlib import Path

import click

from p2pledger.cli.common.connection import FILE
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.client.plurals import counted
from p2pledger.primitives.errors import InvalidInput


@click.group(cls=CommandGroup)
def snapshot() -> None:
    """Copy a stopped node's blocks and state to another member's node."""


@snapshot.command("save")
@click.argument("file", type=FILE)
@with_session
def save(session: CommandContext, file: Path) -> None:
    """Write this node's stores, up to its last checkpoint, to FILE.

    Stop the node first.
    """
    from p2pledger.home.home import Home
    from p2pledger.node.maintenance.snapshot import saved_to

    saved = saved_to(Home.load(session.home, os.environ), file)
    session.show(
        {"file": file, "chain": saved.chain, "checkpoint": saved.checkpoint, "tip": saved.tip, "keys": saved.keys}
    )
    if saved.missing_lines:
        say(
            f"warning: the snapshot lacks {saved.missing_lines} log lines, because this node does. A node that "
            "installs it will fetch them from other members"
        )


@snapshot.command("install")
@click.argument("file", type=FILE)
@with_session
def install(session: CommandContext, file: Path) -> None:
    """Verify the snapshot in FILE against the genesis, and install it in this node.

    Stop the node first. The command adds the missing blocks and replaces the state store. Votes and the sign floor (the
    double-sign protection) are not touched. If the file is invalid, nothing changes and the exit status is 5.

    If the node could not continue from the snapshot, for example because it has archived later blocks, its state stays
    as it is. The command then only takes log lines that the node lacks, or exits with status 78 if there are none.
    """
    from p2pledger.home.home import Home
    from p2pledger.node.maintenance.snapshot import install

    home = Home.load(session.home, os.environ)
    try:
        with file.open("rb") as source:
            saved = install(home, source)
    except FileNotFoundError as error:
        raise InvalidInput(f"{file} does not exist") from error
    shown = {"chain": saved.chain, "checkpoint": saved.checkpoint, "tip": saved.tip, "keys": saved.keys}
    session.show(shown | {"state installed": saved.only_lines is None})
    if saved.missing_lines:
        say(f"warning: {saved.missing_lines} log lines are missing; the node will fetch them from other members")
    done = "installed"
    if saved.only_lines is not None:
        done = (
            "the snapshot's state was not installed, because the node could not continue from it. The node keeps its "
            f"own state, and has taken {counted(saved.only_lines, 'log line')} that it lacked"
        )
    say(f"{done}. Start the node: p2pledger start --home {home.layout.root}")
