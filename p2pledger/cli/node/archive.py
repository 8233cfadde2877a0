"""`p2pledger node archive`: list, verify and import the files to which nodes move old blocks."""

import os
from pathlib import Path

import click

from p2pledger.cli.common.connection import FILE
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.cli.common.receipts import receipt_row

_FILES = click.argument("files", type=FILE, nargs=-1, required=True)


@click.group(cls=CommandGroup)
def archive() -> None:
    """List, verify, read and import archives of old blocks."""


@archive.command("list")
@with_session
def list_(session: CommandContext) -> None:
    """List this home's archives."""
    from p2pledger.node.storage.archives import archives_in

    folder = session.load_home().archives
    found = [] if folder is None else archives_in(folder)
    rows = [{"first": one.first, "last": one.last, "bytes": one.path.stat().st_size, "file": one.path} for one in found]
    session.show_all(rows, ["first", "last", "bytes", "file"])


@archive.command("verify")
@_FILES
@with_session
def verify(session: CommandContext, files: tuple[Path, ...]) -> None:
    """Verify every block in FILES against the genesis that each file contains.

    This needs no home, so compare the printed chain id with your consortium's. Exits with status 5 if a file is
    invalid.
    """
    from p2pledger.client.time_display import moment
    from p2pledger.node.maintenance.archives import verify_archive

    rows = []
    for file in files:
        found = verify_archive(file)
        rows.append(
            {
                "chain": found.chain,
                "first": found.first,
                "last": found.last,
                "since": moment(found.since_ms),
                "until": moment(found.until_ms),
                "transactions": found.transactions,
            }
        )
    session.show_all(rows, ["chain", "first", "last", "since", "until", "transactions"])
    say("every block is proven: headers, signatures, transactions, receipts and events")


@archive.command("show")
@click.argument("file", type=FILE)
@click.argument("height", type=click.IntRange(min=1))
@with_session
def show(session: CommandContext, file: Path, height: int) -> None:
    """Verify the block at HEIGHT in FILE, and show its receipts and events."""
    from p2pledger.node.maintenance.archives import block_in
    from p2pledger.primitives.ids import Height

    block = block_in(file, Height(height))
    rows = [receipt_row(executed, session.form) for executed in block.receipts]
    session.show_all(rows, ["index", "code", "transaction", "events"])


@archive.command("import")
@_FILES
@with_session
def import_(session: CommandContext, files: tuple[Path, ...]) -> None:
    """Put the archived blocks in FILES back into this node's ledger.

    Stop the node first. The blocks must reach up to the oldest one that the node still has. Change the [retention]
    settings beforehand, or the node will archive them again.
    """
    from p2pledger.home.home import Home
    from p2pledger.node.maintenance.archives import restore_archives

    home = Home.load(session.home, os.environ)
    session.show({"first": restore_archives(home, files)})
    say("this node now has every block from that height on")
