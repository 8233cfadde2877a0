"""Diagnose a node's health: find its problems and their remedies from a snapshot of what it sees.

A `Condition` is what one node sees at one moment, and `judge` lists the problems in it. A node is ready as long as no
problem fails a readiness check. `status`, /readyz, the metrics, the alerts and the log all show this one diagnosis.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from functools import cached_property

from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64, Height, NodeId, View

MISSED_MS_MAX = 10_000
"""A validator counts as not voting once its votes have been missing from all blocks for longer than this."""
AWAY = (
    "ask that member to check that its node is running ('p2pledger doctor' there shows why not), and check the "
    "network between you"
)
MISSING = (
    "start the missing nodes with 'p2pledger start', or restore the network connections to them. If they are lost for "
    "good, the remaining members can continue on a new chain: see 'p2pledger chain recover --help'"
)
"""The advice given when nodes are unreachable. Commands that combine several nodes' reports give the same advice."""
_AWAIT_OTHERS = (
    "and wait: the others add empty blocks and change the view for it, which takes a few view change timeouts"
)
_REBUILD_JOURNAL = (
    "then stop the node, run 'p2pledger node rebuild-journal' in its home, and start it again. Waiting does not help, "
    "because there is no quorum without this node"
)


class ValidatorHealth(Record, frozen=True):
    """One validator as this node sees it. The node also lists itself."""

    node: NodeId
    organisation: str
    is_linked: bool
    """Whether this node has a direct link to the validator. Always true for the node itself."""
    is_heard: bool
    """Whether the validator's messages arrive, directly or relayed by other nodes."""
    voted: Height
    """The highest height at which the validator has voted, or 0 if it has not voted since this node started."""
    missed_ms: U64
    """How long blocks have been committed without the validator's votes."""
    clock_ms: int | None
    """The validator's clock minus this node's clock, or None if the validator does not report its time."""
    promised: int | None = None
    """The protocol version that the validator has promised to vote by (A2), or None if its release (0.1.0) does not
    say.
    """
    failure: str = ""
    """Why this node could not connect to the validator, if an attempt failed."""

    @property
    def votes(self) -> bool:
        """Whether the validator takes part in consensus: it is reachable and its votes arrive."""
        return self.is_heard and self.missed_ms <= MISSED_MS_MAX


class Check(StrEnum):
    """The checks that a node must pass to be ready."""

    VOTING = "voting"
    CAUGHT_UP = "caught_up"
    QUORUM_LINKED = "quorum_linked"
    CHAIN_MOVES = "chain_moves"


class ProblemKind(StrEnum):
    """The kinds of problem that a node can report. They are metric labels, so the set is small and fixed."""

    NO_SEAT = "no_seat"
    """The node is not a former member's, and follows the chain without a consensus key in the validator set."""
    NOT_ADMITTED = "not_admitted"
    """The node is not in the validator set, and fewer than a quorum of validators have accepted its connection."""
    NO_SOURCE = "no_source"
    """The node is an observer, and no other node is serving it blocks."""
    KEPT_BEHIND = "kept_behind"
    """The node is an observer whose last block is older than the chain's heartbeat allows."""
    SIGNER_AWAY = "signer_away"
    """The node's remote signer does not answer."""
    ASKING = "asking"
    """The node has just started, and is asking the other validators what it signed before."""
    JOURNAL_OLD = "journal_old"
    """The node's key has signed messages that are missing from its vote journal."""
    BEHIND = "behind"
    """The node is behind and is fetching blocks."""
    CLOCK_OFF = "clock_off"
    """The node's clock is off by more than a quarter of `drift_ms`. Beyond `drift_ms`, it cannot accept blocks."""
    CLOCK_SET = "clock_set"
    """The node's clock jumped in the last ten minutes."""
    VOTES_MISSING = "votes_missing"
    """Blocks are being committed without the node's votes."""
    QUORUM_MISSING = "quorum_missing"
    """Fewer validators than a quorum are reachable."""
    CHAIN_STANDS = "chain_stands"
    """The chain has stalled: work is waiting, but no block has been committed for twice the longest timeout."""
    CHAIN_TIME_AHEAD = "chain_time_ahead"
    """The last block's time is in the future, because the validators' clocks were ahead when it was made."""
    DISK_FULL = "disk_full"
    """Less than eight times `node.free_mib_min` is free."""
    DISK_SLOW = "disk_slow"
    """The node has paused, because its state store cannot keep up with the chain."""
    ARCHIVE_FAILED = "archive_failed"
    """Old blocks are due to be dropped, but are kept because their archive cannot be written."""
    LINES_MISSING = "lines_missing"
    """The node lacks lines of some logs, and refuses to show those logs until it has fetched them."""
    MEMBER_AWAY = "member_away"
    """Another member cannot be reached."""
    MEMBER_SILENT = "member_silent"
    """Another member is reachable, but has not voted for more than ten seconds."""
    MEMBER_CLOCK_OFF = "member_clock_off"
    """Another member's clock is off, as in `clock_off`."""


class Problem(Record, frozen=True):
    """One finding about a node's health."""

    kind: str
    """A `ProblemKind`. It is a string because a later release may add kinds."""
    reason: str
    """What is wrong, with the names and numbers involved."""
    remedy: str
    """What to do about it."""
    breaks: str | None = None
    """The `Check` that this problem fails, or None if the node is ready in spite of it."""
    member: str | None = None
    """The member that the problem concerns, if it is not this node."""


@dataclass(frozen=True)
class Condition:
    """A snapshot of what one node knows about its own health and the chain's."""

    node: NodeId
    """The node that this snapshot describes."""
    quorum: int
    drift_ms: int
    """How far a block's time may differ from a validator's clock."""
    patience_ms: int
    """How long the chain may go without a block, while work is waiting, before it counts as stalled."""
    height: Height
    view: View
    is_active: bool
    """Whether the node is working in its view. False during a view change."""
    primary: str
    is_asking: bool
    """Whether the node has just started and is still asking the other validators what it signed before (P20)."""
    silent_up_to: tuple[int, int] | None
    """The height and view up to which the node signs nothing, because its journal may be missing votes (P20)."""
    fetching: Height | None
    """The height that block sync is fetching up to, or None if the node is not behind (P21)."""
    still_ms: int
    """How long work has been waiting without a new block."""
    ahead_ms: int
    """The last block's time minus this node's clock."""
    set_ms: int
    """How far this node's clock has jumped recently."""
    seen: tuple[ValidatorHealth, ...]
    """All validators, sorted by name."""
    has_left: bool = False
    """Whether the node was a validator, and its member has none now. It keeps running for the member's records."""
    is_key_waiting: bool = False
    """Whether the validator set lists this node with another consensus key than the one that it has."""
    refused: str = ""
    """Why block sync rejected the last blocks that a peer sent."""
    scarce_mib: int | None = None
    """The free space on the node's disk, if it is running low."""
    unarchived: str = ""
    """Why old blocks that are due to be dropped could not be archived."""
    sources: int | None = None
    """The number of nodes that serve this observer, or None if the node is not an observer."""
    unserved: str = ""
    """Why the other configured sources do not serve this observer."""
    is_stale: bool = False
    """Whether the last block's signed time is older than the heartbeat allows."""
    unsigned: str = ""
    """Why the node's remote signer does not answer, if the node uses one."""
    incomplete_logs: int = 0
    """The number of logs that are known to lack lines."""
    missing_lines: int = 0
    """The number of lines that are left to fetch."""
    is_counting_lines: bool = False
    """Whether more lines may be missing, because the node is still checking its logs."""
    has_asked_everybody: bool = False
    """Whether the node has asked all other validators for the missing lines, in vain."""
    is_paused: bool = False
    """Whether the node handles no messages until its state store has caught up."""

    @property
    def clock_limit_ms(self) -> int:
        """The clock offset above which we warn, because with a somewhat larger offset the validator could not vote."""
        return self.drift_ms // 4

    @cached_property
    def common_ms(self) -> int:
        """The median of the validators' clocks, minus this node's clock.

        With an even number of validators, whichever of the two middle clocks is nearer to this node's is used.
        """
        known = sorted(one.clock_ms for one in self.seen if one.clock_ms is not None)
        return min(known[(len(known) - 1) // 2], known[len(known) // 2], key=abs) if known else 0

    @property
    def is_clock_off(self) -> bool:
        """Whether this node's clock differs too much from the median of the validators' clocks."""
        return abs(self.common_ms) > self.clock_limit_ms

    def clock_off_ms(self, one: ValidatorHealth) -> int:
        """Return a validator's clock minus the median of all the clocks, or 0 if it does not report its time."""
        return 0 if one.clock_ms is None else one.clock_ms - self.common_ms


def judge(condition: Condition) -> list[Problem]:
    """Return all health problems found in a node's `Condition`, starting with the node's own problems."""
    if condition.is_paused:  # What it knows of the others is out of date, so it must not blame them.
        return [_disk_slow(condition), *_stores(condition)]
    if condition.sources is not None:
        return [*_follows(condition), *_stores(condition), *_own_clock(condition)]
    is_outside = all(one.node != condition.node for one in condition.seen)
    heard = sum(one.is_heard for one in condition.seen)
    if is_outside and heard < (1 if condition.fetching is not None else condition.quorum):
        return [_not_admitted(condition, heard), *_stores(condition), *_own_clock(condition)]
    own = [*_votes(condition), *_stores(condition), *_own_clock(condition)]
    if is_outside and condition.fetching is not None:
        return own  # It knows the validators of an old block only, and they may have left since.
    return [*own, *_common(condition), *_others(condition)]


def failed(troubles: Sequence[Problem]) -> frozenset[str]:
    """Return the readiness checks that these problems fail. A node is ready if there are none.

    Ready means that the node is caught up and voting, a quorum is reachable, and the chain advances whenever there is
    work.
    """
    return frozenset(trouble.breaks for trouble in troubles if trouble.breaks is not None)


# The node itself


def _follows(condition: Condition) -> Iterator[Problem]:
    if not condition.sources:
        yield Problem(
            ProblemKind.NO_SOURCE,
            "no node serves this observer" + (f": {condition.unserved}" if condition.unserved else ""),
            "check 'observers.sources' in this node's settings, and ask one of those members to add this node's key to "
            "'observers.admitted' or to raise 'observers.places'",
            Check.CHAIN_MOVES,
        )
    elif condition.is_stale:
        yield Problem(
            ProblemKind.KEPT_BEHIND,
            f"the last block is {_apart(condition.ahead_ms)} this machine's clock: either the chain has stalled, "
            "or this node's "
            "sources are withholding blocks; the node is looking for other sources",
            "ask a member whether the chain is advancing; if it is, add that member to 'observers.sources'",
            Check.CHAIN_MOVES,
        )


def _not_admitted(condition: Condition, heard: int) -> Problem:
    """Describe an outsider's own state. It knows too little about the chain's, so it must not blame the members."""
    failures = "; ".join(f"{one.organisation}: {one.failure}" for one in condition.seen if one.failure)
    if heard or condition.has_left:
        return Problem(
            ProblemKind.NOT_ADMITTED,
            f"this node is not a validator, and reaches only {heard} of the {len(condition.seen)} validators"
            + (f" ({failures})" if failures else ""),
            "if it has just started or been admitted, wait a minute. Otherwise check the network, and ask a member "
            "whether the validators are running and have not suspended your organisation",
            Check.QUORUM_LINKED,
        )
    return Problem(
        ProblemKind.NOT_ADMITTED,
        "this node is not a validator, and no member has let it in yet, so it cannot see the chain"
        + (f" ({failures})" if failures else ""),
        "if you are joining, send card.json to a member, who runs 'p2pledger member admit' and can follow the vote "
        "with 'proposal list'; this node connects by itself once the vote has passed. If it replaces a machine, run "
        "'p2pledger member replace' with --node of another member. If that is done, check the addresses in 'p2p.peers'",
        Check.QUORUM_LINKED,
    )


def _votes(condition: Condition) -> Iterator[Problem]:
    if condition.has_left:
        return
    if all(one.node != condition.node for one in condition.seen):
        yield Problem(
            ProblemKind.NO_SEAT,
            "this node is not a validator: it follows the chain, but does not vote",
            "if it is joining or replaces a machine, 'p2pledger proposal list' at a member shows what the change waits "
            "for. If another machine has replaced it, stop it",
            Check.VOTING,
        )
    elif condition.is_key_waiting:
        yield Problem(
            ProblemKind.NO_SEAT,
            "this node does not vote, because the chain has not adopted its new consensus key",
            "run 'p2pledger member replace' with this home's card.json; 'proposal list' then shows what it waits for",
            Check.VOTING,
        )
    elif condition.unsigned:
        yield Problem(
            ProblemKind.SIGNER_AWAY,
            f"nobody signs this node's votes: {condition.unsigned}",
            "start 'p2pledger node signer' in the home directory that has the key, or fix the connection to it",
            Check.VOTING,
        )
    elif condition.is_asking:
        yield Problem(
            ProblemKind.ASKING,
            f"this node is asking the other validators what it signed before it started; it will vote once "
            f"{condition.quorum - 1} have answered and it has caught up with them",
            "wait if the other validators are running; otherwise, start them",
            Check.VOTING,
        )
    elif condition.silent_up_to is not None:
        height, view = condition.silent_up_to
        yield Problem(
            ProblemKind.JOURNAL_OLD,
            "this node's key may have signed votes that are missing from its journal; to avoid double "
            "signing, it will "
            f"not vote up to height {height}, view {view}",
            "this is expected after --accept-resign-risk. Make sure that no other machine is running with this key, "
            + (_AWAIT_OTHERS if len(condition.seen) > condition.quorum else _REBUILD_JOURNAL),
            Check.VOTING,
        )
    elif any(one.node == condition.node and not one.votes for one in condition.seen):
        place = f"view {condition.view}" + ("" if condition.is_active else ", which has not begun")
        yield Problem(
            ProblemKind.VOTES_MISSING,
            f"blocks are being committed without this node's votes; it is in {place}",
            "correct this machine's clock if it is wrong; the node will rejoin the others at the next view change",
            Check.VOTING,
        )


def _stores(condition: Condition) -> Iterator[Problem]:
    if condition.fetching is not None:
        yield Problem(
            ProblemKind.BEHIND,
            f"this node is at height {condition.height} and is fetching blocks up to {condition.fetching}"
            + (f", but cannot use the blocks that it receives: {condition.refused}" if condition.refused else ""),
            "if the blocks were pruned, wait for state sync, or install a state with 'p2pledger node snapshot'"
            if condition.refused
            else "wait for it to catch up; if the height does not rise, look for 'sync_refused' in the log",
            Check.CAUGHT_UP,
        )
    if condition.scarce_mib is not None:
        yield Problem(
            ProblemKind.DISK_FULL,
            f"this machine's disk has {condition.scarce_mib} MiB left; the node will stop when it can no longer write",
            "free up disk space, or move the data to a larger disk",
        )
    if condition.missing_lines:
        yield _lines_missing(condition)
    if condition.unarchived:
        yield Problem(
            ProblemKind.ARCHIVE_FAILED,
            f"old blocks are not being dropped, because they cannot be archived: {condition.unarchived}",
            "make the directory in 'retention.archives' writable, or choose another one and run 'p2pledger "
            "node reload'",
        )


def _disk_slow(condition: Condition) -> Problem:
    return Problem(
        ProblemKind.DISK_SLOW,
        f"this node has paused at height {condition.height}, because a write to its state store has not finished",
        "check the disk and what else is using it; the node continues by itself once the write has finished",
        Check.CAUGHT_UP,
    )


def _lines_missing(condition: Condition) -> Problem:
    so_far = " so far" if condition.is_counting_lines else ""
    reason = (
        f"this node lacks log lines ({condition.missing_lines}{so_far}, in {condition.incomplete_logs} of the logs)"
    )
    if condition.has_asked_everybody and not condition.is_counting_lines:
        return Problem(
            ProblemKind.LINES_MISSING,
            f"{reason}, and cannot get them from the other validators",
            "bring them back from any member's backup or archives with 'p2pledger node lines import'. If no copy is "
            "left, run 'p2pledger node lines accept-loss'",
        )
    return Problem(
        ProblemKind.LINES_MISSING,
        f"{reason}, and is fetching them",
        "wait, and let no other member give up a disk meanwhile. 'p2pledger node lines status' shows the progress",
    )


def _own_clock(condition: Condition) -> Iterator[Problem]:
    if condition.is_clock_off:
        yield Problem(
            ProblemKind.CLOCK_OFF,
            f"this machine's clock is {_apart(-condition.common_ms)} that of the other members",
            "correct the clock and keep it synchronised (timedatectl, chronyc makestep)",
            Check.VOTING if abs(condition.common_ms) > condition.drift_ms else None,
        )
    if abs(condition.set_ms) > condition.clock_limit_ms:
        yield Problem(
            ProblemKind.CLOCK_SET,
            f"this machine's clock was set {'forward' if condition.set_ms > 0 else 'back'} by {_long(condition.set_ms)}"
            + (", or the machine slept" if condition.set_ms > 0 else ""),
            "no action is needed if the clock is now correct; otherwise, correct it and check the time server",
        )


# The chain as a whole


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
            "keep the clocks correct; until real time catches up with the chain, anything with an end time "
            "expires early, "
            "and drafts made offline need --ledger-time",
        )
    if condition.still_ms > condition.patience_ms:
        yield Problem(
            ProblemKind.CHAIN_STANDS,
            f"no block for {_long(condition.still_ms)} although work is waiting: {_why(condition)}",
            "fix the cause given here; 'p2pledger doctor' shows how every member sees the problem",
            Check.CHAIN_MOVES,
        )


def _is_time_ahead(condition: Condition) -> bool:
    return condition.ahead_ms > condition.drift_ms and not condition.is_clock_off


def _why(condition: Condition) -> str:
    """Explain what the next block is waiting for, as far as this node can tell. Name only real obstacles."""
    heard = [one for one in condition.seen if one.is_heard]
    height = condition.height + 1
    if len(heard) < condition.quorum:
        return f"{len(heard)} validators can be reached, {condition.quorum} are needed"
    if condition.fetching is not None:
        return f"this node has not received the blocks up to {condition.fetching} yet"
    clocks = _why_clocks(condition, heard)
    if clocks is not None:
        return clocks
    silent = [one.organisation for one in heard if one.voted < height]
    if len(silent) == len(heard):
        return f"nobody has voted for height {height}; the primary is {condition.primary}"
    if len(heard) - len(silent) < condition.quorum:
        return f"votes are missing from {', '.join(silent)}"
    if not condition.is_active:
        return f"view {condition.view} has not begun; its primary is {condition.primary}"
    return f"votes for height {height} do not make a quorum; the primary is {condition.primary}"


def _why_clocks(condition: Condition, heard: Sequence[ValidatorHealth]) -> str | None:
    """Explain the stall if clock differences prevent every possible primary from getting a quorum (P3)."""
    clocks = [condition.clock_off_ms(one) for one in heard]
    most = max(sum(abs(clock - primary) <= condition.drift_ms for clock in clocks) for primary in clocks)
    if most < condition.quorum:
        apart = [one.organisation for one in heard if abs(condition.clock_off_ms(one)) > condition.drift_ms]
        return f"too few validators agree on the time; clocks that are off: {', '.join(apart)}"
    waiting = [one.organisation for one in heard if one.clock_ms is None]  # nodes of release 0.1.0
    if _is_time_ahead(condition) and len(heard) - len(waiting) < condition.quorum:
        return (
            "the chain's time is ahead of the clocks, and these members run release 0.1.0, "
            f"which waits until its clock has caught up: {', '.join(waiting)}"
        )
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
            last = f"last at height {one.voted}" if one.voted else "and not once since this node started"
            reason = f"{name} has not voted for {_long(one.missed_ms)}, {last}"
            remedy = f"ask {name} to run 'p2pledger doctor' on its node"
            yield Problem(ProblemKind.MEMBER_SILENT, reason, remedy, member=name)
        if abs(off_ms) > condition.clock_limit_ms:
            reason = f"the clock of {name} is {_apart(off_ms)} that of the other members"
            yield Problem(ProblemKind.MEMBER_CLOCK_OFF, reason, f"ask {name} to correct its clock", member=name)


# Formatting


def _apart(offset_ms: int) -> str:
    return f"{_long(offset_ms)} {'ahead of' if offset_ms > 0 else 'behind'}"


def _long(span_ms: int) -> str:
    """Format a duration in its two largest units, such as "3 min 20 s"."""
    minutes, seconds = divmod(round(abs(span_ms) / 1000), 60)
    hours, minutes = divmod(minutes, 60)
    if hours:
        return f"{hours} h {minutes} min"
    return f"{minutes} min {seconds} s" if minutes else f"{seconds} s"
