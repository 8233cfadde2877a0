"""Work on whole stores that needs no keys: upgrade, copy, compare and inspect them. All calls raise StoreError.

Importing this module loads SQLAlchemy.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from hashlib import blake2b
from typing import Any, NamedTuple

from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.store import restores
from p2pledger.store.settings import Location, Server
from p2pledger.store.sql.connection import Connection
from p2pledger.store.sql.database import database_at, driver_for, server_database
from p2pledger.store.sql.schema import CONTENTS, FORMAT

_PAGE_ROWS, _PAGE_BYTES = 1_000, 1024 * 1024
_Page = list[dict[str, Any]]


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
    def is_empty(self) -> bool:
        return not (self.rows or self.items or self.open_groups)


@dataclass(frozen=True, slots=True)
class ServerStatus:
    """What an operator should know about the primary, as far as the store's role can see it."""

    version: str
    is_encrypted: bool
    """Whether this connection uses TLS."""
    has_synchronous_standby: bool
    """Whether the server is set up to wait for a standby before it confirms a commit."""
    other_schemas: tuple[str, ...]
    """The other schemas with stores that this role can read."""
    stores: tuple[str, ...]
    """The names of the stores in this schema."""


def upgrade(location: Location) -> Upgrade:
    """Bring a store's database to this release's format, creating it if necessary. Raises ConfigError too.

    A server's schema is upgraded for all stores in it. The upgrade is one transaction, so it can be interrupted.
    """
    return Upgrade(driver_for(location).upgrade(), FORMAT)


def server_status(server: Server) -> ServerStatus:
    """Ask the primary about itself. Raises ConfigError too."""
    with server_database(server).connect() as connection:
        ((version, is_encrypted, is_synchronous, others),) = connection.run(connection.server_sql.server_status)
        stores = tuple(name for (name,) in connection.run(connection.server_sql.store_names))
    return ServerStatus(version, is_encrypted, is_synchronous, tuple(others), stores)


def contents_of(location: Location) -> Contents:
    """Count and hash what a store holds at one moment."""
    with database_at(location).snapshot() as connection:
        return _summarise(_pages(connection, location))


def copy_store(source: Location, target: Location, progress: Callable[[int], None] = lambda _: None) -> Contents:
    """Copy a store as it is at one moment, in one transaction, and return what was read. Raises InvalidInput too.

    The target must be empty. Rows stay encrypted, and queues keep their order; locks and claims are left behind.
    `progress` gets the number of rows so far. An embedded source cannot be written meanwhile unless its journal is WAL.
    """
    with database_at(source).snapshot() as reader, database_at(target).transaction(target.name) as writer:
        if next(_pages(writer, target), None) is not None:
            raise InvalidInput(f"{target} is not empty, and is not overwritten")

        def copied() -> Iterator[tuple[str, _Page]]:
            done = 0
            for table, page in _pages(reader, source):
                writer.run_each(writer.sql.load[table], (row | {"kind": target.kind(row["kind"])} for row in page))
                progress(done := done + len(page))
                yield table, page

        contents = _summarise(copied())
        if target.server is not None:
            writer.run(writer.server_sql.register_store, name=target.name, fingerprint=None)
        if source.detects_restores and target.detects_restores:
            restores.set_revision(writer, restores.revision_of(writer), restores.revision_of(reader))
            if (mark := restores.oldest_mark(reader)) is not None:
                restores.add_mark(writer, mark)
        return contents


def _pages(connection: Connection, location: Location) -> Iterator[tuple[str, _Page]]:
    """Yield a store's database rows by table, with the kinds that they have in a file, in the same order everywhere."""
    prefix = location.kind("")
    for table, columns in CONTENTS.items():
        for kind in _kinds(connection, table, prefix):
            after: object = 0 if table == "items" else b""
            statement = connection.sql.dump[table]
            while page := connection.page(statement, _PAGE_ROWS, _PAGE_BYTES, kind=kind, after=after):
                after, own_kind = page[-1][0], {"kind": kind.removeprefix(prefix)}
                yield table, [own_kind | dict(zip(columns, row[1:], strict=True)) for row in page]


def _kinds(connection: Connection, table: str, prefix: str) -> Iterator[str]:
    """Yield the kinds in a table that start with `prefix`, by jumping through the index."""
    kind = prefix
    while (kind := connection.run(connection.sql.next_kind[table], after=kind)[0][0]) and kind.startswith(prefix):
        yield kind


def _summarise(pages: Iterator[tuple[str, _Page]]) -> Contents:
    counts, digest = dict.fromkeys(CONTENTS, 0), blake2b(digest_size=32)
    for table, page in pages:
        counts[table] += len(page)
        for row in page:
            digest.update(encode((table, *row.values())))
    return Contents(counts["entries"], counts["items"], counts["open_groups"], digest.digest())
