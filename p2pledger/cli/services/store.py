"""`p2pledger store`: look after the stores of a home's services and of gateways."""

import functools
import re
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import CommandContext, progress_lines, say, with_session
from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    from p2pledger.hospital.store_owners import StoreOwner
    from p2pledger.service.database.admin import Progress
    from p2pledger.service.database.checks import StoreReport
    from p2pledger.service.database.move import Moved

_GATEWAY = click.option(
    "--gateway",
    "gateway_folder",
    type=click.Path(file_okay=False, path_type=Path),
    metavar="FOLDER",
    help="Work on the store of the gateway in this folder, instead of the home's.",
)


@click.group(cls=CommandGroup)
def store() -> None:
    """Look after the database of a home's services, or of a gateway."""


@store.command()
@click.option("--prefix", default="p2pledger", show_default=True, help="The start of the roles' and schemas' names.")
def roles(prefix: str) -> None:
    """Print the SQL that gives the vault service and the gateways a PostgreSQL role and schema each.

    Neither role can read the other's schema. The database's administrator runs the SQL once, such as by piping
    it into psql.

    \b
    Example:
      p2pledger store roles --prefix city
    """
    from p2pledger.service.database.roles import OWNERS, roles_sql

    if not re.fullmatch("[a-z][a-z0-9_]{0,52}", prefix) or re.match("pg(_|$)", prefix):
        raise InvalidInput(
            f"--prefix {prefix!r} must be up to 53 of a-z, 0-9 and _, begin with a letter, and not be PostgreSQL's 'pg'"
        )
    click.echo(roles_sql(prefix), nl=False)
    passwords = " and ".join(f"'\\password {prefix}_{owner}'" for owner in OWNERS)
    say(f"Run this as the database's administrator. Then set the passwords in psql, with {passwords}.")
    if prefix != "p2pledger":
        say("Set store.schema in the home and in each gateway's folder to the name of its role.")


@store.command()
@_GATEWAY
@with_session
def upgrade(session: CommandContext, gateway_folder: Path | None) -> None:
    """Create the tables in the PostgreSQL database that store.url names, or bring them to this release's format.

    Run it on one machine, before the services of a new release start. Services that are running go on. The command
    can be interrupted and repeated. The embedded store does not need it, because its files upgrade themselves.

    \b
    Examples:
      p2pledger store upgrade --home /var/lib/p2pledger
      p2pledger store upgrade --gateway /var/lib/p2pledger-gateway
    """
    from p2pledger.service.database import admin

    stores, rows = _owner(session, gateway_folder).stores, []
    for location in [stores.main] if stores.server else stores.checked().embedded():
        before, after = admin.upgrade(location)
        rows.append({"database": str(location.server or location.file), "before": before, "format": after})
    session.show_all(rows, ["database", "before", "format"])
    if stores.server and stores.embedded():
        say(f"The data is still in {stores.root}. To move it to the server, run {stores.command('move')}.")


@store.command()
@_GATEWAY
@click.option("--back", is_flag=True, help="Move from the server into SQLite files in this folder.")
@with_session
def move(session: CommandContext, gateway_folder: Path | None, back: bool) -> None:
    """Move the stores of a home or a gateway to the PostgreSQL server in store.url, or back.

    Stop the services that use them first, on all machines; nodes may keep running. Each copy is compared with its
    original, which is then deleted. If the command is interrupted, run it again. The gateway in a home's [gateway]
    moves with the home.

    \b
    Examples:
      p2pledger store move --home /var/lib/p2pledger
      p2pledger store move --gateway /var/lib/p2pledger-gateway --back
    """
    from p2pledger.hospital.store_move import move_stores
    from p2pledger.service.logs import configure_logs

    configure_logs("info", "console", sys.stderr)  # The import of old files logs its progress.
    _show_moved(session, move_stores(_owners(session, gateway_folder), _progress, say, back=back))


@store.command()
@_GATEWAY
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@with_session
def join(session: CommandContext, gateway_folder: Path | None, yes: bool) -> None:
    """Use the data that the server in store.url already has, and set this folder's SQLite files aside.

    This is for a folder that was restored from a backup while the server survived, and for one that has so far used
    another database. A further machine with no data of its own does not need it.

    \b
    Example:
      p2pledger store join --home /var/lib/p2pledger
    """
    from p2pledger.service.database.move import join_server

    def confirm(loss: str) -> None:
        if yes:
            say(f"warning: {loss}")
        else:
            click.confirm(f"{loss}. Continue?", abort=True, err=True)

    owner = _owner(session, gateway_folder)
    owner.require_right_keys()
    aside = join_server(owner.stores, confirm, _progress())
    _show_moved(session, aside)
    rest = " Delete the files above when you are sure that you do not need them." if aside else ""
    say(f"{owner.stores.root} uses {owner.stores.server} now.{rest}")


@store.command()
@_GATEWAY
@with_session
def status(session: CommandContext, gateway_folder: Path | None) -> None:
    """Show where the stores of a home or a gateway are, and check the server's TLS, standby and roles.

    It needs no node, and changes no store. The exit status is 1 if something is wrong.

    \b
    Example:
      p2pledger store status --home /var/lib/p2pledger
    """
    from p2pledger.service.database.checks import examine

    reports = [examine(owner.stores) for owner in _owners(session, gateway_folder)]
    if session.form != "table":
        first, *gateways = (_facts(one) | {"findings": [each._asdict() for each in one.findings]} for one in reports)
        session.show(first | ({"gateway": gateways[0]} if gateways else {}))
    else:
        for report in reports:
            if report is not reports[0]:
                click.echo()
            session.show(_facts(report))
            for one in report.findings:
                click.echo()
                session.show({"wrong" if one.is_fault else "note": one.reason, "to do": one.remedy})
    if any(one.is_fault for report in reports for one in report.findings):
        raise click.exceptions.Exit(1)


@store.command("accept-restore")
@_GATEWAY
@with_session
def accept_restore(session: CommandContext, gateway_folder: Path | None) -> None:
    """Stop reporting that a gateway's database was restored from an older copy.

    \b
    Example:
      p2pledger store accept-restore --gateway /var/lib/p2pledger-gateway
    """
    from p2pledger.service.database import admin

    if gateway_folder is None:
        raise InvalidInput("give --gateway FOLDER. After a restore of a home's database, run 'p2pledger member losses'")
    location = _owner(session, gateway_folder).stores.checked().main
    is_restored = location.exists() and admin.state_of(location)[1]
    if is_restored:
        admin.accept_restore(location)
    say("Accepted." if is_restored else "This gateway's database does not count as restored.")


def _owner(session: CommandContext, gateway_folder: Path | None) -> "StoreOwner":
    from p2pledger.hospital.store_owners import GatewayOwner, HomeOwner

    return HomeOwner(session.load_home()) if gateway_folder is None else GatewayOwner(gateway_folder)


def _owners(session: CommandContext, gateway_folder: Path | None) -> "list[StoreOwner]":
    """Return the named gateway, or else the home with its own gateway."""
    from p2pledger.hospital.store_owners import GatewayOwner, owners_of

    return owners_of(session.load_home()) if gateway_folder is None else [GatewayOwner(gateway_folder)]


def _progress() -> "Progress":
    lines: Callable[[str], Callable[[int, int], None]] = functools.cache(progress_lines)
    return lambda what, done, total: lines(what)(done, total)


def _show_moved(session: CommandContext, moved: "Sequence[Moved]") -> None:
    rows = [
        {"file": file, "rows": found.rows + found.open_groups, "queued": found.items, "digest": found.digest}
        for file, found in moved
    ]
    if rows or session.form != "table":
        session.show_all(rows, ["file", "rows", "queued", "digest"])


def _facts(report: "StoreReport") -> dict[str, object]:
    facts: dict[str, object] = {"database": report.database, "usable": report.is_usable}
    if report.is_usable:
        facts |= {"format": report.format, "stores": report.stores, "restored": report.is_restored}
    if (server := report.server) is not None:
        facts |= {"PostgreSQL": server.version, "TLS": server.is_encrypted, "certificate verified": server.is_verified}
        facts |= {"standbys": server.standbys, "synchronous": server.has_synchronous_standby}
    return facts
