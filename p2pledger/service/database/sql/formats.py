"""Read a database's format number, and migrate it to this release's with Alembic."""

from pathlib import Path
from threading import Lock

import sqlalchemy as sa

from p2pledger.primitives.errors import StoreError, UnusableStore
from p2pledger.service.database.sql.connection import Connection
from p2pledger.service.database.sql.schema import FORMAT, FORMAT_TABLE

UPGRADE_TURN = "upgrade of the schema"
_migrating = Lock()
"""Alembic keeps the running migration in global variables."""


def format_of(connection: Connection, database: object) -> int:
    """Return a database's format, or 0 if it has no number. Raises UnusableStore if it is newer than this release's."""
    found = connection.run(connection.sql.format_number) if connection.has_table(FORMAT_TABLE) else []
    number = str(found[0][0]) if found else "0"
    if not number.isdecimal() or int(number) > FORMAT:
        raise UnusableStore(
            f"{database} has format {number}, but this release supports only formats up to {FORMAT}. "
            "Install a newer release"
        )
    return int(number)


def require_current_format(connection: Connection, database: object) -> None:
    """Raise UnusableStore unless a server's schema has this release's format."""
    if (found := format_of(connection, database)) < FORMAT:
        state = f"has format {found}" if found else "has no tables that this role may use"
        raise UnusableStore(
            f"{database} {state}, and this release needs format {FORMAT}. Run 'p2pledger store upgrade'"
        )


def migrate(connection: Connection, driver_name: str, database: object) -> int:
    """Upgrade a database in one transaction, and return the format that it had. Close the connection afterwards."""
    from alembic import command  # This takes a quarter of a second, so a current store must open without it.
    from alembic.config import Config

    config = Config()
    config.set_main_option("script_location", str(Path(__file__).with_name("migrations")).replace("%", "%%"))
    engine = sa.create_engine(f"{driver_name}://", creator=lambda: connection.raw, poolclass=sa.StaticPool)
    try:
        with _migrating, engine.connect() as bound:
            connection.begin(UPGRADE_TURN)
            before = format_of(connection, database)
            config.attributes["connection"] = bound
            bound.begin()  # Alembic leaves a transaction that is under way to its caller.
            command.upgrade(config, str(FORMAT))
            connection.commit()
    except sa.exc.DBAPIError as error:
        raise StoreError(f"{database} cannot be upgraded, and is unchanged: {error.orig}") from None
    return before
