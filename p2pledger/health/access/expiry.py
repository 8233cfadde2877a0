"""Delete spent accesses from the state, from protocol version 3 on. Their lines in the patients' logs stay for ever.

An access lasts 30 days at most. Its rows are kept for another week, in which validators report the shares that they
released and readers report altered records. An emergency access is kept until it has been reviewed. The review itself
is never deleted, because the log does not have its verdict.

Each access is in exactly one entry of a queue that is sorted by time. Accesses that are due in the same hour and were
decided in the same block share an entry.
"""

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from p2pledger.chain.block import Header
from p2pledger.health import state_keys
from p2pledger.health.access.break_glass import emergency_access_of
from p2pledger.health.access.contracts import Access, stored_access
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import Millis
from p2pledger.primitives.limits import ACCESS_KEPT_MS, ACCESS_MS_MAX
from p2pledger.state.view import StateView, Writes

ROWS = (state_keys.RELEASED, state_keys.POLICY_RESULT)
"""The prefixes of the other rows that are deleted with an access. Their keys continue with the access id."""
EXPIRED_PER_BLOCK = 256
"""A block deletes this many accesses, and two more for each that it decides, so that expiry keeps up with any load."""
_ENTRY_IDS_MAX = 64
_HOUR_MS = 3_600_000


def closing_writes(header: Header, written: Writes, state: StateView) -> Writes:
    """Return the writes that queue a block's new accesses, and delete old ones that are due."""
    rows = (stored_access(data) for key, data in written.items() if key[:1] == state_keys.ACCESS and data is not None)
    decided = [access for access in rows if access.height == header.height]
    writes, due = _limited(decided, header.time_ms)
    earliest = state.get(state_keys.NEXT_EXPIRY)
    if earliest is not None and int.from_bytes(earliest, "big") <= header.time_ms:
        entries, earliest = _due_entries(header.time_ms, EXPIRED_PER_BLOCK + 2 * len(decided), state)
        writes |= {**dict.fromkeys(entries), state_keys.NEXT_EXPIRY: earliest}
        for access_id in (ids[at : at + 16] for ids in entries.values() for at in range(0, len(ids), 16)):
            if _awaits_review(access_id, state):
                due[access_id] = header.time_ms + ACCESS_KEPT_MS
            else:
                writes |= _deleted(access_id, state)
    return writes | _queued(due, earliest)


def scheduled(accesses: Iterable[Access], now_ms: int, state: StateView) -> Writes:
    """Return the writes that queue accesses of an earlier protocol version, as if they had been decided now."""
    writes, due = _limited(accesses, now_ms)
    return writes | _queued(due, state.get(state_keys.NEXT_EXPIRY))


def _limited(accesses: Iterable[Access], now_ms: int) -> tuple[dict[bytes, bytes | None], dict[bytes, int]]:
    """Return the writes that shorten overlong accesses, and the time at which each access is due for deletion."""
    writes: dict[bytes, bytes | None] = {}
    due = {}
    for access in accesses:
        request = access.request
        ends_ms = max(now_ms, request.not_after_ms) if access.decision == Code.OK else now_ms
        if ends_ms > now_ms + ACCESS_MS_MAX:
            ends_ms = now_ms + ACCESS_MS_MAX
            shortened = replace(access, request=replace(request, not_after_ms=Millis(ends_ms)))
            writes[state_keys.access(request.access_id)] = encode(shortened)
        due[request.access_id] = ends_ms + ACCESS_KEPT_MS
    return writes, due


def _queued(due: Mapping[bytes, int], earliest: bytes | None) -> dict[bytes, bytes | None]:
    """Return the writes that add accesses to a queue whose first entry is due at `earliest`."""
    by_hour: dict[int, list[bytes]] = {}
    for access_id, due_ms in sorted(due.items()):
        by_hour.setdefault(due_ms + -due_ms % _HOUR_MS, []).append(access_id)
    writes: dict[bytes, bytes | None] = {
        state_keys.access_expiry(due_ms, ids[at]): b"".join(ids[at : at + _ENTRY_IDS_MAX])
        for due_ms, ids in by_hour.items()
        for at in range(0, len(ids), _ENTRY_IDS_MAX)
    }
    if by_hour and (earliest is None or min(by_hour) < int.from_bytes(earliest, "big")):
        writes[state_keys.NEXT_EXPIRY] = min(by_hour).to_bytes(8, "big")
    return writes


def _due_entries(now_ms: int, room: int, state: StateView) -> tuple[dict[bytes, bytes], bytes | None]:
    """Return the first entries that are due, with about `room` accesses, and the time of the entry after them."""
    entries: dict[bytes, bytes] = {}
    for key, ids in state.scan(state_keys.ACCESS_EXPIRY):
        if room <= 0 or int.from_bytes(key[1:9], "big") > now_ms:
            return entries, key[1:9]
        entries[key] = ids
        room -= len(ids) // 16
    return entries, None


def _awaits_review(access_id: bytes, state: StateView) -> bool:
    emergency = emergency_access_of(access_id, state)
    return emergency is not None and emergency.review is None


def _deleted(access_id: bytes, state: StateView) -> dict[bytes, None]:
    others = (key for prefix in ROWS for key, _ in state.scan(prefix + access_id))
    return dict.fromkeys((state_keys.access(access_id), *others))
