"""The node's look at itself: takes the facts, has them judged, and logs what is wrong and when it is over."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import TypeAlias

import structlog

from p2pledger.engine.diagnosis import Check, Condition, Problem, Seen, failed, judge
from p2pledger.engine.engine import Engine
from p2pledger.engine.events import Now
from p2pledger.observers import is_stale
from p2pledger.primitives.ids import Height, NodeId

STILL_MS_LEAST = 10_000
"""For so long the chain may stand although work waits, or for two of the longest timeouts: the primary may change."""
SETTLED_MS = 3_000
"""What is over sooner is not worth a line: a link that is dialled again, a node that has just started."""
REPEAT_MS = 600_000
"""What lasts is said again, so that the end of a log shows it; a clock that was set is worth a word for as long."""
LOUD = frozenset({Check.CHAIN_MOVES, Check.QUORUM_LINKED})
"""What fails for the whole consortium is an error, anything else a warning."""

_Key: TypeAlias = tuple[str, str | None]
"""Which trouble: its kind, and the member that it is about."""

log = structlog.get_logger()


@dataclass
class Watch:
    """Reads the engine on the node's own thread; `condition` and `troubles` are as the last look found them."""

    engine: Engine
    now: Callable[[], Now]
    scarce_mib: Callable[[], int | None] = lambda: None
    """What is left on the disk, where that is little."""
    failures: Mapping[NodeId, str] = field(default_factory=dict)
    """Why nodes are not linked that this one has dialed."""
    promised: int = 1
    """Which rules this node has promised to vote by."""
    unarchived: Callable[[], str] = lambda: ""
    """Why old blocks that should go have stayed."""
    unserved: Callable[[], str] = lambda: ""
    """Why others do not serve this node, if it is an observer."""
    unsigned: Callable[[], str] = lambda: ""
    """Why the signer of this node's votes does not answer."""
    condition: Condition = field(init=False)
    troubles: list[Problem] = field(init=False)
    _clock_ms: int = field(init=False)
    """The wall clock when the monotonic one said 0, as it was before it was set."""
    _set_at_ms: int | None = None
    _since: dict[_Key, int] = field(default_factory=dict)
    _said: dict[_Key, int] = field(default_factory=dict)
    """Since when each trouble lasts, and when it was logged."""

    def __post_init__(self) -> None:
        now = self.now()
        self._clock_ms = now.wall_ms - now.monotonic_ms
        self.look()

    @property
    def is_ready(self) -> bool:
        """The one answer to that question."""
        return not failed(self.troubles)

    def look(self) -> None:
        """Judge the present condition, and log what began or ended."""
        now = self.now()
        self.condition = self._facts(now)
        self.troubles = judge(self.condition)
        self._say(now.monotonic_ms)

    def _facts(self, now: Now) -> Condition:
        engine = self.engine
        replica, charters, parameters = engine.replica, engine.charters, engine.replica.parameters
        recovery, target = replica.recovery, engine.syncer.target
        follows, ahead_ms = engine.syncer.follows, engine.executor.last.time_ms - now.wall_ms
        if follows and target is not None and target.height <= replica.committed + parameters.window:
            target = None  # it is on its way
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
            still_ms=engine.pulse.still_ms(now.monotonic_ms),
            ahead_ms=ahead_ms,
            set_ms=self._clock_set_ms(now),
            seen=()
            if follows
            else tuple(self._seen(node, now) for node in sorted(engine.pulse.members, key=charters.name)),
            refused=engine.syncer.refusal,
            scarce_mib=self.scarce_mib(),
            unarchived=self.unarchived(),
            sources=len(engine.router.links) if follows else None,
            unserved=self.unserved(),
            is_stale=is_stale(-ahead_ms, parameters.heartbeat_ms),
            unsigned=self.unsigned(),
        )

    def _seen(self, node: NodeId, now: Now) -> Seen:
        engine, pulse = self.engine, self.engine.pulse
        signs, is_own = pulse.members[node], node == engine.me
        is_linked = is_own or node in engine.router.links
        clock_ms = None if signs.clock_ms is None else signs.clock_ms + now.monotonic_ms - now.wall_ms
        return Seen(
            node=node,
            organisation=engine.charters.name(node),
            is_linked=is_linked,
            is_heard=is_linked or pulse.hears_from(node, now.monotonic_ms),
            voted=Height(signs.voted),
            missed_ms=pulse.missed_ms(node),
            clock_ms=0 if is_own else clock_ms,
            promised=self.promised if is_own else signs.promised,
            failure="" if is_linked else self.failures.get(node, ""),
        )

    def _clock_set_ms(self, now: Now) -> int:
        """By how much our clock was set, for a while after that. Slow corrections move both clocks."""
        set_ms = now.wall_ms - now.monotonic_ms - self._clock_ms
        if abs(set_ms) < 1_000:
            self._set_at_ms = None
            return 0
        if self._set_at_ms is None:
            self._set_at_ms = now.monotonic_ms
        if now.monotonic_ms - self._set_at_ms > REPEAT_MS:
            self._clock_ms += set_ms
        return set_ms

    def _say(self, now_ms: int) -> None:
        found = {(trouble.kind, trouble.member): trouble for trouble in self.troubles}
        self._since = {key: self._since.get(key, now_ms) for key in found}
        for key, trouble in found.items():
            said_ms = self._said.get(key)
            if now_ms - self._since[key] < SETTLED_MS or (said_ms is not None and now_ms - said_ms < REPEAT_MS):
                continue
            self._said[key] = now_ms
            tell = log.error if trouble.breaks in LOUD else log.warning
            tell("trouble_seen", **_about(key), reason=trouble.reason, remedy=trouble.remedy)
        for key in self._said.keys() - found.keys():
            del self._said[key]
            log.info("trouble_over", **_about(key))


def _about(key: _Key) -> dict[str, str]:
    kind, member = key
    return {"trouble": kind} if member is None else {"trouble": kind, "member": member}
