"""Write leases.json: a lease, an imitated close and the real close, with the answers that it fixes.

Run `python -m tests.releases.vectors.generate_leases`. The portal's tests read the same file.
"""

import json
from functools import reduce
from pathlib import Path
from typing import Any

from p2pledger.health import state_keys
from p2pledger.health.access import log
from p2pledger.health.access.leases import LeaseClose, close_id
from p2pledger.primitives.codec import encode
from p2pledger.records.audit.leases import first_hash, next_hash
from p2pledger.records.wire.details_wire import AccessDetail, Requestor
from tests.support.health.world import PID
from tests.support.ledger.ledger import id16
from tests.unit.health.access.test_leases import GATEWAY, LEASE_ID, lease, with_gateway

PATH = Path(__file__).with_name("leases.json")


def _answer(time_ms: int, *records: str) -> AccessDetail:
    who = Requestor(id16("Tal"), id16("doctor"), "", "", "ward", "")
    request = ("search-type", "done", who, "TREAT", "https://tal.example/r4", "GET /r4/Observation", "", False)
    return AccessDetail(id16(str(time_ms)), PID, time_ms, *request, records, (LEASE_ID,), False)


def vectors() -> dict[str, Any]:
    world = with_gateway()
    opening, now_ms = lease(world), world.now_ms
    world.decided(opening)
    world.decided(lease(world, access_id=close_id(LEASE_ID)))
    answers = [
        _answer(now_ms, "Goal/a/_history/2", "Goal/größe"),
        _answer(now_ms + 1),
        _answer(now_ms + 2, "Goal/größe"),
    ]
    close = LeaseClose(LEASE_ID, 3, 2, reduce(next_hash, answers, first_hash(LEASE_ID)), now_ms + 2)
    (event,) = world.events(GATEWAY, close)
    return {
        "pid": PID.hex(),
        "open": encode(opening).hex(),
        "answers": [encode(one).hex() for one in answers],
        "close": encode(close).hex(),
        "event": encode(event).hex(),
        "access": world.state.get(state_keys.access(LEASE_ID)).hex(),
        "lines": [encode(one).hex() for one in world.log()],
        "head": encode(log.head(PID, world.state)).hex(),
    }


if __name__ == "__main__":
    PATH.write_text(json.dumps(vectors(), indent=1) + "\n")
