"""`p2pledger version`: show exactly which program is running."""

import platform

import click

from p2pledger import __version__
from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.cli.common.output import CommandContext, with_session
from p2pledger.version import commit


@click.command()
@with_session
def version(session: CommandContext) -> None:
    """Show the program's version and commit, the newest protocol version it supports, and the Python version."""
    python = platform.python_version()
    session.show({"version": __version__, "protocol": PROTOCOL_VERSION, "python": python, "commit": commit()})
