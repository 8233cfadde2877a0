"""The file in which a home or a gateway's folder notes that its stores are on a server, and in which database.

Without it, a command that lacks the services' environment variables, or a mistyped URL, would find an empty store.
"""

from contextlib import suppress
from pathlib import Path

import msgspec

from p2pledger.home.files import put_private, sync_folder
from p2pledger.home.store_settings import Server
from p2pledger.primitives.errors import StoreError, UnusableStore

MARKER = "store-server.json"
_FORMAT = 1


class _Numbered(msgspec.Struct, frozen=True):
    format: int


class Marker(_Numbered, frozen=True):
    """Where a folder's stores are."""

    server: str
    """For messages only, because the same database can be reached under many URLs."""
    id: str
    """The id in the schema's table `placement`. It survives a failover and a dump, and each move makes a new one."""


def read_marker(folder: Path) -> Marker | None:
    """Return a folder's marker, or None if it has none. Raises UnusableStore."""
    path = folder / MARKER
    try:
        data = path.read_bytes()
        if (found := msgspec.json.decode(data, type=_Numbered).format) > _FORMAT:
            raise UnusableStore(f"{path} has format {found}, which this release does not know. Install a newer release")
        return msgspec.json.decode(data, type=Marker)
    except FileNotFoundError:
        return None
    except (OSError, msgspec.MsgspecError) as error:
        raise UnusableStore(f"{path} cannot be read: {error}. Copy it from another machine, or delete it") from error


def write_marker(folder: Path, server: Server, schema_id: str) -> None:
    """Note durably that a folder's stores are on a server. Raises StoreError."""
    put_private(folder / MARKER, msgspec.json.encode(Marker(_FORMAT, str(server), schema_id)) + b"\n")
    with suppress(OSError):  # The service must be able to read a file that 'sudo p2pledger' has created.
        (folder / MARKER).chmod(0o644)
    sync_folder(folder)


def require_known_schema(server: Server, schema_id: str) -> None:
    """Raise UnusableStore if the folder that names this server has so far used another database."""
    marker = None if server.folder is None else read_marker(server.folder)
    if marker is not None and marker.id != schema_id:
        raise UnusableStore(
            f"{server} is not the database that {server.folder} has used so far, which was {marker.server}. Correct "
            "store.url and store.schema, or restore that database. If the change is intended, run 'p2pledger store "
            "join' for this folder"
        )


def note_first_use(server: Server, schema_id: str) -> None:
    """Write the marker if there is none yet. A folder that cannot be written cannot get an embedded store either."""
    if server.folder is not None and read_marker(server.folder) is None:
        with suppress(StoreError):
            write_marker(server.folder, server, schema_id)
