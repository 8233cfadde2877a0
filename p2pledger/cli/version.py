"""`p2pledger version`: show exactly which program is running."""

import platform

import click

from p2pledger import __version__
from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.cli.common.output import CommandContext, with_session
from p2pledger.version import commit, uses_native_code


@click.command()
@with_session
def version(session: CommandContext) -> None:
    """Show the program's version, commit and newest protocol version, and whether it uses the native code."""
    python = platform.python_version()
    facts = {"version": __version__, "protocol": PROTOCOL_VERSION, "python": python, "commit": commit()}
    session.show({**facts, "native": uses_native_code()})
