"""`p2pledger store`: look after the stores of a home's services and of gateways."""

from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import CommandContext, with_session

if TYPE_CHECKING:
    from p2pledger.store.settings import Location


@click.group(cls=CommandGroup)
def store() -> None:
    """Look after the database of a home's services, or of a gateway."""


@store.command()
@click.option(
    "--gateway",
    "gateway_folder",
    type=click.Path(file_okay=False, path_type=Path),
    help="Upgrade the store of the gateway in this folder, instead of the home's.",
)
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
    from p2pledger.store import admin

    rows = []
    for location in _home_databases(session) if gateway_folder is None else [_gateway_location(gateway_folder)]:
        if location.server is not None or location.file.exists():
            before, after = admin.upgrade(location)
            rows.append({"database": str(location.server or location.file), "before": before, "format": after})
    session.show_all(rows, ["database", "before", "format"])


def _home_databases(session: CommandContext) -> "list[Location]":
    """Return a store in each database of a home. On a server, all stores are in one."""
    from p2pledger.custodian.service.database import office_location
    from p2pledger.store.settings import Location

    home = session.load_home()
    office = office_location(home)
    return [office] if office.server else [office, *map(Location, home.layout.stand_in_files())]


def _gateway_location(folder: Path) -> "Location":
    from p2pledger.cli.services.gateway import require_gateway_libraries

    require_gateway_libraries()
    from p2pledger.gateway.config import load_config
    from p2pledger.gateway.store import store_location

    return store_location(folder, load_config(folder))
