"""Show events to programs of earlier releases, which stop at any event that they cannot decode.

The tables list what each release knows, so a new event is withheld from all of them without an entry here. Closing a
protocol version adds its row.
"""

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from p2pledger.health.access.contracts import AccessDecided
from p2pledger.health.registry import decode_event
from p2pledger.primitives.codec import encode

_SECOND = frozenset(
    {*range(1, 15), *range(20, 25), 30, 31, 32, 33, 36, 37, 40, *range(44, 48), *range(50, 61), *range(70, 75)}
    | {76, 82, 83, 90, *range(100, 105), 110}
)
_THIRD = _SECOND | {61, 63, 65, 66, 67, 68, 69, 86, 87, 106, 112, 114, 120}
EVENT_TAGS: Mapping[int, frozenset[int]] = {2: _SECOND, 3: _THIRD, 4: _THIRD | {27, 28, 34, 89, 115}}
"""The tags of the events that the release of each protocol version can decode."""
_ACCESS_DECIDED = AccessDecided.__struct_config__.tag
_PAPER = encode("paper")


def event_for(version: int, data: bytes) -> bytes | None:
    """Return an encoded event as a program for this protocol version can read it, or None if it has no such event.

    A changed event no longer matches its receipt's hash, so it cannot be proven.
    """
    if version > max(EVENT_TAGS):
        return data
    tag = _tag_of(data)
    if tag not in EVENT_TAGS[max(version, min(EVENT_TAGS))]:
        return None
    if version < 3 and tag == _ACCESS_DECIDED and _PAPER in data:
        event = decode_event(data)
        if isinstance(event, AccessDecided) and event.basis == "paper":  # Version 2 has only one kind of consent.
            return encode(replace(event, basis="consent"))
    return data


def events_for(version: int, events: Iterable[bytes]) -> tuple[bytes, ...]:
    """Return those of a transaction's events that a program for this protocol version can read, as in `event_for`."""
    return tuple(shown for data in events if (shown := event_for(version, data)) is not None)


def _tag_of(data: bytes) -> int | None:
    """Return an event's tag without decoding it. Released events have at most 15 fields, and a tag below 128."""
    return data[1] if len(data) > 1 and 0x90 < data[0] <= 0x9F and data[1] < 0x80 else None
