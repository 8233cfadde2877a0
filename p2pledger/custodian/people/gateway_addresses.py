"""Record where the gateway of each FHIR server can be reached, for programs that must ask that server for merges.

Gateways announce themselves, so this works wherever their settings are.
"""

from collections import defaultdict
from functools import partial

import trio

from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables
from p2pledger.primitives.codec import decode, encode

_TABLE = "gateway addresses"
_RENEW_MS, _KEPT_MS = 3_600_000, 86_400_000


def note_gateway(tables: Tables, system: str, base: str) -> None:
    """Record a gateway's base URL for a day, so that a retired one is forgotten. Blocks, and raises StoreError."""
    now_ms, name = tables.now_ms(), encode((system.removesuffix("/"), base.rstrip("/")))
    if (hour := encode(now_ms // _RENEW_MS)) != tables.get(_TABLE, name):
        tables.put(_TABLE, {name: hour}, now_ms + _KEPT_MS)


async def gateway_bases(tables: Tables, configured: str = "") -> list[list[str]]:
    """Return the base URLs of each server's gateways, with the one in the caller's settings. Raises StoreError."""
    read = partial(tables.read_despite_outage, lambda: sorted(tables.all(_TABLE)))
    servers = defaultdict[str, list[str]](list)
    for name, _ in await trio.to_thread.run_sync(read, abandon_on_cancel=True):
        system, base = decode(tuple[str, str], name, ROW_BYTES_MAX)
        servers[system].append(base)
    if configured and not any(configured.rstrip("/") in bases for bases in servers.values()):
        return [[configured], *servers.values()]
    return [*servers.values()]
