"""The options that all `p2pledger patient` commands share: which patient, and which clerk."""

import functools
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.hospital.desk import Desk
from p2pledger.moved import names_of

if TYPE_CHECKING:
    from p2pledger.custodian.patients.index import Identifier


@dataclass(frozen=True, slots=True)
class DeskOptions(Desk):
    """A command's desk, whose connection can print."""

    connection: Connection


def with_desk(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add --gateway and the connection options, and pass `DeskOptions` as the first argument."""

    @click.option(
        "--gateway",
        type=click.Path(file_okay=False, path_type=Path),
        envvar="P2PLEDGER_GATEWAY",
        metavar="FOLDER",
        help="The gateway's folder, which Patient/ID and --clerk need. [default: the home's; env: P2PLEDGER_GATEWAY]",
    )
    @with_connection
    @functools.wraps(command)
    def wrapped(connection: Connection, *args: Any, gateway: Path | None, **options: Any) -> Any:
        return command(DeskOptions(connection, gateway), *args, **options)

    return wrapped


def clerk_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add --clerk and --clerk-wallet."""
    listed = click.option("--clerk", metavar="SUBJECT", help="The clerk, as the staff list names them.")
    wallet = click.option("--clerk-wallet", type=FILE, help="The clerk's own wallet, instead of --clerk.")
    return listed(wallet(command))


def numbers(identifiers: "Sequence[Identifier]") -> list[str]:
    """Write identifiers as the commands take them."""
    return [f"{system}|{value}" for system, value in identifiers]


__getattr__ = names_of(__name__)
