"""The one row in which a server's schema says who it is, and whether services may use it. `move.py` changes it."""

from typing import Literal, NamedTuple

from p2pledger.home.store_settings import Server
from p2pledger.primitives.errors import UnusableStore
from p2pledger.service.database.sql.connection import Connection

State = Literal["arriving", "in use", "leaving", "left"]
_REFUSALS: dict[str, str] = {
    "arriving": "a move to it was interrupted. Run 'p2pledger store move' again, for the folder that has the files",
    "leaving": "a move from it was interrupted. Run 'p2pledger store move --back' again",
    "left": (
        "its stores were moved back into SQLite files. On the machine that has those files, remove store.url, or "
        "run 'p2pledger store move' to return to the server"
    ),
}


class Placement(NamedTuple):
    """A schema's random id, and its state."""

    id: str
    state: State

    def require_in_use(self, server: Server) -> None:
        """Raise UnusableStore unless services may use the schema."""
        if self.state != "in use":
            reason = _REFUSALS.get(self.state, "a newer release has changed it. Install that release")
            raise UnusableStore(f"{server} cannot be used: {reason}")


def placement_of(connection: Connection, server: Server) -> Placement:
    """Read a schema's placement. Raises StoreError."""
    found = connection.run(connection.server_sql.placement)
    if len(found) != 1:
        raise UnusableStore(f"{server} was only partly restored. Restore the whole schema, into an empty one")
    return Placement(*found[0])
