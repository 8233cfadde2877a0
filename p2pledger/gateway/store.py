"""Where a gateway keeps its state: in `gateway.db` in its folder, or on the server that its `store.url` names.

On a server it has its own schema and keys, and should have its own role, so that it cannot read the custodian's rows.
"""

from pathlib import Path

from p2pledger.gateway.config import GatewayConfig
from p2pledger.store.settings import Location

_FILE, _SCHEMA = "gateway.db", "p2pledger_gateway"


def store_location(folder: Path, config: GatewayConfig) -> Location:
    """Return where the gateway in `folder` has its store, which all its workers share."""
    return Location(folder / _FILE, config.store.server(folder, _SCHEMA), journal="wal")
