"""Ask the other validators over the peer links which key shares they hold, and answer the same question.

`health/key_release/share_census.py` evaluates the answers. Clients get the result, and the node itself uses it to hold
back its `Ready` for a change that would lose a key (G6).
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field

import structlog
import trio

from p2pledger.chain.validators import Validator
from p2pledger.engine.engine import Engine
from p2pledger.engine.messages import SHARES_WANTED, HeaderRequest, SharesHeld
from p2pledger.execution import epoch_configs, proposals
from p2pledger.health.key_release import share_census
from p2pledger.health.key_release.share_census import Holdings, ShareCount
from p2pledger.health.threshold_key import contracts as threshold_key_contracts
from p2pledger.health.threshold_key import holder_rules, share_reports
from p2pledger.health.wire.share_api import ShareCountsReply
from p2pledger.network.status_api import GetMember
from p2pledger.node.monitoring.peer_reports import ANSWER_S_MAX, PeerReports
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import InvalidInput, Unavailable
from p2pledger.primitives.ids import Height, NodeId

_QUESTION = encode(HeaderRequest(Height(2**63 - 1), SHARES_WANTED))

log = structlog.get_logger()


@dataclass
class _Answer:
    """A peer's answer, which all concurrent surveys wait for."""

    arrived: trio.Event = field(default_factory=trio.Event)
    holdings: Holdings | None = None


@dataclass
class ShareSurvey:
    """The exchange of `SharesHeld` with the other validators."""

    engine: Engine
    reports: PeerReports
    own: Callable[[], Holdings]
    _awaited: dict[NodeId, _Answer] = field(default_factory=dict)
    _held_back: int | None = None
    """The last proposal for which this node has logged that it waits."""

    def take(self, node: NodeId, message: HeaderRequest | SharesHeld) -> None:
        """Answer a peer's question, or note its answer."""
        if isinstance(message, HeaderRequest):
            self.reports.links.send(node, encode(SharesHeld(encode(self.own()))))
        elif (answer := self._awaited.pop(node, None)) is not None:
            with suppress(InvalidInput):
                answer.holdings = decode(Holdings, message.data, limits.FRAME_BYTES_MAX)
            answer.arrived.set()

    async def count(self, number: int = 0) -> ShareCountsReply:
        """Ask the validators, and count their shares. `number` is the id of the request. Raises Unavailable."""
        engine, said = self.engine, dict[NodeId, Holdings | None]()
        if engine.syncer.follows or not engine.is_at_tip:
            raise Unavailable("this node is an observer or is not up to date, so it cannot count key shares")
        async with trio.open_nursery() as nursery:
            for seat in engine.replica.validators.members:
                nursery.start_soon(self._ask, seat.node, said)
        state, time_ms = engine.executor.state, max(engine.executor.last.time_ms, self.reports.own.watch.now().wall_ms)
        counts = tuple(share_census.count_shares(engine.replica.validators.members, said, state, time_ms))
        _, failures = share_census.ceremony_progress(threshold_key_contracts.next_key(state, time_ms), state, time_ms)
        return ShareCountsReply(number, counts, failures)

    async def _ask(self, node: NodeId, said: dict[NodeId, Holdings | None]) -> None:
        """Add a node's entry to `said`, as `count_shares` expects it."""
        if node == self.engine.me:
            said[node] = self.own()
            return
        reply = await self.reports.member(GetMember(0, node))
        machine = None if reply.report is None else reply.report.condition.machine
        if machine is not None and machine.rules >= share_reports.FROM_VERSION:
            answer = self._awaited.setdefault(node, _Answer())
            self.reports.links.send(node, _QUESTION)
            with trio.move_on_after(ANSWER_S_MAX):
                await answer.arrived.wait()
            if answer.holdings is not None:
                said[node] = answer.holdings
        elif not reply.is_still and self._is_heard(node):
            said[node] = None

    def _is_heard(self, node: NodeId) -> bool:
        return any(one.node == node and one.is_heard for one in self.reports.own.watch.condition.seen)

    async def allows(self, number: int) -> bool:
        """Return whether this node may report ready for a proposal, as far as key shares are concerned."""
        if self._validators_after(number) is None:
            return True
        try:
            counts = (await self.count()).counts
        except Unavailable:
            return False
        after = self._validators_after(number)  # Blocks were executed in the meantime.
        if after is None:
            return True
        is_safe = not share_census.endangered(counts, after, self.engine.replica.charter.rules)
        if not is_safe and self._held_back != number:
            self._held_back = number
            log.warning("change_waits_for_shares", proposal=number)
        return is_safe and not self._is_resharing_unsafe(after, counts)

    def _validators_after(self, number: int) -> tuple[Validator, ...] | None:
        """Return the validator set that a proposal leads to, or None if it is not a change that needs key shares."""
        state, height = self.engine.executor.state, Height(self.engine.executor.executed + 1)
        proposal = proposals.proposal_of(number, state)
        if proposal is not None and holder_rules.needs_shares(proposal):
            change = proposals.with_current_keys(proposal, state).change
            with suppress(InvalidInput):  # The chain refuses a change that has become impossible.
                return proposals.following(change, epoch_configs.present(height, state), height).validators
        return None

    def _is_resharing_unsafe(self, after: tuple[Validator, ...], counts: tuple[ShareCount, ...]) -> bool:
        executor, before = self.engine.executor, self.engine.replica.validators.members
        lost = {one.key_epoch for one in counts if one.is_lost}
        return any(
            holder_rules.is_resharing_unsafe(active, before, after, executor.last.time_ms, executor.state)
            for active in threshold_key_contracts.active_keys(executor.state)
            if active.key.key_epoch not in lost
        )
