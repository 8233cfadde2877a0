"""Answers readers that ask for shares: judged on the node's thread, written down, computed beside it, judged again.

1. `may_share` on the final state as it is now, with the own clock (R4).
2. The entries become durable. From then on the release is reported, whatever happens next (I-9).
3. The shares are computed in a worker thread: 0.8 ms of processor time each would hold up every vote behind them. They
   are computed anew whenever they are asked for: a cache would have to be judged all the same, and would keep secrets.
4. If blocks were executed meanwhile, the first step once more: a revocation that overtook us is obeyed (I-2).

Only the key that the access was granted to may ask. What a session, and all together, may have under way is bounded.
"""

import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import TypeVar

import trio

from p2pledger.engine.engine import Engine
from p2pledger.engine.events import Now
from p2pledger.health.access import contracts as access_contracts
from p2pledger.health.key_release import deposits, policy, recovery_release
from p2pledger.health.key_release.deposits import DepositTable
from p2pledger.health.key_release.policy import Moment, ReleaseEntry
from p2pledger.health.key_release.recovery_release import ShareRequest
from p2pledger.health.threshold_key import contracts as threshold_key_contracts
from p2pledger.health.threshold_key.contracts import ActiveKey
from p2pledger.network import api, dry_run_api
from p2pledger.network.clients import Session
from p2pledger.node.monitoring.metrics import Metrics
from p2pledger.primitives import limits
from p2pledger.primitives.errors import Code, InvalidInput, Refused, Rejected, Unavailable
from p2pledger.primitives.ids import Bytes16, Height, ValidatorId
from p2pledger.state.view import StateView
from p2pledger.threshold.group import Random
from p2pledger.threshold.key_release import ShareHolder
from p2pledger.threshold.long_term import LongTermHolder
from p2pledger.threshold.one_time import ONE_TIME_EPOCH, OneTimeHolder, read_capsule

RECORDS_WAITING_MAX = 16 * limits.RELEASE_RECORDS_MAX
"""Of all sessions together: four seconds of one processor."""
ACCESS_WAIT_S = 2.0
"""For an access that this node has not executed yet: the reader has its receipt from a faster one."""

T = TypeVar("T")
HolderOf = Callable[[ActiveKey], LongTermHolder | None]
OneTimeHolderOf = Callable[[DepositTable], OneTimeHolder | None]
WriteDown = Callable[[Sequence[ReleaseEntry]], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class _Held:
    """What this node has of the secret that a request is about, whichever of the two kinds it is."""

    holder: ShareHolder
    validator: ValidatorId
    key_epoch: int
    share_epoch: int
    """Of one-time secrets the number of their table."""


@dataclass
class Releasing:
    """One node's answers to `GetShares` and `Judge`."""

    engine: Engine
    holder_of: HolderOf
    """The share of an active key that this node holds."""
    one_time_holder_of: OneTimeHolderOf
    """This node as a member of a table of deposit keys."""
    write_down: WriteDown
    """Returns once the entries are durable."""
    next_block: Callable[[], Awaitable[None]]
    now: Callable[[], Now]
    random: Random
    metrics: Metrics
    started_at: Height
    """The tip of the ledger when the node started."""
    threads: int = 1
    """0: computed on the spot."""
    _under_way: Counter[Session] = field(default_factory=Counter)
    _limiter: trio.CapacityLimiter = field(default_factory=lambda: trio.CapacityLimiter(1))

    async def shares(self, session: Session, question: api.GetShares) -> api.SharesReply:
        """The sealed shares; raises Rejected(code)."""
        request = question.request
        try:
            await self._seen(lambda state: recovery_release.asker_of(request, state))
            self._demand_reader(session, request)
            held = self._held(request)
            with room(self._under_way, session, len(request.openings)):
                shares = await self._released(request, held)
        except Rejected as refusal:
            self.metrics.release_refused[refusal.code].inc()
            raise
        self.metrics.release_shares.inc(len(shares))
        return api.SharesReply(question.id, held.validator, held.holder.index, held.key_epoch, held.share_epoch, shares)

    def judge(self, question: api.Judge) -> api.JudgeReply:
        """What `shares` would say of the request itself."""
        judged = self._judged(question.request)
        asker = recovery_release.asker_of(question.request, self.engine.executor.state)
        if question.reader is not None and asker not in (None, question.reader):
            judged = Code.E_ROLE
        return api.JudgeReply(question.id, int(judged if isinstance(judged, Code) else Code.OK))

    def judge_access(self, question: dry_run_api.JudgeAccess) -> api.JudgeReply:
        """Whether an access stands, whatever its records are."""
        state = self.engine.executor.state
        judged = policy.judge_access(state, question.access_id, self._moment()) if self._is_current else Code.E_STALE
        decided = access_contracts.access_of(question.access_id, state)
        if question.reader is not None and decided is not None and decided.author != question.reader:
            judged = Code.E_ROLE
        return api.JudgeReply(question.id, int(judged))

    async def foresee(self, question: dry_run_api.Foresee) -> dry_run_api.ForeseeReply:
        """What the chain would decide; votes do not wait for all of it."""
        decisions = []
        for request in question.requests:
            if not self._is_current:
                raise Unavailable("this node does not know yet what the others have decided")
            found = policy.foresee(self.engine.executor.state, request, question.reader, self._moment())
            consent_id = None if found.consent_id is None else Bytes16(found.consent_id)
            decisions.append(dry_run_api.Foreseen(int(found.code), consent_id))
            await trio.lowlevel.checkpoint()
        return dry_run_api.ForeseeReply(question.id, tuple(decisions))

    async def is_reader(self, session: Session, access_id: bytes) -> bool:
        """Whether the session's account has made this request."""
        decided = await self._seen(lambda state: access_contracts.access_of(access_id, state))
        return decided is not None and decided.author == session.account

    async def _seen(self, find: Callable[[StateView], T | None]) -> T | None:
        """What is found, at once or in one of the next blocks."""
        with trio.move_on_after(ACCESS_WAIT_S):
            while find(self.engine.executor.state) is None:
                await self.next_block()
        return find(self.engine.executor.state)

    async def _released(self, request: ShareRequest, held: _Held) -> tuple[bytes, ...]:
        entries, judged_at = self._permitted(request), self.engine.executor.executed
        await self.write_down(entries)
        shares = await self._computed(entries, request, held.holder)
        if self.engine.executor.executed != judged_at:
            self._permitted(request)
        if held.key_epoch != ONE_TIME_EPOCH and not self._is_newest(held):
            raise Rejected(Code.E_NO_SHARE, f"key epoch {held.key_epoch} was shared anew meanwhile; ask again")
        return shares

    def _is_newest(self, held: _Held) -> bool:
        active = threshold_key_contracts.active_key(held.key_epoch, self.engine.executor.state)
        return active is not None and active.key.share_epoch == held.share_epoch

    def _permitted(self, request: ShareRequest) -> tuple[ReleaseEntry, ...]:
        judged = self._judged(request)
        if isinstance(judged, Code):
            raise Rejected(judged, f"no share for access {request.access_id.hex()} at height {self._height}")
        return judged

    def _judged(self, request: ShareRequest) -> Code | tuple[ReleaseEntry, ...]:
        if not self._is_current:
            return Code.E_STALE
        return recovery_release.may_share(self.engine.executor.state, self.engine.chain, request, self._moment())

    @property
    def _is_current(self) -> bool:
        return is_current(self.engine, self.started_at)

    def _moment(self) -> Moment:
        parameters, last = self.engine.replica.parameters, self.engine.executor.last
        return Moment(last.time_ms, self.now().wall_ms, parameters.drift_ms, parameters.heartbeat_ms)

    @property
    def _height(self) -> Height:
        return self.engine.executor.executed

    def _demand_reader(self, session: Session, request: ShareRequest) -> None:
        asker = recovery_release.asker_of(request, self.engine.executor.state)
        if asker is None:
            raise Rejected(Code.E_NOT_FOUND, f"there is no access {request.access_id.hex()} at height {self._height}")
        if asker != session.account:
            raise Rejected(Code.E_ROLE, f"access {request.access_id.hex()} is not that of key {session.account.hex()}")

    def _held(self, request: ShareRequest) -> _Held:
        epochs = {opening.key_epoch for opening in request.openings}
        if len(epochs) > 1:
            raise Rejected(Code.E_KEY_EPOCH, f"openings of {len(epochs)} key epochs; ask for each epoch by itself")
        (epoch,) = epochs
        if epoch == ONE_TIME_EPOCH:
            return self._held_of_table(request)
        active = threshold_key_contracts.active_key(epoch, self.engine.executor.state)
        if active is None:
            raise Rejected(Code.E_NOT_FOUND, f"there is no joint key of epoch {epoch} at height {self._height}")
        holder = self.holder_of(active)
        if holder is None:
            raise Rejected(
                Code.E_NO_SHARE, f"this node holds no share of key epoch {epoch}, share epoch {active.key.share_epoch}"
            )
        validator = active.holders[holder.index - 1]
        return _Held(holder, ValidatorId(validator), epoch, active.key.share_epoch)

    def _held_of_table(self, request: ShareRequest) -> _Held:
        try:
            numbers = {read_capsule(capsule).table for capsule in recovery_release.capsules_of(request)}
        except InvalidInput as error:
            raise Rejected(Code.E_CAPSULE, f"no one-time capsule: {error}") from error
        if len(numbers) > 1:
            raise Rejected(Code.E_KEY_EPOCH, f"capsules for {len(numbers)} deposit tables; ask for each by itself")
        (number,) = numbers
        table = deposits.table_of(number, self.engine.executor.state)
        if table is None:
            raise Rejected(Code.E_NOT_FOUND, f"there is no deposit table {number} at height {self._height}")
        holder = self.one_time_holder_of(table)
        if holder is None:
            raise Rejected(Code.E_NO_SHARE, f"this node has no key in deposit table {number}")
        validator = table.holders[holder.index - 1]
        return _Held(holder, ValidatorId(validator), ONE_TIME_EPOCH, number)

    async def _computed(
        self, entries: Sequence[ReleaseEntry], request: ShareRequest, holder: ShareHolder
    ) -> tuple[bytes, ...]:
        def compute() -> tuple[float, tuple[bytes, ...]]:
            began_s = time.thread_time()
            shares = policy.shares_of(entries, recovery_release.capsules_of(request), holder, self.random)
            return time.thread_time() - began_s, shares

        try:
            if self.threads == 0:
                await trio.lowlevel.checkpoint()
                spent_s, shares = compute()
            else:
                spent_s, shares = await trio.to_thread.run_sync(compute, limiter=self._limiter)
        except Refused as refusal:
            raise Rejected(refusal.code, "a capsule was not made for its record, or not for this key") from refusal
        self.metrics.node_cpu_seconds["release"].inc(spent_s)
        return shares


def is_current(engine: Engine, started_at: Height) -> bool:
    """Whether this node knows what the others have decided, or nearly: a home restored from a backup does not at first.

    At least one honest validator says that it has committed no more than a window above us; or, where too few have said
    anything yet, a block has been executed here since the start.
    """
    if not engine.is_at_tip:
        return False
    validators, parameters = engine.replica.validators, engine.replica.parameters
    told = sorted(engine.pulse.heights(), reverse=True)
    if len(told) > validators.f:
        return told[validators.f] <= engine.executor.executed + parameters.window
    return engine.executor.executed > started_at or validators.n == 1


@contextmanager
def room(under_way: Counter[Session], session: Session, records: int) -> Iterator[None]:
    """A place for so many records; raises Rejected(E_BUSY) where there is none."""
    own, most = under_way[session], limits.RELEASE_RECORDS_MAX
    if own + records > most:
        raise Rejected(Code.E_BUSY, f"{own} records of this session are under way, {records} more exceed {most}")
    if under_way.total() + records > RECORDS_WAITING_MAX:
        raise Rejected(Code.E_BUSY, f"{RECORDS_WAITING_MAX} records wait for their shares here; try again later")
    under_way[session] += records
    try:
        yield
    finally:
        under_way[session] -= records
        if not under_way[session]:
            del under_way[session]
