"""Run a background job in only one of the gateways that share a store."""

from collections.abc import Awaitable, Callable

import structlog
import trio

from p2pledger.primitives.errors import StoreError
from p2pledger.service.database.store import Store

_RESTART_S = 10.0
_log = structlog.get_logger()


async def run_single(store: Store, name: str, job: Callable[[], Awaitable[None]]) -> None:
    """Like `Locks.run_single`, but outlast any failure of the store, such as a full disk, because reads must go on."""
    while True:
        try:
            await store.locks.run_single(name, job)
            return
        except* StoreError as errors:
            _log.warning("job_interrupted", job=name, reason=str(errors.exceptions[0]))
        await trio.sleep(_RESTART_S)
