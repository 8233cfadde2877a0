"""Where a home's services keep their stores. The node itself never opens them; its own are in `stores.py`."""

from p2pledger.home.home import Home
from p2pledger.service.database.folder import StoreFolder

_SCHEMA, _PASSWORD = "p2pledger_custodian", "P2PLEDGER_STORE_PASSWORD"
_OTHER_FILES = ("stand-in-*.db", "notices.db", "staff-sessions.db")
"""The stores besides the custodian service's. They are moved with it, but are not backed up."""


def service_stores(home: Home) -> StoreFolder:
    """Return a home's stores as its settings describe them. Call `checked` before using one. Raises ConfigError."""
    root = home.layout.root
    files = (home.layout.office_tables.name, *_OTHER_FILES)
    return StoreFolder(root, "home", files, home.config.store.server(root, _SCHEMA, _PASSWORD))
