"""`p2pledger node snapshot`: copy a stopped node's ledger and state to another node, as one verifiable file."""

import os
from pathlib import Path

import click

from p2pledger.cli.common.connection import FILE
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.primitives.errors import InvalidInput


@click.group(cls=CommandGroup)
def snapshot() -> None:
    """Copy the state of a stopped node to another member's."""


@snapshot.command("save")
@click.argument("file", type=FILE)
@with_session
def save(session: CommandContext, file: Path) -> None:
    """Write the stores of this stopped node, up to its last checkpoint, into FILE."""
    from p2pledger.node.home.home import Home
    from p2pledger.node.maintenance.snapshot import saved_to

    saved = saved_to(Home.load(session.home, os.environ), file)
    session.show(
        {"file": file, "chain": saved.chain, "checkpoint": saved.checkpoint, "tip": saved.tip, "keys": saved.keys}
    )


@snapshot.command("install")
@click.argument("file", type=FILE)
@with_session
def install(session: CommandContext, file: Path) -> None:
    """Check FILE against the genesis, add missing blocks to this stopped node, and replace its state store.

    Votes and the sign floor stay. Status 5: the file is false, and nothing was changed.
    """
    from p2pledger.node.home.home import Home
    from p2pledger.node.maintenance.snapshot import install

    home = Home.load(session.home, os.environ)
    try:
        with file.open("rb") as source:
            saved = install(home, source)
    except FileNotFoundError as error:
        raise InvalidInput(f"{file} does not exist") from error
    session.show({"chain": saved.chain, "checkpoint": saved.checkpoint, "tip": saved.tip, "keys": saved.keys})
    say(f"installed. Start the node: p2pledger start --home {home.layout.root}")
