"""`p2pledger node archive`: old blocks that nodes have let go, in files that anybody can check."""

import os
from pathlib import Path

import click

from p2pledger.cli.common.connection import FILE
from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import CommandContext, say, with_session

_FILES = click.argument("files", type=FILE, nargs=-1, required=True)


@click.group(cls=CommandGroup)
def archive() -> None:
    """Check archives of old blocks, read them, and take them back."""


@archive.command("list")
@with_session
def list_(session: CommandContext) -> None:
    """Show the archives of this home."""
    from p2pledger.storage.archives import archives_in

    folder = session.load_home().archives
    found = [] if folder is None else archives_in(folder)
    rows = [{"first": one.first, "last": one.last, "bytes": one.path.stat().st_size, "file": one.path} for one in found]
    session.show_all(rows, ["first", "last", "bytes", "file"])


@archive.command("verify")
@_FILES
@with_session
def verify(session: CommandContext, files: tuple[Path, ...]) -> None:
    """Prove all blocks in FILES, from the genesis that they bring. Needs no home; status 5: a file is false.

    Compare the chain id with the consortium's.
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
    """Prove the block at HEIGHT from FILE, and show its receipts with their events."""
    from p2pledger.cli.governance.tx import receipt_row
    from p2pledger.node.maintenance.archives import block_in
    from p2pledger.primitives.ids import Height

    block = block_in(file, Height(height))
    rows = [receipt_row(executed, session.form) for executed in block.receipts]
    session.show_all(rows, ["index", "code", "transaction", "events"])


@archive.command("import")
@_FILES
@with_session
def import_(session: CommandContext, files: tuple[Path, ...]) -> None:
    """Put the blocks in FILES back into this stopped node, down from the first that it has.

    Set 'retention' first, or they go again.
    """
    from p2pledger.node.home.home import Home
    from p2pledger.node.maintenance.archives import take_back

    home = Home.load(session.home, os.environ)
    session.show({"first": take_back(home, files)})
    say("this and all later blocks are whole here now")
