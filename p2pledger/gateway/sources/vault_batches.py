"""Combine the key releases of concurrent requests under one access, as when an application opens a chart.

While one release is under way, further requests gather for the next. Each validator then checks the access and syncs
its log once for all of them, and computes one share for a record that several want. A lone request is not delayed. No
request uses a release that began before it arrived, so the validators' check is as fresh as without batching.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import TypeAlias
from weakref import WeakValueDictionary

import trio

from p2pledger.health.records.commitments import RecordRef
from p2pledger.primitives.errors import P2PLedgerError, Unavailable
from p2pledger.records.reader import OpenedRecord

Read: TypeAlias = Callable[[Sequence[RecordRef]], Awaitable[Sequence[OpenedRecord]]]


@dataclass(slots=True)
class _Batch:
    wanted: dict[RecordRef, None] = field(default_factory=dict)
    opened: dict[RecordRef, OpenedRecord] | None = None
    outage: Unavailable | None = None


@dataclass
class _Queue:
    turn: trio.StrictFIFOLock = field(default_factory=trio.StrictFIFOLock)
    gathering: _Batch = field(default_factory=_Batch)


class ReleaseBatches:
    """Tracks a gateway's running and waiting key releases, with one queue for each access."""

    def __init__(self) -> None:
        self._queues: WeakValueDictionary[bytes, _Queue] = WeakValueDictionary()

    async def read(self, access_id: bytes, refs: Sequence[RecordRef], read: Read) -> Sequence[OpenedRecord]:
        """Return these records, calling `read` for them and perhaps for others' too. Raise what `read` does."""
        queue = self._queues.setdefault(access_id, _Queue())
        batch = queue.gathering
        batch.wanted.update(dict.fromkeys(refs))
        async with queue.turn:
            if batch is queue.gathering:
                queue.gathering = _Batch()
                try:
                    batch.opened = {one.ref: one for one in await read([*batch.wanted])}
                except Unavailable as error:
                    batch.outage = error
                except P2PLedgerError:
                    if len(batch.wanted) == len({*refs}):
                        raise
        if batch.outage is not None:
            raise batch.outage
        if batch.opened is None:  # The batch was cancelled, or refused for a record that may be another request's.
            return await read(refs)
        return [batch.opened[ref] for ref in refs]
