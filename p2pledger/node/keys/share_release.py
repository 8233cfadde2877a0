"""Release this validator's decryption shares to authorised readers.

1. Check the request with `may_share`, against the current committed state and this node's own clock (R4).
2. Record the release durably. From then on it will be reported on the chain, whatever happens next (I-9).
3. Compute the shares in a worker thread, because at 0.8 ms of CPU time each they would delay votes. They are not
   cached: a cached share would need the same checks, and the cache would hold secrets.
4. If blocks were executed in the meantime, check again, so that a revocation in them is obeyed (I-2).

Only the key that was granted the access may ask. Pending work is limited per session and in total.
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
from p2pledger.execution import validator_set
from p2pledger.health import queries
from p2pledger.health.access import contracts as access_contracts
from p2pledger.health.key_release import deposits, policy, recovery_release
from p2pledger.health.key_release.deposits import DepositTable
from p2pledger.health.key_release.policy import ReleaseClock, ReleaseEntry
from p2pledger.health.key_release.probe import probe_access, probe_label
from p2pledger.health.key_release.recovery_release import ShareRequest
from p2pledger.health.threshold.group import Random
from p2pledger.health.threshold.key_release import ShareHolder
from p2pledger.health.threshold.long_term import LongTermHolder
from p2pledger.health.threshold.one_time import ONE_TIME_EPOCH, OneTimeHolder, read_capsule
from p2pledger.health.threshold_key import contracts as threshold_key_contracts
from p2pledger.health.threshold_key.contracts import ActiveKey
from p2pledger.health.wire import api, dry_run_api, share_api
from p2pledger.network.clients import Session
from p2pledger.node.monitoring.metrics import Metrics
from p2pledger.primitives import limits
from p2pledger.primitives.errors import Code, InvalidInput, ProofError, Refused, Rejected, Unavailable
from p2pledger.primitives.ids import Bytes16, Height, ValidatorId
from p2pledger.state.view import StateView

RECORDS_WAITING_MAX = 16 * limits.RELEASE_RECORDS_MAX
"""The maximum number of records that may be waiting for key shares, across all sessions. That is about four seconds of
work for one CPU.
"""
ACCESS_WAIT_S = 2.0
"""How long to wait for an access that this node has not executed yet. The reader's receipt may be from a
faster node.
"""
NEW_EPOCH_WAIT_MS = 1_000
"""For how long after the start of an epoch requests wait for this node to be current again. It must stay below the time
that gateways and vault services give a node to answer, 2 s and 1.5 s.
"""
_POLL_S = 0.02

T = TypeVar("T")
HolderOf = Callable[[ActiveKey], LongTermHolder | None]
OneTimeHolderOf = Callable[[DepositTable], OneTimeHolder | None]
WriteDown = Callable[[Sequence[ReleaseEntry]], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class _OwnShare:
    """This node's share of the secret that a request needs: a threshold key or a one-time secret."""

    holder: ShareHolder
    validator: ValidatorId
    key_epoch: int
    share_epoch: int
    """The share epoch of a threshold key or, for one-time secrets, the number of their table of deposit keys."""


@dataclass
class ShareReleaseHandler:
    """The handler for `GetShares` and for dry runs of access decisions."""

    engine: Engine
    holder_of: HolderOf
    """Returns this node's share of an active threshold key."""
    one_time_holder_of: OneTimeHolderOf
    """Returns the object that releases this node's shares of one-time secrets, for a given table of deposit keys."""
    write_down: WriteDown
    """Records key releases in the node's release log, and returns once they are durable."""
    next_block: Callable[[], Awaitable[None]]
    now: Callable[[], Now]
    random: Random
    metrics: Metrics
    started_at: Height
    """The tip of the ledger when the node started."""
    threads: int = 1
    """The number of worker threads that compute shares. With 0, shares are computed on the node's own thread."""
    count_shares: Callable[[int], Awaitable[share_api.ShareCountsReply]] | None = None
    """Asks the validators which shares they hold. None if the node has no peer links."""
    _under_way: Counter[Session] = field(default_factory=Counter)
    _limiter: trio.CapacityLimiter = field(default_factory=lambda: trio.CapacityLimiter(1))

    async def shares(self, session: Session, question: api.GetShares) -> api.SharesReply:
        """Return the decryption shares for a request, encrypted to the reader. Raises Rejected."""
        request = question.request
        try:
            await self._wait_for(lambda state: recovery_release.requester_of(request, state))
            self._demand_reader(session, request)
            await self.wait_for_new_epoch()
            held = self._held(request)
            with room(self._under_way, session, len(request.openings)):
                shares = await self._released(request, held)
        except Rejected as refusal:
            self.metrics.release_refused[refusal.code].inc()
            raise
        self.metrics.release_shares.inc(len(shares))
        return api.SharesReply(question.id, held.validator, held.holder.index, held.key_epoch, held.share_epoch, shares)

    async def probe(self, session: Session, question: share_api.ProbeShare) -> api.SharesReply:
        """Return the decryption share for a probe, under the conditions on this node that readers meet too.

        Raises Rejected.
        """
        self._demand_member(session)
        await self.wait_for_new_epoch()
        if not self.is_fresh():
            raise Rejected(Code.E_STALE, f"this node is at height {self._height} and may be behind")
        held = self._held_of(question.key_epoch, (question.capsule,))
        label, access = probe_label(self.engine.chain, question.key_epoch), probe_access(question.reader)
        with room(self._under_way, session, 1):
            try:
                share = await self._in_thread(lambda: held.holder.release(question.capsule, label, access, self.random))
            except (InvalidInput, ProofError) as error:
                raise Rejected(Code.E_CAPSULE, f"the capsule is not a probe for this key: {error}") from error
        index = held.holder.index
        return api.SharesReply(question.id, held.validator, index, held.key_epoch, held.share_epoch, (share,))

    async def count(self, session: Session, question: share_api.CountShares) -> share_api.ShareCountsReply:
        """Return which validators hold key shares. Raises Rejected or Unavailable."""
        if validator_set.validator_of(session.account, self.engine.executor.state) is None:
            self._demand_member(session)
        if self.count_shares is None:
            raise Unavailable("this node has no links to validators")
        await self.wait_for_new_epoch()
        return await self.count_shares(question.id)

    def _demand_member(self, session: Session) -> None:
        if not queries.may_see_all(session.account, self.engine.executor.state):
            raise Rejected(Code.E_ROLE, f"key {session.account.hex()} is not a member's; only members may test shares")

    def judge(self, question: api.Judge) -> api.JudgeReply:
        """Dry-run a request for key shares: return OK or the refusal code, without releasing any share."""
        judged = self._judged(question.request)
        asker = recovery_release.requester_of(question.request, self.engine.executor.state)
        if question.reader is not None and asker not in (None, question.reader):
            judged = Code.E_ROLE
        return api.JudgeReply(question.id, int(judged if isinstance(judged, Code) else Code.OK))

    def judge_access(self, question: dry_run_api.JudgeAccess) -> api.JudgeReply:
        """Return whether an access is still valid, without looking at particular records."""
        state = self.engine.executor.state
        judged = policy.judge_access(state, question.access_id, self._moment()) if self._is_current else Code.E_STALE
        decided = access_contracts.access_of(question.access_id, state)
        if question.reader is not None and decided is not None and decided.author != question.reader:
            judged = Code.E_ROLE
        return api.JudgeReply(question.id, int(judged))

    async def foresee(self, question: dry_run_api.Foresee) -> dry_run_api.ForeseeReply:
        """Predict how the chain would decide these access requests.

        Other tasks get to run between requests, so that voting is not delayed.
        """
        decisions = []
        for request in question.requests:
            await self.wait_for_new_epoch()
            if not self._is_current:
                raise Unavailable("this node has not caught up with the chain yet; try again or ask another node")
            found = policy.foresee(self.engine.executor.state, request, question.reader, self._moment())
            consent_id = None if found.consent_id is None else Bytes16(found.consent_id)
            decisions.append(dry_run_api.Foreseen(int(found.code), consent_id))
            await trio.lowlevel.checkpoint()
        return dry_run_api.ForeseeReply(question.id, tuple(decisions))

    async def is_reader(self, session: Session, access_id: bytes) -> bool:
        """Return whether the session's account requested this access."""
        decided = await self._wait_for(lambda state: access_contracts.access_of(access_id, state))
        return decided is not None and decided.author == session.account

    async def wait_for_new_epoch(self) -> None:
        """Wait until this node is current, but no longer than NEW_EPOCH_WAIT_MS from the start of the epoch.

        At that start all validators wait for their peers (P18), so a reader has no other node to turn to. The caller
        must still check that the node is current.
        """
        began_ms = self.engine.epoch_began_ms
        if began_ms is None or self._is_current:
            return
        with trio.move_on_after(max(0, began_ms + NEW_EPOCH_WAIT_MS - self.now().monotonic_ms) / 1000):
            while not self._is_current:
                await trio.sleep(_POLL_S)

    async def _wait_for(self, find: Callable[[StateView], T | None]) -> T | None:
        """Return the result of `find`, waiting up to ACCESS_WAIT_S for a block that makes it other than None."""
        with trio.move_on_after(ACCESS_WAIT_S):
            while find(self.engine.executor.state) is None:
                await self.next_block()
        return find(self.engine.executor.state)

    async def _released(self, request: ShareRequest, held: _OwnShare) -> tuple[bytes, ...]:
        entries, judged_at = self._permitted(request), self.engine.executor.executed
        await self.write_down(entries)
        shares = await self._computed(entries, request, held.holder)
        if self.engine.executor.executed != judged_at:
            await self.wait_for_new_epoch()
            self._permitted(request)
        if held.key_epoch != ONE_TIME_EPOCH and not self._is_newest(held):
            raise Rejected(Code.E_NO_SHARE, f"key epoch {held.key_epoch} was reshared during the request; ask again")
        return shares

    def _is_newest(self, held: _OwnShare) -> bool:
        active = threshold_key_contracts.active_key(held.key_epoch, self.engine.executor.state)
        return active is not None and active.key.share_epoch == held.share_epoch

    def _permitted(self, request: ShareRequest) -> tuple[ReleaseEntry, ...]:
        judged = self._judged(request)
        if isinstance(judged, Code):
            raise Rejected(
                judged,
                f"this validator refuses to release key shares for access {request.access_id.hex()} at height "
                f"{self._height}; 'p2pledger explain {judged.name}' gives the reason",
            )
        return judged

    def _judged(self, request: ShareRequest) -> Code | tuple[ReleaseEntry, ...]:
        if not self._is_current:
            return Code.E_STALE
        return recovery_release.may_share(self.engine.executor.state, self.engine.chain, request, self._moment())

    def is_fresh(self) -> bool:
        """Return whether this node is recent enough to judge an access."""
        return self._is_current and not self._moment().is_stale

    @property
    def _is_current(self) -> bool:
        return is_current(self.engine, self.started_at)

    def _moment(self) -> ReleaseClock:
        parameters, last = self.engine.replica.parameters, self.engine.executor.last
        return ReleaseClock(last.time_ms, self.now().wall_ms, parameters.drift_ms, parameters.heartbeat_ms)

    @property
    def _height(self) -> Height:
        return self.engine.executor.executed

    def _demand_reader(self, session: Session, request: ShareRequest) -> None:
        asker = recovery_release.requester_of(request, self.engine.executor.state)
        if asker is None:
            raise Rejected(Code.E_NOT_FOUND, f"there is no access {request.access_id.hex()} at height {self._height}")
        if asker != session.account:
            raise Rejected(
                Code.E_ROLE, f"access {request.access_id.hex()} was not requested by key {session.account.hex()}"
            )

    def _held(self, request: ShareRequest) -> _OwnShare:
        epochs = {opening.key_epoch for opening in request.openings}
        if len(epochs) > 1:
            raise Rejected(
                Code.E_KEY_EPOCH, f"the request spans {len(epochs)} key epochs; send one request for each epoch"
            )
        return self._held_of(epochs.pop(), recovery_release.capsules_of(request))

    def _held_of(self, epoch: int, capsules: Sequence[bytes]) -> _OwnShare:
        if epoch == ONE_TIME_EPOCH:
            return self._held_of_table(capsules)
        active = threshold_key_contracts.active_key(epoch, self.engine.executor.state)
        if active is None:
            raise Rejected(Code.E_NOT_FOUND, f"there is no threshold key of epoch {epoch} at height {self._height}")
        holder = self.holder_of(active)
        if holder is None:
            raise Rejected(
                Code.E_NO_SHARE, f"this node holds no share of key epoch {epoch}, share epoch {active.key.share_epoch}"
            )
        validator = active.holders[holder.index - 1]
        return _OwnShare(holder, ValidatorId(validator), epoch, active.key.share_epoch)

    def _held_of_table(self, capsules: Sequence[bytes]) -> _OwnShare:
        try:
            numbers = {read_capsule(capsule).table for capsule in capsules}
        except InvalidInput as error:
            raise Rejected(Code.E_CAPSULE, f"not a valid one-time capsule: {error}") from error
        if len(numbers) > 1:
            raise Rejected(
                Code.E_KEY_EPOCH, f"the request spans {len(numbers)} deposit tables; send one request for each table"
            )
        (number,) = numbers
        table = deposits.table_of(number, self.engine.executor.state)
        if table is None:
            raise Rejected(Code.E_NOT_FOUND, f"there is no deposit table {number} at height {self._height}")
        holder = self.one_time_holder_of(table)
        if holder is None:
            raise Rejected(Code.E_NO_SHARE, f"this node has no key in deposit table {number}")
        validator = table.holders[holder.index - 1]
        return _OwnShare(holder, ValidatorId(validator), ONE_TIME_EPOCH, number)

    async def _computed(
        self, entries: Sequence[ReleaseEntry], request: ShareRequest, holder: ShareHolder
    ) -> tuple[bytes, ...]:
        capsules = recovery_release.capsules_of(request)
        try:
            return await self._in_thread(lambda: policy.shares_of(entries, capsules, holder, self.random))
        except Refused as refusal:
            raise Rejected(
                refusal.code, "an encrypted record key (capsule) belongs to another record or another key"
            ) from refusal

    async def _in_thread(self, work: Callable[[], T]) -> T:
        def timed() -> tuple[float, T]:
            began_s = time.thread_time()
            result = work()
            return time.thread_time() - began_s, result

        if self.threads == 0:
            await trio.lowlevel.checkpoint()
            spent_s, result = timed()
        else:
            spent_s, result = await trio.to_thread.run_sync(timed, limiter=self._limiter)
        self.metrics.node_cpu_seconds["release"].inc(spent_s)
        return result


def is_current(engine: Engine, started_at: Height) -> bool:
    """Return whether this node is close enough to the chain's tip to release key shares.

    A node restored from a backup is too far behind at first. A node is close enough if at most f validators report a
    height more than `window` blocks above its own, so that no correct validator is known to be further ahead. If too
    few validators have reported, the node must have executed a block since it started.
    """
    if not engine.is_at_tip:
        return False
    validators, parameters = engine.replica.validators, engine.replica.parameters
    told = sorted(engine.peer_activity.heights(), reverse=True)
    if len(told) > validators.f:
        return told[validators.f] <= engine.executor.executed + parameters.window
    return engine.executor.executed > started_at or validators.n == 1


@contextmanager
def room(under_way: Counter[Session], session: Session, records: int) -> Iterator[None]:
    """Reserve capacity to compute key shares for this many records, for as long as the context is open.

    Raises Rejected(E_BUSY) if too many records are already waiting.
    """
    own, most = under_way[session], limits.RELEASE_RECORDS_MAX
    if own + records > most:
        raise Rejected(
            Code.E_BUSY,
            f"this session has {own} records pending, and {records} more would exceed the limit of {most}; wait for "
            "the replies",
        )
    if under_way.total() + records > RECORDS_WAITING_MAX:
        raise Rejected(
            Code.E_BUSY,
            f"this node has reached its limit of {RECORDS_WAITING_MAX} records waiting for shares; try again later",
        )
    under_way[session] += records
    try:
        yield
    finally:
        under_way[session] -= records
        if not under_way[session]:
            del under_way[session]
