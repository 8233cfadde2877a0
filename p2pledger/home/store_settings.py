"""The `[store]` section of a home's and a gateway's settings, and the location of a store that follows from it."""

import re
from dataclasses import dataclass, field
from pathlib import Path
from typing import Annotated, Literal
from urllib.parse import unquote

import msgspec
from msgspec import Meta

from p2pledger.home.paths import exists
from p2pledger.primitives.errors import ConfigError

_PASSWORD = re.compile(r"://[^@]*:[^@]*@|password\s*=", re.IGNORECASE)


class StoreSection(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """Where the services keep their state. By default it is in SQLite files, which need no setup."""

    url: str = ""
    """A PostgreSQL database that several machines share, such as postgresql://USER@db1,db2/NAME?sslmode=verify-full.
    List the primary and its standbys; the one that accepts writes is used. The URL may have any libpq parameter but a
    password. Needs the extra `postgres`, and 'p2pledger store upgrade' to create the tables.
    """
    password_file: str = ""
    """A file with the database password, absolute or relative to the folder of the settings. It is read again for each
    new connection. If empty, the password comes from the variable P2PLEDGER_STORE_PASSWORD (for a gateway,
    P2PLEDGER_GATEWAY_STORE_PASSWORD), or else from PGPASSWORD or ~/.pgpass.
    """
    schema: Annotated[str, Meta(pattern="^([a-z_][a-z0-9_]{0,62})?$")] = ""
    """The PostgreSQL schema. If empty, it is `p2pledger_custodian` for a home and `p2pledger_gateway` for a gateway.
    Set it if several organisations, or gateways with different `staff.secret` files, use one database.
    """
    connections: Annotated[int, Meta(ge=2, le=256)] = 8
    """How many connections to PostgreSQL each process may open, besides two that renew its locks."""
    timeout_s: Annotated[int, Meta(ge=1, le=600)] = 3
    """How long one statement may take on PostgreSQL. A server that is silent for a second longer counts as failed.
    Raise it for a slow or distant server; a failover then takes longer to notice.
    """

    def check(self) -> None:
        """Raise ConfigError if the URL is unusable. The message never quotes it, because it might hold a password."""
        if _PASSWORD.search(self.url) or _PASSWORD.search(unquote(self.url.partition("?")[2])):
            raise ConfigError(
                "store.url must not contain a password, because settings are printed and backed up. Put it into the "
                "file that store.password_file names, or into the variable PGPASSWORD"
            )
        if self.url and not self.url.startswith(("postgresql://", "postgres://")):
            raise ConfigError("store.url must start with postgresql://; leave it empty for the embedded store")

    def server(self, folder: Path, default_schema: str, password_variable: str = "") -> "Server | None":
        """Return the server that the settings in `folder` name, or None for the embedded store. Raises ConfigError."""
        self.check()
        if not self.url:
            return None
        password_file = folder.absolute() / self.password_file if self.password_file else None
        schema = self.schema or default_schema
        return Server(self.url, schema, password_file, self.connections, self.timeout_s, password_variable, folder)


@dataclass(frozen=True, slots=True)
class Server:
    """A schema in a PostgreSQL database. The first fields are those of `StoreSection`."""

    url: str
    schema: str
    password_file: Path | None = None
    connections: int = 8
    timeout_s: int = 3
    password_variable: str = ""
    """The environment variable that may have the password."""
    folder: Path | None = field(default=None, compare=False)
    """The home or gateway folder whose settings these are, and which remembers the database
    (`service/database/marker.py`).
    """

    def __str__(self) -> str:
        return f"schema {self.schema} at {self.url.partition('?')[0]}"


@dataclass(frozen=True, slots=True)
class Location:
    """Where one store is: in its file, or on a server if there is one. Several stores can share a schema."""

    file: Path
    """The SQLite file. Its name without the suffix is the store's name, on a server too."""
    server: Server | None = None
    journal: Literal["rollback", "wal"] = "rollback"
    """SQLite's journal mode. With `wal` a commit needs only one sync, but the file alone is no longer a whole copy, and
    deleted values linger in the log.
    """
    detects_restores: bool = False
    """Whether the store notices when it goes back in time (`service/database/restores.py`). Only one store in a schema
    can.
    """
    bucket: tuple[str, str, str] | None = field(default=None, compare=False)
    """The URL, endpoint and region of a bucket in which the store's owner keeps what must survive a rollback."""

    @property
    def name(self) -> str:
        return self.file.stem

    def exists(self) -> bool:
        """Return whether there can be anything to read. Opening a store would create its file."""
        return self.server is not None or exists(self.file)

    def kind(self, table: str) -> str:
        """Return what the database's `kind` columns hold for one of this store's tables or queues."""
        return table if self.server is None else f"{self.name}/{table}"

    def __str__(self) -> str:
        return str(self.file) if self.server is None else f"the store {self.name} in {self.server}"
