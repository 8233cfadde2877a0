"""Remember who has broken the glass, so that they can check that chart for new records without a new second factor."""

from dataclasses import dataclass

import structlog
import trio

from p2pledger.portal.staff.sign_in import SESSION_S
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import StoreError
from p2pledger.primitives.ids import AccountKey
from p2pledger.service.database.keys import ROW_BYTES_MAX
from p2pledger.service.database.store import Store

_TABLE = "open emergencies"

log = structlog.get_logger()


class Emergency(Record, frozen=True):
    """Who has broken the glass, on which device and for whom."""

    subject: str
    account: AccountKey
    patient: str


@dataclass(frozen=True, slots=True)
class OpenEmergencies:
    """The emergencies at all staff servers. Each lasts as long as a session."""

    store: Store

    async def add(self, emergency: Emergency) -> None:
        """Note an emergency. A failure only costs the reader another second factor, so it must not cost the chart."""
        ends_ms = self.store.now_ms() + SESSION_S * 1000
        try:
            await trio.to_thread.run_sync(self.store.put, _TABLE, {encode(emergency): encode(ends_ms)}, ends_ms)
        except StoreError as error:
            log.error("store_failed", error=str(error))

    async def has(self, emergency: Emergency) -> bool:
        """Return whether an emergency is still open. Raises StoreError."""
        data = await trio.to_thread.run_sync(self.store.get, _TABLE, encode(emergency))
        return data is not None and self.store.now_ms() < decode(int, data, ROW_BYTES_MAX)
