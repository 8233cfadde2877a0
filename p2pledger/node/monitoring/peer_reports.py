"""Report this node's status, and fetch other members' status reports over the peer links.

An operator who can reach one node can thus see all of them, whichever client ports are open. Reports are not proven,
but a member can only give false information about itself.
"""

from collections.abc import Callable
from dataclasses import dataclass, field

import trio

from p2pledger import __version__
from p2pledger.chain.addresses import Endpoint
from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.engine.engine import Engine
from p2pledger.engine.events import HandOver
from p2pledger.engine.messages import ConditionAnswer, ConditionRequest
from p2pledger.engine.ports import LedgerStore
from p2pledger.home.home import Home
from p2pledger.network.peers import PeerLinks
from p2pledger.network.status_api import (
    ConditionReply,
    Equivocation,
    GetMember,
    MachineFacts,
    MemberReply,
    ObservingFacts,
    Report,
    StatusReply,
    ValidatorStatus,
)
from p2pledger.node.home.disk_space import free_bytes, used_bytes
from p2pledger.node.monitoring.health_check import HealthMonitor
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Height, NodeId

ANSWER_S_MAX = 2.0
"""How long to wait for a peer's status report. A timeout is needed because a frozen peer stays connected for another
half minute.
"""
KNOWN_S = 0.5
"""How long a peer's report is cached, so that clients cannot make this node flood its peers."""
ANSWER_EVERY_S = 0.1
"""The shortest interval between two reports to one peer. More frequent requests are ignored."""


@dataclass
class OwnReport:
    """Builds this node's own status reports."""

    engine: Engine
    ledger: LedgerStore
    watch: HealthMonitor
    home: Home | None = None
    """The node's home directory, or None if it has none, as in tests of the client port."""
    observing: Callable[[], ObservingFacts] | None = None

    def status(self, number: int = 0) -> StatusReply:
        """Return the node's position in the chain and its links. `number` is the id of the request."""
        engine = self.engine
        replica, charters = engine.replica, engine.charters
        validators = replica.validators
        return StatusReply(
            id=number,
            chain=engine.chain,
            version=__version__,
            node=engine.me,
            is_ready=self.watch.is_ready,
            epoch=replica.epoch,
            view=replica.view,
            is_active=replica.is_active,
            height=self.ledger.tip(),
            executed=engine.executor.executed,
            block_time_ms=engine.executor.last.time_ms,
            primary=charters.name_of(replica.primary),
            n=validators.n,
            f=validators.tolerated_faults,
            q=validators.q,
            pending_transactions=len(engine.admission.mempool) + engine.pool.transactions,
            view_changes=engine.view_changes,
            equivocations=tuple(
                Equivocation(charters.name_of(one.author), one.author, *one.place, one.recorded)
                for one in engine.evidence.known()
            ),
            peers=self._peers(),
        )

    def _peers(self) -> tuple[ValidatorStatus, ...]:
        engine, name, shown = self.engine, self.engine.charters.name, self.engine.syncer.shown
        return tuple(
            ValidatorStatus(
                name(node), node, node in engine.router.links, signs.committed or shown.get(node, Height(0))
            )
            for node, signs in sorted(engine.peer_activity.members.items(), key=lambda item: name(item[0]))
            if node != engine.me
        )

    def condition(self, number: int = 0) -> ConditionReply:
        """Return the problems that the node's health check sees, and facts about its machine."""
        machine = None if self.home is None else _machine(self.home)
        observing = None if self.observing is None else self.observing()
        return ConditionReply(number, self.watch.condition.seen, tuple(self.watch.troubles), machine, observing)


def _machine(home: Home) -> MachineFacts:
    free_mib, used_mib = free_bytes(home.data) >> 20, used_bytes(home) >> 20
    return MachineFacts(free_mib, used_mib, PROTOCOL_VERSION, tuple(home.config.comparable.items()))


@dataclass
class _PendingRequest:
    """A pending request to one peer, shared by all clients that want its report."""

    serial: int
    asked_s: float
    answered: trio.Event = field(default_factory=trio.Event)
    report: Report | None = None


@dataclass
class PeerReports:
    """The exchange of status reports with peers: it requests their reports, and answers their requests."""

    own: OwnReport
    links: PeerLinks
    _asked: dict[NodeId, _PendingRequest] = field(default_factory=dict)
    _known: dict[NodeId, tuple[float, Report]] = field(default_factory=dict)
    """When each peer's last report arrived, and the report."""
    _answered_s: dict[NodeId, float] = field(default_factory=dict)
    """When we last sent a report to each peer."""
    _serial: int = 0
    addresses: Callable[[], tuple[tuple[NodeId, Endpoint], ...]] = tuple
    """Returns the client addresses that the peers have announced."""

    # For peers

    def take(self, event: HandOver) -> None:
        """Handle a peer's request for this node's status report, or a status report that this node asked for."""
        match event.message:
            case ConditionRequest():
                self._answer(event.node, event.message.serial)
            case ConditionAnswer():
                self._on_report(event.node, event.message)
            case _:
                pass

    def _answer(self, node: NodeId, serial: int) -> None:
        now_s = trio.current_time()
        if now_s - self._answered_s.get(node, -ANSWER_EVERY_S) >= ANSWER_EVERY_S:
            self._answered_s[node] = now_s
            report = Report(self.own.status(), self.own.condition())
            self.links.send(node, encode(ConditionAnswer(serial, encode(report))))

    def _on_report(self, node: NodeId, answer: ConditionAnswer) -> None:
        question = self._asked.get(node)
        if question is None or question.serial != answer.serial or question.answered.is_set():
            return
        try:
            report = decode(Report, answer.data, limits.CLIENT_FRAME_BYTES_MAX // 2)
        except InvalidInput:  # perhaps from a later version
            report = None
        if report is not None and report.status.node == node:
            question.report = report
            self._known[node] = trio.current_time(), report
        question.answered.set()

    def recent(self, node: NodeId, age_s: float) -> Report | None:
        """Return a linked peer's last report, unless it is older than this."""
        if node not in self._known or node not in self.own.engine.router.links:
            return None
        since_s, report = self._known[node]
        return report if trio.current_time() - since_s <= age_s else None

    # For clients

    async def member(self, request: GetMember) -> MemberReply:
        """Return a member's status report, or the reason why it could not be fetched."""
        node, signs = NodeId(request.node), self.own.engine.peer_activity.members.get(NodeId(request.node))
        if node == self.own.engine.me:
            return MemberReply(request.id, Report(self.own.status(), self.own.condition()))
        if node not in self.own.engine.router.links:
            return MemberReply(request.id, None, self.links.failures.get(node, "there is no link to it"))
        if signs is None or signs.promised is None:
            return MemberReply(request.id, None, "its software version does not send status reports")
        since_s, known = self._known.get(node, (0.0, None))
        if known is not None and trio.current_time() - since_s < KNOWN_S:
            return MemberReply(request.id, known)
        question = await self._ask(node)
        if not question.answered.is_set():
            return MemberReply(request.id, None, f"it is linked, but did not answer within {ANSWER_S_MAX:g} s", True)
        failure = "" if question.report else "its answer cannot be read"
        return MemberReply(request.id, question.report, failure)

    async def _ask(self, node: NodeId) -> _PendingRequest:
        question, now_s = self._asked.get(node), trio.current_time()
        if question is None or question.answered.is_set() or now_s - question.asked_s >= ANSWER_S_MAX:
            self._serial += 1
            question = self._asked[node] = _PendingRequest(self._serial, now_s)
            self.links.send(node, encode(ConditionRequest(self._serial)))
        with trio.move_on_after(ANSWER_S_MAX):
            await question.answered.wait()
        return question
