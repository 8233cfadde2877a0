"""Check the node's own health: gather facts, pass them to `engine/diagnosis.py`, and log problems as they
come and go.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import TypeAlias

import structlog

from p2pledger.engine.diagnosis import Check, Condition, Problem, ValidatorHealth, failed, judge
from p2pledger.engine.engine import Engine
from p2pledger.engine.events import Now
from p2pledger.engine.observers import is_stale
from p2pledger.primitives.ids import Height, NodeId

STILL_MS_LEAST = 10_000
"""How long the chain may stall with work waiting before that is a problem. It is extended to twice the longest
consensus timeout, to allow for a view change.
"""
SETTLED_MS = 3_000
"""A problem is logged only once it has lasted this long. That leaves out brief ones, such as a link being dialled again
or a node just starting.
"""
REPEAT_MS = 600_000
"""A lasting problem is logged again this often, so that it shows at the end of the log. A clock step is reported for
the same length of time.
"""
LOUD = frozenset({Check.CHAIN_MOVES, Check.QUORUM_LINKED})
"""Checks whose failure affects the whole consortium. They are logged as errors, all others as warnings."""

_Key: TypeAlias = tuple[str, str | None]
"""A problem's identity: its kind, and the member that it concerns."""

log = structlog.get_logger()


@dataclass
class HealthMonitor:
    """The health check. It runs on the node's thread; `condition` and `troubles` hold the results of the last check."""

    engine: Engine
    now: Callable[[], Now]
    scarce_mib: Callable[[], int | None] = lambda: None
    """Returns the free disk space in MiB if it is low, and None otherwise."""
    failures: Mapping[NodeId, str] = field(default_factory=dict)
    """For each peer that is not connected, the reason why dialling it failed."""
    promised: int = 1
    """The protocol version that this node has promised to vote under."""
    unarchived: Callable[[], str] = lambda: ""
    """Returns the reason why archiving failed, or an empty string."""
    unserved: Callable[[], str] = lambda: ""
    """Returns the reason why the nodes that this observer follows do not serve it, or an empty string."""
    unsigned: Callable[[], str] = lambda: ""
    """Returns the reason why the remote signer does not answer, or an empty string."""
    condition: Condition = field(init=False)
    troubles: list[Problem] = field(init=False)
    _clock_ms: int = field(init=False)
    """The wall clock minus the monotonic clock, as it was before any clock step."""
    _set_at_ms: int | None = None
    _since: dict[_Key, int] = field(default_factory=dict)
    _logged_at: dict[_Key, int] = field(default_factory=dict)
    """When each problem was last logged. `_since` has when it began."""

    def __post_init__(self) -> None:
        now = self.now()
        self._clock_ms = now.wall_ms - now.monotonic_ms
        self.look()

    @property
    def is_ready(self) -> bool:
        """Whether the node is ready. Status, /readyz and the metrics all rely on this one answer."""
        return not failed(self.troubles)

    def look(self) -> None:
        """Evaluate the node's current condition, and log the problems that have begun or ended."""
        now = self.now()
        self.condition = self._facts(now)
        self.troubles = judge(self.condition)
        self._log_changes(now.monotonic_ms)

    def _facts(self, now: Now) -> Condition:
        engine = self.engine
        replica, charters, parameters = engine.replica, engine.charters, engine.replica.parameters
        recovery, target = replica.recovery, engine.syncer.target
        follows, ahead_ms = engine.syncer.follows, engine.executor.last.time_ms - now.wall_ms
        if follows and target is not None and target.height <= replica.committed + parameters.window:
            target = None  # an observer is normally a few blocks behind
        return Condition(
            node=engine.me,
            quorum=replica.validators.q,
            drift_ms=parameters.drift_ms,
            patience_ms=max(STILL_MS_LEAST, 2 * parameters.timeout_cap_ms),
            height=replica.committed,
            view=replica.view,
            is_active=replica.is_active,
            primary=charters.name_of(replica.primary),
            is_asking=recovery.is_waiting,
            silent_up_to=(recovery.silent_height, recovery.silent_view) if recovery.is_silent else None,
            fetching=None if target is None else target.height,
            still_ms=engine.peer_activity.still_ms(now.monotonic_ms),
            ahead_ms=ahead_ms,
            set_ms=self._clock_set_ms(now),
            seen=()
            if follows
            else tuple(self._seen(node, now) for node in sorted(engine.peer_activity.members, key=charters.name)),
            has_left=self._has_left(),
            is_key_waiting=replica.me is None and any(seat.node == engine.me for seat in replica.validators.members),
            refused=engine.syncer.refusal,
            scarce_mib=self.scarce_mib(),
            unarchived=self.unarchived(),
            sources=len(engine.router.links) if follows else None,
            unserved=self.unserved(),
            is_stale=is_stale(-ahead_ms, parameters.heartbeat_ms),
            unsigned=self.unsigned(),
            incomplete_logs=engine.lines.count.logs,
            missing_lines=engine.lines.count.missing,
            is_counting_lines=not engine.lines.checker.is_counted,
            has_asked_everybody=engine.lines.fetcher.is_exhausted,
            is_paused=engine.is_paused,
        )

    def _has_left(self) -> bool:
        engine = self.engine
        own = {seat.organisation for seat in engine.charters.seats if seat.node == engine.me}
        return bool(own) and own.isdisjoint(seat.organisation for seat in engine.charters.newest.validators.members)

    def _seen(self, node: NodeId, now: Now) -> ValidatorHealth:
        engine, peer_activity = self.engine, self.engine.peer_activity
        signs, is_own = peer_activity.members[node], node == engine.me
        is_linked = is_own or node in engine.router.links
        clock_ms = None if signs.clock_ms is None else signs.clock_ms + now.monotonic_ms - now.wall_ms
        return ValidatorHealth(
            node=node,
            organisation=engine.charters.name(node),
            is_linked=is_linked,
            is_heard=is_linked or peer_activity.is_peer_active(node, now.monotonic_ms),
            voted=Height(signs.voted),
            missed_ms=peer_activity.missed_ms(node),
            clock_ms=0 if is_own else clock_ms,
            promised=self.promised if is_own else signs.promised,
            failure="" if is_linked else self.failures.get(node, ""),
        )

    def _clock_set_ms(self, now: Now) -> int:
        """Return the size of a recent step of the wall clock, or 0. Gradual corrections move both clocks alike."""
        set_ms = now.wall_ms - now.monotonic_ms - self._clock_ms
        if abs(set_ms) < 1_000:
            self._set_at_ms = None
            return 0
        if self._set_at_ms is None:
            self._set_at_ms = now.monotonic_ms
        if now.monotonic_ms - self._set_at_ms > REPEAT_MS:
            self._clock_ms += set_ms
        return set_ms

    def _log_changes(self, now_ms: int) -> None:
        found = {(trouble.kind, trouble.member): trouble for trouble in self.troubles}
        self._since = {key: self._since.get(key, now_ms) for key in found}
        for key, trouble in found.items():
            said_ms = self._logged_at.get(key)
            if now_ms - self._since[key] < SETTLED_MS or (said_ms is not None and now_ms - said_ms < REPEAT_MS):
                continue
            self._logged_at[key] = now_ms
            tell = log.error if trouble.breaks in LOUD else log.warning
            tell("trouble_seen", **_about(key), reason=trouble.reason, remedy=trouble.remedy)
        for key in self._logged_at.keys() - found.keys():
            del self._logged_at[key]
            log.info("trouble_over", **_about(key))


def _about(key: _Key) -> dict[str, str]:
    kind, member = key
    return {"trouble": kind} if member is None else {"trouble": kind, "member": member}
