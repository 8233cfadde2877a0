"""Perform the effects of the threshold key's keeper (health/threshold_key/key_keeper.py), which makes the decisions.

One task steps the keeper as blocks arrive and on a timer. Each secret is durable before any later effect. The keeper's
operations are submitted through the engine, which manages the node's nonces. A node that is not a validator has no
keeper.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import assert_never

import structlog
import trio

from p2pledger.chain.epoch_config import EpochConfig
from p2pledger.engine.engine import Engine
from p2pledger.engine.events import DutiesDue, EngineEvent
from p2pledger.health.access.contracts import access_of
from p2pledger.health.key_release.policy import ReleaseEntry
from p2pledger.health.threshold.long_term import LongTermHolder
from p2pledger.health.threshold_key import contracts as threshold_key_contracts
from p2pledger.health.threshold_key.contracts import ActiveKey
from p2pledger.health.threshold_key.key_keeper import (
    STEP_MS,
    CeremonyRequest,
    DeleteSecret,
    DropCeremonyRequest,
    KeeperEffect,
    KeeperInput,
    KeyKeeper,
    LogKeeperEvent,
    ReportsKnown,
    Send,
    WriteSecret,
)
from p2pledger.node.environment import NodeEnvironment
from p2pledger.node.monitoring.metrics import Metrics
from p2pledger.node.storage.release_entries import ReleaseLog
from p2pledger.node.storage.share_files import ShareFiles
from p2pledger.primitives.ids import NodeId

EXPIRING_RULES_FIRST = 3
"""The first protocol version in which accesses expire."""
EXPIRY_CHECK_MS = 60_000
"""The block time between two searches for unreported releases whose access has expired."""

log = structlog.get_logger()


@dataclass
class ThresholdKeyTask:
    """The task that takes part in distributed key generation and reports this node's share releases."""

    engine: Engine
    files: ShareFiles
    releases: ReleaseLog
    environment: NodeEnvironment
    metrics: Metrics
    post: Callable[[EngineEvent], None]
    """Queues an event for the engine."""
    news: Callable[[], Awaitable[None]]
    begins: bool
    peers: Callable[[EpochConfig], frozenset[NodeId]]
    """Returns the validators' nodes to which this node wants a direct link."""
    keeper: KeyKeeper | None = field(init=False)
    _wishes: set[CeremonyRequest] = field(default_factory=set)
    _expiry_check_ms: int = 0

    def __post_init__(self) -> None:
        engine = self.engine
        validator = engine.validator
        self.keeper = None
        if validator is not None:
            self._wishes = self.files.wishes()
            self.keeper = KeyKeeper(
                engine.chain,
                validator,
                self.files.load(),
                self.releases.unreported(),
                self._wishes,
                self.environment.transport.random_bytes,
                begins=self.begins,
                node=engine.me,
            )

    def holder_of(self, active: ActiveKey) -> LongTermHolder | None:
        """Return this node's share of an active threshold key, or None if it has no share."""
        return None if self.keeper is None else self.keeper.holder(active)

    async def write_down(self, entries: Sequence[ReleaseEntry]) -> None:
        """Record key releases durably in this node's release log, and queue them to be reported on the chain.

        Raises Rejected(E_DUP) if their access has the id of an expired one for which this node released shares.
        """
        totals: dict[bytes, int] = {}
        accesses = {entry.access.access_id for entry in entries if entry.label.purpose == "record"}
        heights = {access_id: height for access_id in accesses if (height := self._height_of(access_id))}

        def write() -> None:
            totals.update(self.releases.add(entries, heights))

        await self.environment.disk(write)
        if self.keeper is not None:
            self.keeper.entered(totals)

    def _height_of(self, access_id: bytes) -> int | None:
        """Return the height of an access, 0 if it was decided before ids could be reused, or None if there is none."""
        engine = self.engine
        access = access_of(access_id, engine.executor.state)
        if access is None:
            return None
        rules = engine.charters.at(access.height).rules if access.height > engine.executor.genesis else 0
        return access.height if rules >= EXPIRING_RULES_FIRST else 0

    async def _abandon_expired(self, keeper: KeyKeeper) -> None:
        """Give up the reports for accesses that have left the state, as they do if this node is down for a week."""
        last = self.engine.executor.last
        if last.version < EXPIRING_RULES_FIRST or last.time_ms < self._expiry_check_ms:
            return
        self._expiry_check_ms = last.time_ms + EXPIRY_CHECK_MS
        for access_id, records in self.releases.unreported().items():
            height = self.releases.height_of(access_id)
            if height is not None and height <= last.height and self._height_of(access_id) != height:
                log.warning("release_report_expired", records=records)
                keeper.abandon(access_id)
                await self.environment.disk(partial(self.releases.reported, {access_id: records}))

    async def run(self) -> None:
        """Take part in key generation and report key releases until cancelled. Raises StoreError, which
        stops the node.
        """
        if self.keeper is None:
            return
        while True:
            for wish in self.files.wishes() - self._wishes:
                self._wishes.add(wish)
                self.keeper.wished(wish)
            await self._abandon_expired(self.keeper)
            for effect in self.keeper.step(self._sight()):
                await self._perform(effect)
            self._update_gauges(self.keeper)
            with trio.move_on_after(STEP_MS / 1000):
                await self.news()

    def _sight(self) -> KeeperInput:
        engine, now = self.engine, self.environment.now()
        block_ms = engine.executor.last.time_ms
        return KeeperInput(
            engine.executor.state,
            block_ms,
            max(block_ms, now.wall_ms - engine.replica.parameters.drift_ms),
            now.monotonic_ms,
            engine.is_at_tip,
            self.peers(engine.replica.charter) <= engine.router.links,
        )

    async def _perform(self, effect: KeeperEffect) -> None:
        match effect:
            case WriteSecret():
                await self.environment.disk(partial(self.files.write, effect.name, effect.secret))
                log.info("secret_kept", what=str(effect.name))
            case DeleteSecret():
                await self.environment.disk(partial(self.files.erase, effect.name))
                log.info("secret_erased", what=str(effect.name))
            case Send():
                self.post(DutiesDue(effect.operations))
            case ReportsKnown():
                await self.environment.disk(partial(self.releases.reported, effect.counts))
            case DropCeremonyRequest():
                self._wishes.discard(effect.wish)
                await self.environment.disk(partial(self.files.drop, effect.wish))
            case LogKeeperEvent():
                log.info(effect.name, **effect.values)
            case _:
                assert_never(effect)

    def _update_gauges(self, keeper: KeyKeeper) -> None:
        """Bring the gauges up to date."""
        state, metrics = self.engine.executor.state, self.metrics
        active = threshold_key_contracts.newest_key(state)
        ceremony = threshold_key_contracts.running(state, self.engine.executor.last.time_ms)
        metrics.sharing_phase.set(0 if ceremony is None else int(ceremony.phase))
        metrics.sharing_key_epoch.set(0 if active is None else active.key.key_epoch)
        metrics.sharing_share_epoch.set(0 if active is None else active.key.share_epoch)
        metrics.sharing_holds_share.set(0 if active is None or keeper.holder(active) is None else 1)
        metrics.release_unreported.set(keeper.unreported)
