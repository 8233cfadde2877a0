"""Serve the replica's requests to build a block (P1, P15), validate a block (P3), or fetch a block's batch bodies."""

from collections.abc import Callable, Iterator

from p2pledger.chain.block import Header
from p2pledger.consensus import effects as do
from p2pledger.consensus import events as replica_event
from p2pledger.consensus.replica import Replica
from p2pledger.engine.dissemination import FETCH_RETRY_MS, Bodies, Dissemination
from p2pledger.engine.empty_blocks import EmptyBlockAllowance
from p2pledger.engine.events import EngineEffect, Note
from p2pledger.engine.executor import Executor
from p2pledger.engine.pacing import PARTS_OF_TIMEOUT, BlockSizeTarget
from p2pledger.engine.peer_activity import PeerActivity
from p2pledger.engine.proposals import (
    OriginWindows,
    Selection,
    Verdict,
    build,
    ended_by,
    judge,
    select,
    structure_fault,
)
from p2pledger.engine.round_time import ADAPTIVE_FROM_VERSION, RoundTime
from p2pledger.engine.sealing import SealPolicy
from p2pledger.engine.timers import Timers
from p2pledger.primitives import limits
from p2pledger.primitives.ids import BlockHash, Height

Tell = Callable[[replica_event.Event], Iterator[EngineEffect]]
FindHeader = Callable[[Height, BlockHash], Header | None]


class Proposer:
    """Answers the replica's requests to build, validate or fetch blocks, each as soon as its data has arrived."""

    def __init__(
        self,
        replica: Replica,
        executor: Executor,
        batches: Dissemination,
        timers: Timers,
        tell: Tell,
        find_header: FindHeader,
        peer_activity: PeerActivity,
        sealing: SealPolicy,
    ) -> None:
        self._replica = replica
        self._executor = executor
        self._batches = batches
        self._timers = timers
        self._tell = tell
        self._find_header = find_header
        self._sealing = sealing
        self._awaited = EmptyBlockAllowance(peer_activity, timers)
        self._build: do.BuildProposal | None = None
        self._checks: dict[BlockHash, do.CheckProposal] = {}
        self._wanted: dict[BlockHash, Header] = {}
        self._quiet: tuple[Height, int] | None = None
        """The last executed height and the time since which the chain has been idle. None before the first check."""
        rounds = RoundTime(replica.charter.rules >= ADAPTIVE_FROM_VERSION)
        # Backups refuse a block that they get to later than the drift, however long the timeout is (P3).
        limit_ms = min(replica.parameters.timeout_ms, max(replica.parameters.drift_ms // 4, limits.TIMEOUT_MS_DEFAULT))
        self._pace = BlockSizeTarget(limit_ms // PARTS_OF_TIMEOUT, rounds)
        self._selected: tuple[tuple[BlockHash, Height, int], Selection] | None = None
        """The last selection of batches and its inputs, cached because every event asks for it."""

    @property
    def is_waiting(self) -> bool:
        """Whether a block is waiting to be validated, or for its batch bodies to arrive."""
        return bool(self._checks or self._wanted)

    def wanted_headers(self) -> Iterator[Header]:
        """Yield the headers of the blocks whose batch bodies we need. We accept those bodies from any peer."""
        yield from self._wanted.values()
        for check in self._checks.values():
            yield check.header

    def view_changed(self) -> None:
        """Drop the requests of the previous view."""
        self._checks.clear()
        self._pace.forget()
        self._batches.rounds.forget()
        if self._build is not None and self._build.view != self._replica.view:
            self._build = None

    def ask_build(self, question: do.BuildProposal) -> None:
        """Record a request to build a block. `build_due` builds the block later."""
        self._build = question

    def check(self, question: do.CheckProposal) -> Iterator[EngineEffect]:
        """Validate a proposed block (P3), or keep the request open if something is still missing."""
        header, replica = question.header, self._replica
        self._checks[header.hash] = question
        if (question.epoch, question.view) != (replica.epoch, replica.view) or header.height <= replica.committed:
            del self._checks[header.hash]
            return
        fault = structure_fault(header, question.parent, replica.charter)
        if fault:
            del self._checks[header.hash]
            yield Note("proposal_refused", (("height", header.height), ("reason", fault)))
            return
        bodies = self._batches.bodies(header)
        windows = self._windows(question.parent)
        if bodies is None or windows is None:
            yield from self._batches.ask_missing(header)
            yield from self._batches.ask_missing(question.parent)
            return
        wall_ms = self._timers.now.wall_ms
        judgement = judge(header, question.parent, bodies, windows, self._executor, replica.charter, wall_ms)
        if judgement.verdict is Verdict.WAIT:
            self._timers.after("fetch", FETCH_RETRY_MS)
            return
        del self._checks[header.hash]
        if judgement.verdict is Verdict.BAD:
            yield Note("proposal_refused", (("height", header.height), ("reason", judgement.reason)))
            return
        yield from self._tell(
            replica_event.ProposalChecked(question.epoch, question.view, header.height, header.hash),
        )

    def hold(self, header: Header) -> Iterator[EngineEffect]:
        """Fetch a certified block's batch bodies, and tell the replica once they have arrived.

        The block needs no validation.
        """
        self._wanted[header.hash] = header
        if header.height <= self._replica.committed:
            del self._wanted[header.hash]
        elif self._batches.bodies(header) is None:
            yield from self._batches.ask_missing(header)
        else:
            del self._wanted[header.hash]
            yield from self._tell(replica_event.BlockHeld(header))

    def try_again(self) -> Iterator[EngineEffect]:
        """Retry the open requests, because something has arrived or time has passed."""
        for question in list(self._checks.values()):
            yield from self.check(question)
        for header in list(self._wanted.values()):
            yield from self.hold(header)

    def _windows(self, parent: Header) -> OriginWindows | None:
        """Return the batch sequence numbers used up to and including `parent`, or None if a body is missing."""
        open_blocks: list[Bodies] = []
        header: Header | None = parent
        while header is None or header.height > self._executor.executed:
            bodies = None if header is None else self._batches.bodies(header)
            if header is None or bodies is None:
                return None
            open_blocks.append(bodies)
            header = self._find_header(Height(header.height - 1), header.parent)
        windows = OriginWindows({}, self._batches.window_of)
        for bodies in reversed(open_blocks):
            for batch, _ in bodies:
                windows.use(batch)
        return windows

    def build_due(self) -> Iterator[EngineEffect]:
        """Answer the replica's request to build a block, once there is something to propose."""
        request = self._build
        if request is None:
            return
        parent, executed = request.parent, self._executor.executed
        if request.view != self._replica.view or parent.height < executed:
            self._build = None  # The request is stale.
            return
        if executed < max(parent.executed_height, parent.height + 1 - self._replica.parameters.window):
            return
        now_ms = self._timers.monotonic_ms
        self._pace.executed(executed, now_ms)
        self._pace.limit_by(self._batches.overload)
        if self._pace.is_saturated:
            return
        chosen = self._select(parent)
        if chosen is None:
            return
        if chosen.batches:
            ripe_ms = chosen.batches[0].held_since_ms + self._pace.delay_ms
            if self._pace.rounds.is_network_bound:  # Spread the window's blocks evenly over one round.
                spacing_ms = self._pace.rounds.latest_ms // self._replica.parameters.window
                ripe_ms = min(ripe_ms, self._pace.built_ms + spacing_ms)
            is_early = parent.height != executed or self._batches.is_verifying
            if is_early and chosen.transactions < self._pace.transactions and now_ms < ripe_ms:
                self._timers.at("build", ripe_ms)
                return
        elif self._executor.next_charter is not None:
            pass  # Propose empty blocks until the epoch ends (P15).
        elif self._executor.is_migrating:
            if parent.height != executed:  # One block at a time, so that new transactions do not queue behind them.
                return
        elif self._sealing.is_due(parent.executed_height):
            quiet_ms = self._sealing.earliest_ms()
            if now_ms < quiet_ms:  # A block with new transactions would carry the roots and save a checkpoint.
                self._timers.at("build", quiet_ms)
                return
        elif not (self._is_heartbeat_due(parent) or self._awaited.draw(Height(parent.height + 1))):
            return
        self._build = None
        self._timers.cancel("build")
        header = build(parent, chosen, self._executor, self._replica.charter, self._timers.now.wall_ms)
        self._pace.built(header.height, chosen.transactions, now_ms)
        yield from self._tell(replica_event.ProposalBuilt(request.epoch, request.view, header))

    def _select(self, parent: Header) -> Selection | None:
        """Choose the batches for a block on top of `parent`, or return None if an ancestor's body is missing."""
        made_from = (parent.hash, self._executor.executed, self._batches.pool.changes)
        if self._selected is None or self._selected[0] != made_from:
            windows = self._windows(parent)
            if windows is None:
                return None
            is_last = ended_by(Height(parent.height + 1), self._executor) is not None
            self._selected = made_from, Selection() if is_last else self._select_urgent_first(windows)
        return self._selected[1]

    def _select_urgent_first(self, windows: OriginWindows) -> Selection:
        """Choose batches in order of arrival. If that leaves some behind, let the urgent ones go first."""
        pool, target, executor = self._batches.pool, self._pace.transactions, self._executor
        waiting = [one for one in pool.batches.values() if windows.admits(one.batch)]
        in_order = select(pool, windows.copied(), target, executor.application, executor.state)
        if len(in_order.batches) >= len(waiting):
            return in_order
        ahead = self._batches.priority.batches_ahead(waiting, self._timers.now.wall_ms)
        chosen = select(pool, windows, target, executor.application, executor.state, ahead) if ahead else in_order
        return chosen if any(one is waiting[0] for one in chosen.batches) else in_order  # P24

    def wants_empty_block(self) -> bool:
        """Tell whether an empty block is needed to end an epoch, to publish roots or as a heartbeat (P15)."""
        last = self._executor.last
        is_ending = self._executor.next_charter is not None
        if self._executor.is_migrating:
            return True
        return is_ending or self._sealing.is_due(last.executed_height) or self._is_heartbeat_due(last)

    def _is_heartbeat_due(self, parent: Header) -> bool:
        """Tell whether a heartbeat block is due (P15). This uses the monotonic clock, because wall clocks differ."""
        heartbeat_ms = self._replica.parameters.heartbeat_ms
        if heartbeat_ms == 0 or parent.height != self._executor.executed:
            return False
        if self._quiet is None or self._quiet[0] != parent.height:
            self._quiet = parent.height, self._timers.monotonic_ms - self._quiet_before_start_ms(parent)
        due_ms = self._quiet[1] + heartbeat_ms
        if due_ms > self._timers.monotonic_ms:
            self._timers.at("heartbeat", due_ms)
            return False
        return True

    def _quiet_before_start_ms(self, parent: Header) -> int:
        """Estimate from the wall clock how long the chain had been idle when this node started.

        Only the primary uses the estimate, because the others may be waiting for its heartbeat. A backup with a fast
        clock would wrongly conclude that the primary is silent.
        """
        if self._quiet is not None or not self._replica.is_primary:
            return 0
        passed_ms = self._timers.now.wall_ms - parent.time_ms
        return min(max(0, passed_ms), self._replica.parameters.heartbeat_ms)
