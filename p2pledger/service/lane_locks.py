"""Give each service that shares an account key a lane of nonces for itself, by holding a lock on it."""

import secrets
from contextlib import suppress

import trio

from p2pledger.client.nonces import LANES, Lane
from p2pledger.primitives.errors import StoreError
from p2pledger.service.database.errors import LockBusy
from p2pledger.service.database.locks import Locks

_LOCK = "nonce lanes"
_RETRY_S = 5.0


async def hold_lane(locks: Locks, lane: Lane) -> None:
    """Keep `lane` on a place that no other holder has, until cancelled.

    While the store is down, the lane stays where it is. While all places are taken, it moves after each collision.
    """
    first = secrets.randbelow(LANES)
    while True:
        with suppress(StoreError):
            for place in ((first + step) % LANES for step in range(LANES)):
                with suppress(LockBusy):
                    async with locks.hold(_LOCK, bytes([place]), wait_s=0):
                        first = place
                        lane.pin(place)
                        await trio.sleep_forever()
            lane.pin(None)
        await trio.sleep(_RETRY_S)
