"""Take a lock or a semaphore without a turn of the event loop when it is free, as it is for most requests."""

import trio


class Turn:
    """Like `async with lock`, but not a checkpoint unless it has to wait."""

    __slots__ = ("_lock",)

    def __init__(self, lock: trio.Lock | trio.StrictFIFOLock | trio.Semaphore) -> None:
        self._lock = lock

    async def __aenter__(self) -> None:
        try:
            self._lock.acquire_nowait()
        except trio.WouldBlock:
            await self._lock.acquire()

    async def __aexit__(self, *_: object) -> None:
        self._lock.release()
