"""Read the emergency summaries that patients have left with our organisation (`records/emergency.py`)."""

from dataclasses import dataclass

import trio

from p2pledger.custodian.emergency.store import EmergencyStore
from p2pledger.primitives.ids import Millis
from p2pledger.records.wire.discovery_wire import EmergencyNote


@dataclass(frozen=True, slots=True)
class OwnNotes:
    """The organisation's emergency summaries. Without a store, there are none."""

    store: EmergencyStore | None = None

    async def has(self, pid: bytes) -> bool:
        """Return whether a patient has left a summary."""
        return self.store is not None and await trio.to_thread.run_sync(self.store.made_ms, pid) is not None

    async def read(self, pid: bytes) -> EmergencyNote:
        """Decrypt a patient's summary, if there is one. Call this only after the chain has allowed the access."""
        made_ms = None if self.store is None else await trio.to_thread.run_sync(self.store.made_ms, pid)
        if self.store is None or made_ms is None:
            return EmergencyNote()
        return EmergencyNote(await trio.to_thread.run_sync(self.store.content, pid), Millis(made_ms))
