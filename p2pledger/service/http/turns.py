"""Acquire a lock or a semaphore without yielding to the event loop if it is free, as it is for most requests."""

import trio


class Turn:
    """Holds a lock like `async with lock`, but is a checkpoint only if it has to wait."""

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
