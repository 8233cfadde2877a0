"""Client protocol: a gateway follows its leases at its organisation's node. See `api`."""

from typing import Annotated, Literal, TypeAlias

from msgspec import Meta

from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64, Bytes16, Millis

WATCHED_MAX = 8_192
"""The most leases in one watch: 27 chart openings a second for five minutes."""
LISTED_MAX = 256
WAIT_MS_MAX = 5_000


class WatchLeases(Record, frozen=True, tag=130):
    """Wait until anything changes that one of these leases depends on, for at most `wait_ms`. Reply: LeasesChanged.

    Only the key that a lease names is told about it. A node that may be behind the chain fails with E_STALE.
    """

    id: U64
    leases: Annotated[tuple[tuple[Bytes16, U64], ...], Meta(max_length=WATCHED_MAX)]
    """Each lease's access id with the version that was last reported for it, at first 0."""
    wait_ms: Annotated[int, Meta(ge=0, le=WAIT_MS_MAX)]


class LeasesChanged(Record, frozen=True, tag=130):
    """The leases that must be judged again. If there are none, the node has waited the whole time."""

    id: U64
    changed: tuple[tuple[Bytes16, U64 | None], ...]
    """Each with its new version, or with None if this key has no such open lease or the node has no quorum."""


class GetLeases(Record, frozen=True, tag=131):
    """Ask which of these leases the requesting key has yet to close. Reply: LeasesReply."""

    id: U64
    leases: Annotated[tuple[Bytes16, ...], Meta(max_length=LISTED_MAX)]


class LeaseStatus(Record, frozen=True):
    """What the chain knows about one lease."""

    state: Literal["unknown", "open", "done"]
    """`done` if it was denied, is closed or names another key."""
    revoked_ms: Millis | None = None
    """For an open lease, the block time at which its consent was revoked."""


class LeasesReply(Record, frozen=True, tag=131):
    """The status of each lease, in the same order."""

    id: U64
    leases: tuple[LeaseStatus, ...]


LeaseQuery: TypeAlias = WatchLeases | GetLeases
