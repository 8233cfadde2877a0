"""Move a folder's stores to its server and back, so that a kill at any point leaves at most one place that is used.

    to the server   1. Copy and compare in one transaction, which leaves the schema `arriving`.
                    2. Write the folder's marker. Until then, services can go on with the files.
                    3. Declare the schema `in use`.
                    4. Replace the files with notes.

    back            1. Copy into temporary files, and compare.
                    2. Declare the schema `leaving`. Until then, services can go on with the server.
                    3. Give the files their names.
                    4. Empty the schema, and declare that the stores have `left`.
                    5. Remove the marker.

Services use a schema only while it is `in use`, and files only while there is no marker. Repeating a move finishes it.
All calls raise ConfigError, InvalidInput or StoreError. Importing this module loads SQLAlchemy.
"""

import secrets
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from itertools import count
from pathlib import Path
from typing import NamedTuple

from p2pledger.home.files import make_folder, sync_folder
from p2pledger.home.paths import exists
from p2pledger.home.store_settings import Location, Server
from p2pledger.primitives.errors import ConfigError, InvalidInput, StoreError
from p2pledger.service.database import admin, restores
from p2pledger.service.database.admin import Contents, OpenStore, Progress
from p2pledger.service.database.files import leave_note, remove_side_files
from p2pledger.service.database.folder import StoreFolder
from p2pledger.service.database.folder_lock import shared_lock
from p2pledger.service.database.local_copy import local_copy_file
from p2pledger.service.database.marker import MARKER, read_marker, require_known_schema, write_marker
from p2pledger.service.database.sql.connection import Connection
from p2pledger.service.database.sql.database import driver_for, server_database
from p2pledger.service.database.sql.placement import Placement, placement_of

_LINGER_S = 2.0
"""How long a server may take to notice that a client has gone."""


class Moved(NamedTuple):
    """A store's file, and what the store holds."""

    file: Path
    contents: Contents


def move_to_server(folder: StoreFolder, import_old_files: Callable[[], None], progress: Progress) -> list[Moved]:
    """Move the embedded stores, if there are any. `import_old_files` first adds what earlier releases kept in files."""
    server = _server_of(folder)
    admin.upgrade(folder.main)
    if not folder.embedded():
        return []
    with _alone_in(folder), _alone_on(folder) as connection:
        placement, has_marker = placement_of(connection, server), read_marker(folder.root) is not None
        if placement.state == "leaving":
            placement.require_in_use(server)
        if placement.state == "in use" and admin.has_rows(connection):
            return _finish_or_refuse(folder, connection, progress)
        if has_marker and folder.file_of(folder.main.name) not in folder.embedded():
            require_known_schema(server, placement.id)  # The main store is in that other database.
        if not has_marker:
            import_old_files()
        with _write_locked(folder.embedded()) as sources:
            placement = Placement(secrets.token_hex(16), "arriving")
            moved = _copy_in(server, connection, sources, placement, progress)
            restores.RevisionFile(folder.main).forget_writer()
            write_marker(folder.root, server, placement.id)
            _declare(connection, placement._replace(state="in use"))
            for one in moved:
                leave_note(one.file)
        return moved


def _copy_in(
    server: Server, connection: Connection, sources: Sequence[OpenStore], placement: Placement, progress: Progress
) -> list[Moved]:
    connection.begin(None)
    connection.run(connection.server_sql.empty_schema)
    moved = []
    for source in sources:
        target = OpenStore(replace(source.location, server=server), connection)
        moved.append(Moved(source.location.file, _copy_and_compare(source, target, progress)))
        _require_all_rows(source, moved[-1:])
    _declare(connection, placement)
    connection.commit()
    return moved


def _finish_or_refuse(folder: StoreFolder, connection: Connection, progress: Progress) -> list[Moved]:
    """Remove files whose contents the server already has, as after a move that was interrupted in its last step."""
    server = _server_of(folder)
    with _write_locked(folder.embedded()) as sources:
        moved = [Moved(one.location.file, one.contents(progress)) for one in sources]
        there = [OpenStore(replace(one.location, server=server), connection).contents(progress) for one in sources]
        if there != [one.contents for one in moved] or read_marker(folder.root) is None:
            raise InvalidInput(
                f"{server} already has data, which is not overwritten. To use that data instead of the files, "
                f"run {folder.command('join')}. To keep the files' data, set store.schema to an empty schema"
            )
        require_known_schema(server, placement_of(connection, server).id)
        for one in moved:
            leave_note(one.file)
    return moved


def move_to_files(folder: StoreFolder, progress: Progress) -> list[Moved]:
    """Move all stores in the server's schema into the folder, and leave the schema empty."""
    server = _server_of(folder)
    with _alone_in(folder), _alone_on(folder) as connection:
        placement, files, moved = placement_of(connection, server), folder.embedded(), []
        require_known_schema(server, placement.id)
        if not (placement.state == "left" and files):
            if placement.state != "leaving":
                placement.require_in_use(server)
                folder.checked()  # Only files from an interrupted attempt may be overwritten.
            moved = _copy_out(folder, connection, progress)
            write_marker(folder.root, server, placement.id)
            _declare(connection, placement._replace(state="leaving"))
            for one in moved:
                remove_side_files(one.file)
                _partial(one.file).replace(one.file)
                sync_folder(one.file.parent)
            connection.begin(None)
            connection.run(connection.server_sql.empty_schema)
            _declare(connection, placement._replace(state="left"))
            connection.commit()
        copy = local_copy_file(folder.main)  # Nothing would keep it current, so deleted rows would stay in it.
        copy.unlink(missing_ok=True)
        remove_side_files(copy)
        (folder.root / MARKER).unlink(missing_ok=True)
        sync_folder(folder.root)
        return moved


def _copy_out(folder: StoreFolder, connection: Connection, progress: Progress) -> list[Moved]:
    names = [name for (name,) in connection.run(connection.server_sql.store_names)]
    moved = []
    for name in dict.fromkeys([folder.main.name, *names]):
        final = folder.file_of(name)
        if final.name != name:
            raise StoreError(f"{folder.server} has a store named {name!r}, which cannot be a file's name")
        partial = replace(final, file=_partial(final.file), journal="rollback")
        make_folder(partial.file.parent)
        partial.file.unlink(missing_ok=True)
        remove_side_files(partial.file)
        source = OpenStore(replace(final, server=folder.server), connection)
        with _write_locked([partial]) as (target,):
            moved.append(Moved(final.file, _copy_and_compare(source, target, progress)))
            target.connection.commit()
    _require_all_rows(OpenStore(folder.main, connection), moved)
    return moved


def join_server(folder: StoreFolder, confirm: Callable[[str], None], progress: Progress) -> list[Moved]:
    """Make a folder use what its server has, and return the files that were set aside, under their new names.

    `confirm` gets a description of what would be given up, and raises to refuse.
    """
    server = _server_of(folder)
    with _alone_in(folder), closing(driver_for(folder.main).open()) as connection:
        schema_id, is_empty = placement_of(connection, server).id, not admin.has_rows(connection)
        with _write_locked(folder.embedded()) as stores:
            found = [Moved(one.location.file, one.contents(progress)) for one in stores]
        kept, marker = [one for one in found if not one.contents.is_empty], read_marker(folder.root)
        if kept and is_empty:
            raise InvalidInput(f"{server} is empty. To put the files' data there, run {folder.command('move')}")
        if kept:
            confirm("; ".join(f"{one.file} will no longer be used ({one.contents})" for one in kept))
        elif is_empty and marker is not None and marker.id != schema_id:
            confirm(f"{server} is empty, so all that was in {marker.server} will be missing")
        if marker is None or marker.id != schema_id:
            restores.RevisionFile(folder.main).forget_writer()
        write_marker(folder.root, server, schema_id)
        aside = [one._replace(file=_set_aside(one.file)) for one in kept]
        for one in found:
            leave_note(one.file)
        return aside


def _set_aside(file: Path) -> Path:
    names = (file.with_name(f"{file.name}.unused-{number}") for number in count(1))
    return file.rename(next(name for name in names if not exists(name)))


def _copy_and_compare(source: OpenStore, target: OpenStore, progress: Progress) -> Contents:
    has_lost = source.location.detects_restores and restores.RevisionFile(source.location).has_lost(source.connection)
    contents = admin.copy_rows(source, target, progress)
    if has_lost:  # The evidence of a restore does not move with the rows.
        restores.add_mark(target.connection, restores.UNKNOWN_AGE)
    if (found := target.contents(progress)) != contents:
        raise StoreError(
            f"the copy of {source.location} differs from it: {found} with digest {found.digest.hex()} instead of "
            f"{contents} with digest {contents.digest.hex()}. Nothing was moved; check the disks, and try again"
        )
    return contents


def _require_all_rows(source: OpenStore, moved: Sequence[Moved]) -> None:
    """Count the source in another way than it was read, because the digests cover only what was read."""
    if unread := admin.count_all(source.connection) - sum(one.contents.total for one in moved):
        place = source.location.server or source.location.file
        raise StoreError(f"{place} has {unread} rows that belong to no table of a store. Nothing was moved")


def _declare(connection: Connection, placement: Placement) -> None:
    connection.run(connection.server_sql.change_placement, **placement._asdict())


def _partial(file: Path) -> Path:
    return file.with_suffix(".partial")


def _server_of(folder: StoreFolder) -> Server:
    if folder.server is None:
        raise ConfigError(
            f"store.url is not set for {folder.root}. It must name the PostgreSQL server, also for a move back"
        )
    return folder.server


@contextmanager
def _alone_in(folder: StoreFolder) -> Iterator[None]:
    try:
        with ExitStack() as locks:
            for path in dict.fromkeys([folder.root, *(one.file.parent for one in folder.embedded())]):
                locks.enter_context(shared_lock(path).exclusive())
            yield
    except OSError as error:
        raise StoreError(f"{error}. Repair that, and run the command again") from error


@contextmanager
def _alone_on(folder: StoreFolder) -> Iterator[Connection]:
    """Yield the only connection that may use the schema. Every other one holds the same advisory lock, shared."""
    server, deadline_s = _server_of(folder), time.monotonic() + _LINGER_S
    server_database(server).close_idle()
    with admin.admin_connection(folder.main) as connection:
        while not connection.run(connection.server_sql.own_schema)[0][0]:
            if time.monotonic() > deadline_s:
                clients = ", ".join(client for (client,) in connection.run(connection.server_sql.schema_users))
                raise ConfigError(
                    f"{server} is in use from {clients or 'another process'}. Stop its services on all machines, and "
                    "run the command again. Nodes may keep running"
                )
            time.sleep(0.05)
        yield connection


@contextmanager
def _write_locked(files: Sequence[Location]) -> Iterator[list[OpenStore]]:
    """Open files under their write locks, which also hold off programs of release 0.3.0. Nothing is committed."""
    with ExitStack() as connections:
        stores = [OpenStore(one, connections.enter_context(closing(driver_for(one).open()))) for one in files]
        for one in stores:
            one.connection.begin(None)
        yield stores
