"""`p2pledger contract abi`: describe a contract to programs in other languages."""

import json
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.contracts.source_files import translate_file

if TYPE_CHECKING:
    from p2pledger.contracts.program import Program


@click.command()
@click.argument("name")
@click.option(
    "--format",
    "language",
    type=click.Choice(["json", "ts"]),
    default="json",
    show_default=True,
    help="JSON, or a TypeScript module with types for the npm package.",
)
@click.option("--file", type=FILE, help="Describe this source file instead of the deployed version. It needs no chain.")
@with_connection
def abi(connection: Connection, name: str, language: str, file: Path | None) -> None:
    """Print the actions, tables and events of the contract NAME.

    A program needs this description to call the contract without Python. It holds for one version, so write it again
    after an upgrade.

    \b
    Example:
      p2pledger contract abi beds --format ts
    """
    from p2pledger.contracts.abi import abi_of
    from p2pledger.contracts.typescript import typescript_of

    digest, program = _deployed(connection, name) if file is None else _in_file(name, file)
    if language == "ts":
        click.echo(typescript_of(name, digest, program), nl=False)
    else:
        click.echo(json.dumps(abi_of(name, digest, program), indent=2))


def _deployed(connection: Connection, name: str) -> "tuple[bytes, Program]":
    from p2pledger.client.contracts import open_contract

    found = connection.ask(connection.anybody(), lambda ledger: open_contract(ledger, name))
    return found.deployment.program, found.program


def _in_file(name: str, file: Path) -> "tuple[bytes, Program]":
    from p2pledger.contracts.checker import check
    from p2pledger.health.deployed import catalogue

    catalogue.check_name(name)
    data = translate_file(file)
    return catalogue.program_hash(data), check(data)
