"""Where a gateway keeps its state: in `gateway.db` in its folder, or on the server that its `store.url` names.

On a server it has its own schema and keys, and should have its own role, so that it cannot read the custodian's rows.
"""

from pathlib import Path

from p2pledger.gateway.config import STORE_PASSWORD, GatewayConfig
from p2pledger.home.store_settings import Location, StoreSection
from p2pledger.service.database.folder import StoreFolder

_FILES, _SCHEMA = ("gateway.db", "hints.db"), "p2pledger_gateway"


def gateway_stores(folder: Path, settings: StoreSection) -> StoreFolder:
    """Return a gateway's stores as its settings describe them. Call `checked` before using one. Raises ConfigError."""
    return StoreFolder(folder, "gateway", _FILES, settings.server(folder, _SCHEMA, STORE_PASSWORD), "wal")


def store_location(folder: Path, config: GatewayConfig) -> Location:
    """Return where the gateway in `folder` has its store, which all its workers share. Raises ConfigError."""
    return gateway_stores(folder, config.store).checked().main


def spool_location(folder: Path) -> Location:
    """Return where the gateway in `folder` keeps what it records while its database is down."""
    return Location(folder / "spool.db", journal="wal")
