"""A gateway's stores and access details, for tests that build the gateway's parts by hand."""

from pathlib import Path

from p2pledger.gateway.store import spool_location
from p2pledger.gateway.stores import Stores
from p2pledger.home.store_settings import Location
from p2pledger.records.wire.details_wire import AccessDetail, Requestor
from p2pledger.service.database.keys import StoreKeys
from p2pledger.service.database.store import Store

KEYS = StoreKeys.derive(bytes(32), "gateway")
PID, LEASE = b"p" * 16, b"p2gl" + b"l" * 12


def stores_in(folder: Path, keys: StoreKeys = KEYS, *, has_spool: bool = False) -> Stores:
    folder.mkdir(parents=True, exist_ok=True)
    main = Store(Location(folder / "gateway.db", journal="wal"), keys)
    return Stores(main, Store(spool_location(folder), keys) if has_spool else None)


def detail(number: int, *leases: bytes) -> AccessDetail:
    """Return the detail of an answer with the Patient and one Observation, by default under LEASE."""
    requestor, records = Requestor(bytes(16), None, "", "", "", ""), ("Patient/ann", f"Observation/{number}")
    when = bytes([number]) * 16, PID, 1_790_000_000_000 + number
    return AccessDetail(
        *when, "read", "done", requestor, "TREAT", "", "", "", False, records, leases or (LEASE,), False
    )
