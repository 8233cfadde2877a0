"""Record where the gateway of each FHIR server can be reached, for programs that must ask that server for merges.

Gateways announce themselves, so this works wherever their settings are.
"""

from collections import defaultdict
from contextlib import suppress
from functools import partial

import trio

from p2pledger.custodian.access_log.spool import is_written_soon
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Rows, Tables
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import StoreError

_TABLE = "gateway addresses"
_RENEW_MS, _KEPT_MS = 3_600_000, 86_400_000
_MISSED = "missed gateways"
"""When a silent gateway was first missed while the database accepted writes."""
_GRACE_MS = 300_000
"""How long it then has to announce itself, which a running gateway tries twice a minute."""


def note_gateway(tables: Tables, system: str, base: str) -> None:
    """Record a gateway's base URL, and the hour in which it was last announced. Blocks, and raises StoreError."""
    now_ms, name = tables.now_ms(), encode((system.removesuffix("/"), base.rstrip("/")))
    if (hour := encode(now_ms // _RENEW_MS)) != tables.get(_TABLE, name):
        with tables.transaction() as rows:
            rows.put(_TABLE, {name: hour})
            rows.delete(_MISSED, [name])


def _silent(stored: Tables | Rows, now_ms: int) -> list[bytes]:
    hours = {name: decode(int, hour, ROW_BYTES_MAX) for name, hour in stored.all(_TABLE)}
    return [name for name, hour in hours.items() if hour * _RENEW_MS + _KEPT_MS <= now_ms]


def _forget_silent(tables: Tables) -> None:
    """Forget the gateways that were silent for a day, in two steps, because an outage may have only just ended."""
    with tables.transaction() as rows:
        for name in _silent(rows, now_ms := tables.now_ms()):
            if (missed := rows.get(_MISSED, name)) is None:
                rows.put(_MISSED, {name: encode(now_ms)})
            elif decode(int, missed, ROW_BYTES_MAX) + _GRACE_MS <= now_ms:
                rows.delete(_TABLE, [name])
                rows.delete(_MISSED, [name])


def _announced(tables: Tables) -> list[bytes]:
    """List the gateways. None is forgotten while the database would refuse its announcement too."""
    if _silent(tables, tables.now_ms()):
        with suppress(StoreError):
            is_written_soon(partial(_forget_silent, tables))
    return sorted(name for name, _ in tables.all(_TABLE))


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
