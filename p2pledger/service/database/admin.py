"""Work on whole stores: upgrade, copy, compare and inspect them. All calls raise StoreError.

Importing this module loads SQLAlchemy.
"""

from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from hashlib import blake2b
from typing import Any, NamedTuple

from p2pledger.home.store_settings import Location, Server
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.service.database import restores
from p2pledger.service.database.continuity import break_continuity
from p2pledger.service.database.keys import StoreKeys
from p2pledger.service.database.marker import require_known_schema
from p2pledger.service.database.queues import place_of_item
from p2pledger.service.database.sql.connection import Connection
from p2pledger.service.database.sql.database import database_at, driver_for, server_driver
from p2pledger.service.database.sql.formats import format_of, require_current_format
from p2pledger.service.database.sql.placement import placement_of
from p2pledger.service.database.sql.schema import CONTENTS, FORMAT

Progress = Callable[[str, int, int], None]
"""Receives what is being done, the number of rows so far, and their total."""
_PAGE_ROWS, _PAGE_BYTES = 1_000, 1024 * 1024
_ADMIN_S = 600
_Page = list[dict[str, Any]]


def _silent(what: str, done: int, total: int) -> None:
    pass


class Upgrade(NamedTuple):
    """A database's format before and after an upgrade. Before, 0 means that it was empty or had no number."""

    before: int
    after: int


@dataclass(frozen=True, slots=True)
class Contents:
    """What a store holds. It is equal for a store and its copy, whichever databases they are in."""

    rows: int
    items: int
    open_groups: int
    digest: bytes

    @property
    def total(self) -> int:
        return self.rows + self.items + self.open_groups

    @property
    def is_empty(self) -> bool:
        return not self.total

    def __str__(self) -> str:
        return f"{self.total:,} {'row' if self.total == 1 else 'rows'}, {self.items:,} of them in queues"


@dataclass(frozen=True, slots=True)
class ServerStatus:
    """What an operator should know about the primary, as far as the store's role can see it."""

    version: str
    has_synchronous_standby: bool
    """Whether the server is set up to wait for a standby before it confirms a commit."""
    standbys: int
    """How many replication connections it has. An ordinary role cannot see what kind they are."""
    other_schemas: tuple[str, ...]
    """The other schemas with stores that this role can read."""
    reading_schemas: tuple[str, ...]
    """The other schemas with stores whose owners can read this one."""
    stores: tuple[str, ...]
    """The names of the stores in this schema."""
    is_encrypted: bool
    """Whether this connection uses TLS."""
    is_verified: bool
    """Whether it also checks the server's certificate and name."""
    is_local: bool
    """Whether all hosts in the URL are this machine."""
    hosts: int


@dataclass(frozen=True, slots=True)
class OpenStore:
    """A store, and a connection to its database."""

    location: Location
    connection: Connection

    def contents(self, progress: Progress = _silent) -> Contents:
        """Count and hash what the store holds."""
        return _summarise(self.pages("checking", progress))

    def kinds(self, table: str) -> Iterator[str]:
        """Yield the names of the store's tables or queues in a database table, by jumping through the index."""
        kind = prefix = self.location.kind("")
        statement = self.connection.sql.next_kind[table]
        while (kind := self.connection.run(statement, after=kind)[0][0]) and kind.startswith(prefix):
            yield kind.removeprefix(prefix)

    def pages(self, activity: str, progress: Progress) -> Iterator[tuple[str, _Page]]:
        """Yield the database rows by table, with the kinds that they have in a file, in the same order everywhere."""
        connection, kind_of, done = self.connection, self.location.kind, 0
        parts = [(table, name) for table in CONTENTS for name in self.kinds(table)]
        total = sum(connection.run(connection.sql.count_kind[table], kind=kind_of(name))[0][0] for table, name in parts)
        for table, name in parts:
            after: object = 0 if table == "items" else b""
            statement, columns = connection.sql.dump[table], CONTENTS[table]
            while page := connection.page(statement, _PAGE_ROWS, _PAGE_BYTES, kind=kind_of(name), after=after):
                after, done = page[-1][0], done + len(page)
                yield table, [{"kind": name} | dict(zip(columns, row[1:], strict=True)) for row in page]
                progress(f"{activity} the store {self.location.name}", done, total)


def upgrade(location: Location) -> Upgrade:
    """Bring a store's database to this release's format, creating it if necessary. Raises ConfigError too.

    A server's schema is upgraded for all stores in it. The upgrade is one transaction, so it can be interrupted.
    """
    return Upgrade(driver_for(location).upgrade(), FORMAT)


def server_status(server: Server) -> ServerStatus:
    """Ask the primary about itself. Raises ConfigError too."""
    driver = server_driver(server)
    with closing(driver.open()) as connection:
        require_known_schema(server, placement_of(connection, server).id)
        ((version, is_synchronous, standbys, others, readers),) = connection.run(connection.server_sql.server_status)
        stores = tuple(name for (name,) in connection.run(connection.server_sql.store_names))
        return ServerStatus(
            version, is_synchronous, standbys, tuple(others), tuple(readers), stores, *driver.transport(connection)
        )


def state_of(location: Location) -> tuple[int, bool]:
    """Return the format of an existing store, without upgrading it, and whether it counts as restored."""
    with closing(driver_for(location).connect()) as connection:
        number = format_of(connection, location)
        if not location.detects_restores:
            return number, False
        has_lost = connection.has_table("revision") and restores.RevisionFile(location).has_lost(connection)
        return number, has_lost or restores.oldest_mark(connection) is not None


def probe(location: Location) -> None:
    """Commit a write to a store of the current format, without changing what it holds."""
    with closing(driver_for(location).connect()) as connection:
        connection.probe()


def accept_restore(location: Location) -> None:
    """Stop counting a store as restored."""
    with restores.RevisionFile(location).counting(database_at(location).transaction(location.name)) as connection:
        if restores.oldest_mark(connection) is not None:
            break_continuity(connection, location)
        restores.remove_marks(connection)


def contents_of(location: Location) -> Contents:
    """Count and hash what a store holds at one moment."""
    with database_at(location).snapshot() as connection:
        return OpenStore(location, connection).contents()


def decrypt_all(location: Location, keys: StoreKeys, progress: Progress) -> int:
    """Check that every row and item of a store can be decrypted, and return their number."""
    total = 0
    with database_at(location).snapshot() as connection:
        for table, page in OpenStore(location, connection).pages("reading", progress):
            total += len(page)
            for row in () if table == "open_groups" else page:
                place = row["name"] if table == "entries" else place_of_item(row["kind"], row["group_key"])
                keys.open(row["value"], place, location)
    return total


def count_all(connection: Connection) -> int:
    """Count the rows and items of all stores in a database."""
    return sum(connection.run(statement)[0][0] for statement in connection.sql.count_all)


def has_rows(connection: Connection) -> bool:
    """Return whether any store in a database has a row or an item."""
    return any(connection.run(statement, after="")[0][0] for statement in connection.sql.next_kind.values())


@contextmanager
def admin_connection(location: Location) -> Iterator[Connection]:
    """Connect to a server with long timeouts, whether or not services may use the schema now."""
    with closing(driver_for(location).connect(_ADMIN_S)) as connection:
        require_current_format(connection, location.server)
        yield connection


def copy_store(source: Location, target: Location, progress: Progress = _silent) -> Contents:
    """Copy a store as it is at one moment, in one transaction, and return what was read. Raises InvalidInput too.

    The target must be empty. An embedded source cannot be written meanwhile unless its journal is WAL.
    """
    is_file = source.server is None
    with (
        closing(driver_for(source).open()) if is_file else admin_connection(source) as reader,
        closing(driver_for(target).open()) as writer,
    ):
        reader.begin_snapshot()
        if source.server is not None:
            (placement := placement_of(reader, source.server)).require_in_use(source.server)
            require_known_schema(source.server, placement.id)
        writer.begin(target.name)
        contents = copy_rows(OpenStore(source, reader), OpenStore(target, writer), progress)
        writer.commit()
        return contents


def copy_rows(source: OpenStore, target: OpenStore, progress: Progress) -> Contents:
    """Copy a store into an empty one, as part of the caller's transactions, and return what was read.

    Rows stay encrypted, and queues keep their order; locks and claims are left behind. Raises InvalidInput too.
    """
    reader, writer, kind_of = source.connection, target.connection, target.location.kind
    if any(next(target.kinds(table), None) for table in CONTENTS):
        raise InvalidInput(f"{target.location} is not empty, and is not overwritten")

    def copied() -> Iterator[tuple[str, _Page]]:
        for table, page in source.pages("copying", progress):
            writer.run_each(writer.sql.load[table], (row | {"kind": kind_of(row["kind"])} for row in page))
            yield table, page

    contents = _summarise(copied())
    if target.location.server is not None:
        writer.run(writer.server_sql.register_store, name=target.location.name, fingerprint=None)
    if source.location.detects_restores and target.location.detects_restores:
        restores.set_revision(writer, target.location, restores.revision_of(writer), restores.revision_of(reader))
        if (mark := restores.oldest_mark(reader)) is not None:
            restores.add_mark(writer, mark)
    return contents


def _summarise(pages: Iterator[tuple[str, _Page]]) -> Contents:
    counts, digest = dict.fromkeys(CONTENTS, 0), blake2b(digest_size=32)
    for table, page in pages:
        counts[table] += len(page)
        for row in page:
            digest.update(encode((table, *row.values())))
    return Contents(counts["entries"], counts["items"], counts["open_groups"], digest.digest())
