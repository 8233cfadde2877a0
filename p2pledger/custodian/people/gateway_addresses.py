"""Record where the gateway of each FHIR server can be reached, for programs that must ask that server for merges.

Gateways announce themselves, so this works wherever their settings are.
"""

from collections import defaultdict
from contextlib import suppress
from functools import partial

import trio

from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables
from p2pledger.custodian.service.spool import is_written_soon
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import StoreError

_TABLE = "gateway addresses"
_RENEW_MS, _KEPT_MS = 3_600_000, 86_400_000


def note_gateway(tables: Tables, system: str, base: str) -> None:
    """Record a gateway's base URL, and the hour in which it was last announced. Blocks, and raises StoreError."""
    now_ms, name = tables.now_ms(), encode((system.removesuffix("/"), base.rstrip("/")))
    if (hour := encode(now_ms // _RENEW_MS)) != tables.get(_TABLE, name):
        tables.put(_TABLE, {name: hour})


def _announced(tables: Tables) -> list[bytes]:
    """List the gateways. Forget those that were silent for a day, unless the database would have refused them too."""
    hours = {name: decode(int, hour, ROW_BYTES_MAX) for name, hour in tables.all(_TABLE)}
    silent = {name for name, hour in hours.items() if hour * _RENEW_MS + _KEPT_MS <= tables.now_ms()}
    with suppress(StoreError):
        if silent and is_written_soon(partial(tables.delete, _TABLE, silent)):
            return sorted(hours.keys() - silent)
    return sorted(hours)


async def gateway_bases(tables: Tables, configured: str = "") -> list[list[str]]:
    """Return the base URLs of each server's gateways, with the one in the caller's settings. Raises StoreError."""
    read = partial(tables.read_despite_outage, partial(_announced, tables))
    servers = defaultdict[str, list[str]](list)
    for name in await trio.to_thread.run_sync(read, abandon_on_cancel=True):
        system, base = decode(tuple[str, str], name, ROW_BYTES_MAX)
        servers[system].append(base)
    if configured and not any(configured.rstrip("/") in bases for bases in servers.values()):
        return [[configured], *servers.values()]
    return [*servers.values()]
