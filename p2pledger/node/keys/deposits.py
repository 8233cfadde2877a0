"""Manage this validator's deposit keys, and check the shares of one-time secrets that writers deposit.

`health/key_release/deposit_keeper.py` decides what to announce and acknowledge, and this module performs it. A key is
durable before it is announced. A deposit is validated on the node's thread, and its encrypted shares are opened in a
worker thread (0.6 ms each). The valid ones are then acknowledged on the chain. The node stores no share: each stays
encrypted inside its capsule.
"""

import time
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial
from typing import assert_never

import structlog
import trio

from p2pledger.engine.engine import Engine
from p2pledger.engine.events import DutiesDue, EngineEvent
from p2pledger.execution import validator_set
from p2pledger.health.key_release import deposit_check
from p2pledger.health.key_release.deposit_check import VerifiedDeposit
from p2pledger.health.key_release.deposit_keeper import DepositEffect, DepositKeeper, WriteDepositKey
from p2pledger.health.key_release.deposits import DepositTable
from p2pledger.health.records import batches
from p2pledger.health.threshold.key_release import ShareHolder
from p2pledger.health.threshold.one_time import OneTimeHolder
from p2pledger.health.threshold_key.key_keeper import STEP_MS, LogKeeperEvent, Send
from p2pledger.health.wire import api
from p2pledger.network.clients import Session
from p2pledger.node.environment import NodeEnvironment
from p2pledger.node.keys.share_release import ACCESS_WAIT_S, room
from p2pledger.node.monitoring.metrics import Metrics
from p2pledger.node.storage.deposit_files import DepositFiles
from p2pledger.primitives import limits
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import AccountKey
from p2pledger.state.view import StateView

log = structlog.get_logger()


@dataclass
class DepositHandler:
    """The task and request handler that accept deposited shares of one-time secrets.

    A node that is not a validator refuses all deposits.
    """

    engine: Engine
    files: DepositFiles
    environment: NodeEnvironment
    metrics: Metrics
    post: Callable[[EngineEvent], None]
    """Queues an event for the engine."""
    next_block: Callable[[], Awaitable[None]]
    news: Callable[[], Awaitable[None]]
    threads: int = 1
    """The number of worker threads that check shares. With 0, shares are checked on the node's own thread."""
    keeper: DepositKeeper | None = field(init=False)
    _under_way: Counter[Session] = field(default_factory=Counter)
    _limiter: trio.CapacityLimiter = field(default_factory=lambda: trio.CapacityLimiter(1))

    def __post_init__(self) -> None:
        validator = self.engine.validator
        self.keeper = None
        if validator is not None:
            random = self.environment.transport.random_bytes
            self.keeper = DepositKeeper(validator, self.files.load(), random)

    def holder_of(self, table: DepositTable) -> OneTimeHolder | None:
        """Return the object that releases this node's shares for a table of deposit keys.

        Return None if this node has no key in the table.
        """
        return None if self.keeper is None else self.keeper.holder(table)

    async def run(self) -> None:
        """Announce deposit keys and acknowledge deposits as blocks arrive, until cancelled.

        Raises StoreError, which stops the node.
        """
        if self.keeper is None:
            return
        while True:
            state = self.engine.executor.state
            if self.engine.is_at_tip and self._acts_for_validator(state):
                now_ms = self.environment.now().monotonic_ms
                for effect in self.keeper.step(state, now_ms):
                    await self._perform(effect)
            with trio.move_on_after(STEP_MS / 1000):
                await self.news()

    def _acts_for_validator(self, state: StateView) -> bool:
        """Return whether the chain accepts this node as acting for its validator.

        After a change of consensus key, that is only so once the new key is in the validator set.
        """
        return validator_set.validator_of(AccountKey(self.engine.me), state) == self.engine.validator

    async def _perform(self, effect: DepositEffect) -> None:
        match effect:
            case WriteDepositKey():
                await self.environment.disk(partial(self.files.write, effect.number, effect.secret))
                log.info("deposit_key_kept", number=effect.number)
            case Send():
                self.post(DutiesDue(effect.operations))
            case LogKeeperEvent():
                log.info(effect.name, **effect.values)
            case _:
                assert_never(effect)

    async def deposit(self, session: Session, question: api.Deposit) -> api.DepositReply:
        """Check the deposited shares, acknowledge the valid ones, and report the others. Raises Rejected."""
        state = self.engine.executor.state
        batch_id = question.openings[0].batch_id
        with trio.move_on_after(ACCESS_WAIT_S):
            while batches.batch_of(batch_id, state := self.engine.executor.state) is None:
                await self.next_block()
        work = deposit_check.to_check(state, self.engine.chain, session.account, question.openings)
        if isinstance(work, Code):
            raise Rejected(
                work, f"the deposit of {len(question.openings)} records of batch {batch_id.hex()} was refused"
            )
        holder = self.holder_of(work.table)
        # The chain accepts no acknowledgement for a deposit key that was announced under a former consensus key.
        if self.keeper is None or holder is None or self.engine.validator not in work.table.holders:
            raise Rejected(Code.E_NO_SHARE, f"this node has no key in deposit table {work.table.number}")
        with room(self._under_way, session, len(work.shown)):
            good = await self._checked(work, holder)
        if not self.keeper.has_room(batch_id):
            raise Rejected(
                Code.E_BUSY, f"{limits.DEPOSITS_OWED_MAX} batches are waiting to be acknowledged; try again later"
            )
        self.keeper.found_good(batch_id, work.table.number, good)
        bad = sorted({one.label.index for one in work.shown}.difference(good))
        validator = work.table.holders[holder.index - 1]
        return api.DepositReply(question.id, validator, work.table.number, tuple(bad))

    async def _checked(self, work: VerifiedDeposit, holder: ShareHolder) -> tuple[int, ...]:
        def check() -> tuple[float, tuple[int, ...]]:
            began_s = time.thread_time()
            good = deposit_check.valid_share_indices(work, holder)
            return time.thread_time() - began_s, good

        if self.threads == 0:
            await trio.lowlevel.checkpoint()
            spent_s, good = check()
        else:
            spent_s, good = await trio.to_thread.run_sync(check, limiter=self._limiter)
        self.metrics.node_cpu_seconds["release"].inc(spent_s)
        return good
