"""What is wrong with a node's part in the chain, and what mends it: one judgement, from facts alone.

A `Condition` is what one node sees at one moment. `judge` finds its troubles; a node is ready while none of them is in
its way. `status`, /readyz, the metrics, the alerts and the log all show this judgement and have none of their own.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from functools import cached_property

from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64, Height, NodeId, View

MISSED_MS_MAX = 10_000
"""Who lacked in all blocks for longer than this does not vote."""
AWAY = "is its node running? 'p2pledger doctor' at its home says why not; are the links up?"
MISSING = "bring the missing nodes back with 'p2pledger start', or their links"
"""Remedies that whoever puts several nodes' words together gives as well."""


class Seen(Record, frozen=True):
    """One validator as a node sees it; the node itself is among them."""

    node: NodeId
    organisation: str
    is_linked: bool
    """There is a direct link; of the node itself always."""
    is_heard: bool
    """It says where it stands, over a link or through others."""
    voted: Height
    """The highest height that it voted for; 0: for none since the node started."""
    missed_ms: U64
    """For how long all blocks have been committed without its votes."""
    clock_ms: int | None
    """Its clock less the node's; None: it does not say."""
    promised: int | None = None
    """Which rules it has promised to vote by (A2); None: it does not say, as release 0.1.0."""
    failure: str = ""
    """Why there is no direct link, where this node has tried."""

    @property
    def votes(self) -> bool:
        """Whether it takes part: it can be reached, and its votes come."""
        return self.is_heard and self.missed_ms <= MISSED_MS_MAX


class Check(StrEnum):
    """What readiness consists of."""

    VOTING = "voting"
    CAUGHT_UP = "caught_up"
    QUORUM_LINKED = "quorum_linked"
    CHAIN_MOVES = "chain_moves"


class ProblemKind(StrEnum):
    """What can be wrong with a node or what it sees. A label of a metric: known in advance, and few."""

    NO_SEAT = "no_seat"
    """It follows the chain and has no vote."""
    NO_SOURCE = "no_source"
    """An observer that no node serves."""
    KEPT_BEHIND = "kept_behind"
    """An observer whose last block is older than the chain's heartbeat allows."""
    SIGNER_AWAY = "signer_away"
    """The signer of its votes does not answer."""
    ASKING = "asking"
    """It has started, and asks the others what it signed before."""
    JOURNAL_OLD = "journal_old"
    """Its key has signed more than its journal knows."""
    BEHIND = "behind"
    """It fetches blocks."""
    CLOCK_OFF = "clock_off"
    """Its clock differs from that of most by a quarter of `drift_ms`; beyond `drift_ms` it cannot accept blocks."""
    CLOCK_SET = "clock_set"
    """Its clock was set in the last ten minutes."""
    VOTES_MISSING = "votes_missing"
    """Blocks are committed without its votes."""
    QUORUM_MISSING = "quorum_missing"
    """Fewer than a quorum can be reached."""
    CHAIN_STANDS = "chain_stands"
    """No block has come for two of the longest timeouts although work waits."""
    CHAIN_TIME_AHEAD = "chain_time_ahead"
    """All clocks were ahead when the last block was made."""
    DISK_FULL = "disk_full"
    """Less than eight times `node.free_mib_min` is free."""
    ARCHIVE_FAILED = "archive_failed"
    """Old blocks should go, and stay, since no archive of them can be written."""
    MEMBER_AWAY = "member_away"
    """Another member cannot be reached."""
    MEMBER_SILENT = "member_silent"
    """It can be reached, but has not voted for more than ten seconds."""
    MEMBER_CLOCK_OFF = "member_clock_off"
    """Its clock is off, as in `clock_off`."""


class Problem(Record, frozen=True):
    """One thing that is wrong."""

    kind: str
    """A `ProblemKind`; a later version may know more of them."""
    reason: str
    """What is wrong, with who and how much."""
    remedy: str
    """What to do about it."""
    breaks: str | None = None
    """The `Check` that fails by it; None: the node is ready all the same."""
    member: str | None = None
    """Whom it is about, where that is another member."""


@dataclass(frozen=True)
class Condition:
    """How a node's part in the chain stands."""

    node: NodeId
    """Whose condition it is."""
    quorum: int
    drift_ms: int
    """By so much a block's time may differ from a validator's clock."""
    patience_ms: int
    """For so long the chain may stand although work waits."""
    height: Height
    view: View
    is_active: bool
    """It is in a view, not between two."""
    primary: str
    is_asking: bool
    """It has started and asks the others what it signed before (P20)."""
    silent_up_to: tuple[int, int] | None
    """Height and view up to which it says nothing: it may have signed more than its journal knows (P20)."""
    fetching: Height | None
    """It is behind and fetches blocks up to this one (P21)."""
    still_ms: int
    """For how long no block has come although work waits."""
    ahead_ms: int
    """The last block's time less this node's clock."""
    set_ms: int
    """By how much this node's clock was set lately."""
    seen: tuple[Seen, ...]
    """All validators, by name."""
    refused: str = ""
    """Why it takes none of those that the others send."""
    scarce_mib: int | None = None
    """What is left on the node's disk, where that is little."""
    unarchived: str = ""
    """Why old blocks that should go have stayed."""
    sources: int | None = None
    """How many nodes serve it, if it is an observer."""
    unserved: str = ""
    """Why others do not."""
    is_stale: bool = False
    """By its signed time the last block is older than it may be."""
    unsigned: str = ""
    """Why the signer of its votes does not answer, where it has one."""

    @property
    def clock_limit_ms(self) -> int:
        """A clock that differs by more is worth a word: it soon costs votes."""
        return self.drift_ms // 4

    @cached_property
    def common_ms(self) -> int:
        """The time that most validators have, less this node's clock.

        That is the middle one of all known clocks; of two middle ones that which is nearer to ours.
        """
        known = sorted(one.clock_ms for one in self.seen if one.clock_ms is not None)
        return min(known[(len(known) - 1) // 2], known[len(known) // 2], key=abs) if known else 0

    @property
    def is_clock_off(self) -> bool:
        """Whether this node's own clock differs from that of most."""
        return abs(self.common_ms) > self.clock_limit_ms

    def clock_off_ms(self, one: Seen) -> int:
        """A validator's clock less that of most; 0 where it does not say."""
        return 0 if one.clock_ms is None else one.clock_ms - self.common_ms


def judge(condition: Condition) -> list[Problem]:
    """All troubles, those of the node itself first."""
    if condition.sources is not None:
        return [*_follows(condition), *_stores(condition), *_own_clock(condition)]
    own = [*_votes(condition), *_stores(condition), *_own_clock(condition)]
    return [*own, *_common(condition), *_others(condition)]


def failed(troubles: Sequence[Problem]) -> frozenset[str]:
    """The checks that fail. A node is ready while there is none.

    Then it takes part, its votes count, a quorum can be reached, and the chain moves while there is work.
    """
    return frozenset(trouble.breaks for trouble in troubles if trouble.breaks is not None)


# The node itself


def _follows(condition: Condition) -> Iterator[Problem]:
    if not condition.sources:
        yield Problem(
            ProblemKind.NO_SOURCE,
            "no node serves this observer" + (f": {condition.unserved}" if condition.unserved else ""),
            "correct 'observers.sources' here, and have a member there list this node's key under 'observers.admitted' "
            "or raise 'observers.places'",
            Check.CHAIN_MOVES,
        )
    elif condition.is_stale:
        yield Problem(
            ProblemKind.KEPT_BEHIND,
            f"the last block is {_apart(condition.ahead_ms)} this machine's clock: the chain stands, or this node's "
            "sources keep it behind; it looks for others",
            "ask a member whether the chain moves; if so, name that member under 'observers.sources', too",
            Check.CHAIN_MOVES,
        )


def _votes(condition: Condition) -> Iterator[Problem]:
    if all(one.node != condition.node for one in condition.seen):
        yield Problem(
            ProblemKind.NO_SEAT,
            "this node has no seat: it follows the chain, and does not vote",
            "nothing if the members have decided so; 'p2pledger proposal list' shows what they decide next",
            Check.VOTING,
        )
    elif condition.unsigned:
        yield Problem(
            ProblemKind.SIGNER_AWAY,
            f"nobody signs this node's votes: {condition.unsigned}",
            "start 'p2pledger node signer' at the home that has the key, or mend the way to it",
            Check.VOTING,
        )
    elif condition.is_asking:
        yield Problem(
            ProblemKind.ASKING,
            f"this node asks the others what it signed before; it votes once {condition.quorum - 1} have answered "
            "and it has caught up with them",
            "nothing if they run; else start them",
            Check.VOTING,
        )
    elif condition.silent_up_to is not None:
        height, view = condition.silent_up_to
        yield Problem(
            ProblemKind.JOURNAL_OLD,
            f"this node's journal is older than what its key has signed; it does not vote up to height {height}, "
            f"view {view}",
            "make sure that no second machine runs with this key; the node votes again by itself",
            Check.VOTING,
        )
    elif any(one.node == condition.node and not one.votes for one in condition.seen):
        place = f"view {condition.view}" + ("" if condition.is_active else ", which has not begun")
        yield Problem(
            ProblemKind.VOTES_MISSING,
            f"blocks are committed without this node's votes; it is in {place}",
            "set the clock if it is off; the others take the node back in with the next change of view",
            Check.VOTING,
        )


def _stores(condition: Condition) -> Iterator[Problem]:
    if condition.fetching is not None:
        yield Problem(
            ProblemKind.BEHIND,
            f"this node is at height {condition.height} and fetches blocks up to {condition.fetching}"
            + (f", but cannot take what it gets: {condition.refused}" if condition.refused else ""),
            "wait if they were pruned: it takes the state from the others, or from a 'p2pledger node snapshot'"
            if condition.refused
            else "wait; if the height does not rise, read the log lines 'sync_refused'",
            Check.CAUGHT_UP,
        )
    if condition.scarce_mib is not None:
        yield Problem(
            ProblemKind.DISK_FULL,
            f"this machine's disk has {condition.scarce_mib} MiB left; the node stops when it cannot write",
            "make room, or move the data to a larger disk",
        )
    if condition.unarchived:
        yield Problem(
            ProblemKind.ARCHIVE_FAILED,
            f"old blocks stay in the stores, since they cannot be archived: {condition.unarchived}",
            "make the folder 'retention.archives' writable, or name another one and run 'p2pledger node reload'",
        )


def _own_clock(condition: Condition) -> Iterator[Problem]:
    if condition.is_clock_off:
        yield Problem(
            ProblemKind.CLOCK_OFF,
            f"this machine's clock is {_apart(-condition.common_ms)} that of the other members",
            "set it and keep it synchronised (timedatectl, chronyc makestep)",
            Check.VOTING if abs(condition.common_ms) > condition.drift_ms else None,
        )
    if abs(condition.set_ms) > condition.clock_limit_ms:
        yield Problem(
            ProblemKind.CLOCK_SET,
            f"this machine's clock was set {'forward' if condition.set_ms > 0 else 'back'} by {_long(condition.set_ms)}"
            + (", or the machine slept" if condition.set_ms > 0 else ""),
            "nothing if it is right now; else set it, and look at the time server",
        )


# What concerns everybody


def _common(condition: Condition) -> Iterator[Problem]:
    seen = condition.seen
    away = [one.organisation for one in seen if not one.is_heard]
    if len(seen) - len(away) < condition.quorum:
        yield Problem(
            ProblemKind.QUORUM_MISSING,
            f"{len(seen) - len(away)} of {len(seen)} validators can be reached, {condition.quorum} are needed; "
            f"missing: {', '.join(away)}",
            MISSING,
            Check.QUORUM_LINKED,
        )
    if _is_time_ahead(condition):
        yield Problem(
            ProblemKind.CHAIN_TIME_AHEAD,
            f"the last block's time is {_apart(condition.ahead_ms)} this machine's clock: "
            "the members' clocks were ahead when it was made",
            "keep the clocks right; until they have caught up, what ends at a time ends early, and drafts made offline "
            "need --ledger-time",
        )
    if condition.still_ms > condition.patience_ms:
        yield Problem(
            ProblemKind.CHAIN_STANDS,
            f"no block for {_long(condition.still_ms)} although work waits: {_why(condition)}",
            "mend what it waits for; 'p2pledger doctor' asks all members how they see it",
            Check.CHAIN_MOVES,
        )


def _is_time_ahead(condition: Condition) -> bool:
    return condition.ahead_ms > condition.drift_ms and not condition.is_clock_off


def _why(condition: Condition) -> str:
    """What the next block waits for, as far as this node can tell; nothing is named that a block does not wait for."""
    heard = [one for one in condition.seen if one.is_heard]
    height = condition.height + 1
    if len(heard) < condition.quorum:
        return f"{len(heard)} validators can be reached, {condition.quorum} are needed"
    if condition.fetching is not None:
        return f"this node has not got the blocks up to {condition.fetching} yet"
    clocks = _why_clocks(condition, heard)
    if clocks is not None:
        return clocks
    silent = [one.organisation for one in heard if one.voted < height]
    if len(silent) == len(heard):
        return f"nobody has voted for height {height}; the primary is {condition.primary}"
    if len(heard) - len(silent) < condition.quorum:
        return f"votes are missing of {', '.join(silent)}"
    if not condition.is_active:
        return f"view {condition.view} has not begun; its primary is {condition.primary}"
    return f"votes for height {height} do not make a quorum; the primary is {condition.primary}"


def _why_clocks(condition: Condition, heard: Sequence[Seen]) -> str | None:
    """Whether clocks keep every primary from a quorum (P3)."""
    clocks = [condition.clock_off_ms(one) for one in heard]
    most = max(sum(abs(clock - primary) <= condition.drift_ms for clock in clocks) for primary in clocks)
    if most < condition.quorum:
        apart = [one.organisation for one in heard if abs(condition.clock_off_ms(one)) > condition.drift_ms]
        return f"too few validators have the same time; clocks that are off: {', '.join(apart)}"
    waiting = [one.organisation for one in heard if one.clock_ms is None]  # as those of release 0.1.0
    if _is_time_ahead(condition) and len(heard) - len(waiting) < condition.quorum:
        return f"the chain's time is ahead of the clocks, and release 0.1.0 waits for them: {', '.join(waiting)}"
    return None


# The other members, one by one


def _others(condition: Condition) -> Iterator[Problem]:
    for one in condition.seen:
        name, off_ms = one.organisation, condition.clock_off_ms(one)
        if one.node == condition.node:
            continue
        if not one.is_heard:
            reason = f"{name} cannot be reached" + (f": {one.failure}" if one.failure else "")
            yield Problem(ProblemKind.MEMBER_AWAY, reason, AWAY, member=name)
        elif not one.votes:
            last = f"last for height {one.voted}" if one.voted else "and not since this node started"
            reason = f"{name} has not voted for {_long(one.missed_ms)}, {last}"
            remedy = f"ask {name} what 'p2pledger doctor' says there"
            yield Problem(ProblemKind.MEMBER_SILENT, reason, remedy, member=name)
        if abs(off_ms) > condition.clock_limit_ms:
            reason = f"the clock of {name} is {_apart(off_ms)} that of the other members"
            yield Problem(ProblemKind.MEMBER_CLOCK_OFF, reason, f"tell {name} to set it", member=name)


# Words


def _apart(offset_ms: int) -> str:
    return f"{_long(offset_ms)} {'ahead of' if offset_ms > 0 else 'behind'}"


def _long(span_ms: int) -> str:
    """A span as people say it: its two largest units."""
    minutes, seconds = divmod(round(abs(span_ms) / 1000), 60)
    hours, minutes = divmod(minutes, 60)
    if hours:
        return f"{hours} h {minutes} min"
    return f"{minutes} min {seconds} s" if minutes else f"{seconds} s"
