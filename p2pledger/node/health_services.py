"""The parts of a node that exist only for the health application: key shares, deposits and queries about patients.

A node that runs another application never imports this module.
"""

from collections.abc import Callable

import trio

from p2pledger.chain.epoch_config import EpochConfig
from p2pledger.engine.engine import Engine
from p2pledger.health.key_release.share_census import SECRETS_MAX, Holdings
from p2pledger.health.records import erasure
from p2pledger.health.wire.api import NODE
from p2pledger.home.home import Home
from p2pledger.node.change_marker import ChangeMarker
from p2pledger.node.client_port.ledger_server import LedgerServer
from p2pledger.node.client_port.receipts import Receipts
from p2pledger.node.client_port.server import Server
from p2pledger.node.driver import Driver
from p2pledger.node.home.stores import Stores
from p2pledger.node.keys.deposits import DepositHandler
from p2pledger.node.keys.share_release import ShareReleaseHandler
from p2pledger.node.keys.share_survey import ShareSurvey
from p2pledger.node.keys.threshold_key import ThresholdKeyTask
from p2pledger.node.monitoring.metrics import Metrics
from p2pledger.node.monitoring.peer_reports import PeerReports
from p2pledger.node.peer_directory import validator_peers
from p2pledger.primitives.ids import NodeId
from p2pledger.state.view import StateView

ERASURES_MAX = 1_000
"""The maximum number of erasure requests that are counted for the metrics, earliest deadline first."""


class HealthServices:
    """The health application's tasks and request handlers in one node."""

    dialect = NODE

    def __init__(
        self,
        home: Callable[[], Home],
        stores: Stores,
        engine: Engine,
        driver: Driver,
        receipts: Receipts,
        reports: PeerReports,
        metrics: Metrics,
    ) -> None:
        """Connect the components. `home` returns the node's home with its current settings."""
        assert stores.keys is not None, "the key stores are opened for every chain of the health application"
        self._home, self._engine, self._metrics = home, engine, metrics
        self._peers: tuple[Home, EpochConfig, frozenset[NodeId]] | None = None
        environment = driver.environment
        self.sharing = ThresholdKeyTask(
            engine,
            stores.keys.shares,
            stores.keys.releases,
            environment,
            metrics,
            post=driver.post,
            news=receipts.news,
            begins=home().config.release.begin == "auto",
            peers=self._validator_peers,
        )
        self.depositing = DepositHandler(
            engine,
            stores.keys.deposits,
            environment,
            metrics,
            post=driver.post,
            next_block=receipts.next_block,
            news=receipts.news,
            threads=driver.verify_threads,
        )
        self.survey = ShareSurvey(engine, reports, self._holdings)
        self.releasing = ShareReleaseHandler(
            engine,
            holder_of=self.sharing.holder_of,
            one_time_holder_of=self.depositing.holder_of,
            write_down=self.sharing.write_down,
            next_block=receipts.next_block,
            now=environment.now,
            random=environment.transport.random_bytes,
            metrics=metrics,
            started_at=stores.ledger.tip(),
            threads=driver.verify_threads,
            count_shares=self.survey.count,
        )

    def _holdings(self) -> Holdings:
        shares, deposits = self.sharing.keeper, self.depositing.keeper
        sharings = sorted(name.sharing for name in (shares.names if shares else ()) if name.kind == "share")
        return Holdings(tuple(sharings[-SECRETS_MAX:]), deposits.public_keys[-SECRETS_MAX:] if deposits else ())

    def _validator_peers(self, charter: EpochConfig) -> frozenset[NodeId]:
        """Cache the peers, which are needed after every block but change only with the settings or the epoch."""
        home = self._home()
        if self._peers is None or self._peers[0] is not home or self._peers[1] is not charter:
            self._peers = home, charter, validator_peers(home, charter)
        return self._peers[2]

    def extend(self, server: LedgerServer) -> Server:
        """Return a server that answers the health application's requests as well as the ledger's."""
        parts = (server.engine, server.ledger, server.receipts, server.intake, server.reports)
        extended = Server(*parts, self.releasing, self.depositing, reload=server.reload, compact=server.compact)
        self._rows = extended.rows
        return extended

    async def mark_changes(self) -> None:
        """Keep the home's change mark, unless another copy of this node may execute blocks that this one never sees."""
        home = self._home()
        if not home.config.signer.at and home.spared is None:
            await ChangeMarker(home.layout, home.card.organisation, self._rows).run()

    def start(self, nursery: trio.Nursery) -> None:
        """Start the tasks that keep a validator's key shares."""
        nursery.start_soon(self.sharing.run)
        nursery.start_soon(self.depositing.run)

    def read_metrics(self) -> None:
        """Update the health application's gauges."""
        executor = self._engine.executor
        read_erasures(self._metrics, self._home().card.organisation, executor.last.time_ms, executor.state)


def read_erasures(metrics: Metrics, organisation: bytes, time_ms: int, state: StateView) -> None:
    """Update the gauges for erasure requests that are unfinished, overdue or uncertified."""
    owed = erasure.owed(organisation, time_ms, state, ERASURES_MAX)
    metrics.erasure_unfinished.set(owed.unfinished)
    metrics.erasure_overdue.set(owed.overdue)
    metrics.erasure_uncertified.set(owed.uncertified)
