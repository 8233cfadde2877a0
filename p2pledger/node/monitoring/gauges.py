"""Collect what the ops port serves: current values for the metrics, and the checks behind /readyz."""

import math
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from prometheus_client import Counter

from p2pledger import __version__
from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.engine.diagnosis import Check, failed
from p2pledger.engine.engine import Engine
from p2pledger.home.home import Home
from p2pledger.moved import names_of
from p2pledger.network.clients import ClientServer
from p2pledger.network.peers import PeerLinks
from p2pledger.node.home.disk_space import free_bytes, used_bytes
from p2pledger.node.monitoring.health_check import HealthMonitor
from p2pledger.node.monitoring.line_copies import line_status
from p2pledger.node.monitoring.metrics import Metrics
from p2pledger.node.monitoring.peer_reports import PeerReports
from p2pledger.node.verifier import Verifier
from p2pledger.service.ops_server import HealthFacts

ERASURES_EVERY = 60
"""Open erasure requests are counted only once in this many metric updates, because their deadlines are weeks away and
counting uses the node's thread.
"""


@dataclass
class MetricsCollector:
    """The collector that reads metric values from the node's components, on the node's own thread.

    The components do not know about the collector.
    """

    home: Home
    engine: Engine
    links: PeerLinks
    clients: ClientServer
    verifier: Verifier
    watch: HealthMonitor
    metrics: Metrics
    driver_cpu_s: Mapping[str, float]
    """The driver's CPU time by phase."""
    read_application: Callable[[], None] | None = None
    """Updates the application's own gauges."""
    reports: PeerReports | None = None
    _counted: dict[Counter, float] = field(default_factory=dict)

    _readings_taken: int = 0

    def __post_init__(self) -> None:
        self.metrics.node_info.labels(__version__, str(PROTOCOL_VERSION), self.engine.chain.hex()).set(1)

    def take(self) -> HealthFacts:
        """Update all metrics, and return the current health facts for the ops port."""
        self.watch.look()
        self._read_watch()
        self._read_engine()
        self._read_network()
        self._read_stores()
        self._read_lines()
        self._read_work()
        if self.read_application is not None and self._readings_taken % ERASURES_EVERY == 0:
            self.read_application()
        self._readings_taken += 1
        engine, troubles = self.engine, self.watch.troubles
        return HealthFacts(
            {str(check): check not in failed(troubles) for check in Check},
            {"version": __version__, "chain": engine.chain.hex(), "node": engine.me.hex()},
            [f"{trouble.reason}. To do: {trouble.remedy}" for trouble in troubles],
        )

    def _read_watch(self) -> None:
        metrics, condition = self.metrics, self.watch.condition
        metrics.node_ready.set(1 if self.watch.is_ready else 0)
        for kind, gauge in metrics.node_troubles.items():
            gauge.set(sum(trouble.kind == kind for trouble in self.watch.troubles))
        metrics.consensus_missing_validators.set(sum(not one.is_linked for one in condition.seen))
        metrics.consensus_nonvoting_validators.set(sum(not one.votes for one in condition.seen))
        metrics.consensus_stalled_seconds.set(condition.still_ms / 1000)
        metrics.consensus_time_ahead_seconds.set(condition.ahead_ms / 1000)
        metrics.clock_offset_seconds.set(-condition.common_ms / 1000)

    def _read_engine(self) -> None:
        engine, metrics = self.engine, self.metrics
        replica = engine.replica
        validators = engine.replica.validators
        metrics.consensus_epoch.set(replica.epoch)
        metrics.consensus_view.set(replica.view)
        metrics.consensus_height.set(replica.committed)
        metrics.consensus_validators.set(validators.n)
        metrics.consensus_is_primary.set(1 if replica.is_primary else 0)
        metrics.consensus_block_time_seconds.set(engine.executor.last.time_ms / 1000)
        metrics.execution_height.set(engine.executor.executed)
        metrics.execution_unflushed_transactions.set(engine.executor.unflushed)
        metrics.mempool_transactions.set(len(engine.admission.mempool))
        metrics.mempool_bytes.set(engine.admission.mempool.bytes_waiting)
        metrics.mempool_batches.set(len(engine.pool))

    def _read_network(self) -> None:
        metrics, links, clients = self.metrics, self.links.counters, self.clients.counters
        metrics.p2p_links.set(len(self.engine.router.links))
        metrics.p2p_observers.set(len(self.engine.router.served))
        metrics.client_connections.set(len(self.clients.sessions))
        self._count(metrics.p2p_received_bytes, links.bytes_in)
        self._count(metrics.p2p_sent_bytes, links.bytes_out)
        self._count(metrics.p2p_dropped, links.out_queue_full)
        self._count(metrics.p2p_handshakes_refused, links.refused)
        self._count(metrics.client_requests, clients.requests)
        self._count(metrics.client_malformed, clients.malformed)
        self._count(metrics.client_refused, clients.refused)
        self._count(metrics.client_throttled, clients.throttled)
        self._count(metrics.verify_bad_signatures, self.verifier.bad)

    def _read_lines(self) -> None:
        self.metrics.lines_missing.set(self.engine.lines.count.missing)
        self.metrics.lines_lost.set(self.engine.lines.count.lost)
        if self.reports is not None:
            status = line_status(self.reports)
            copies = sum(bool(one.holds_all) for one in status.validators)
            self.metrics.lines_complete_copies.set(copies if status.own in status.validators else math.nan)

    def _read_work(self) -> None:
        metrics = self.metrics
        for kind, counter in metrics.verify_signatures.items():
            self._count(counter, self.verifier.checked[kind])  # type: ignore[index]  # the same kinds
        self._count(metrics.node_engine_thread_cpu_seconds, time.thread_time())
        for kind, spent_s in self.verifier.cpu_s.items():
            self._count(metrics.node_cpu_seconds[f"verify_{kind}"], spent_s)
        for phase, spent_s in self.driver_cpu_s.items():
            self._count(metrics.node_cpu_seconds[phase], spent_s)

    def _read_stores(self) -> None:
        self.metrics.store_free_bytes.set(free_bytes(self.home.data))
        self.metrics.store_used_bytes.set(used_bytes(self.home))

    def _count(self, counter: Counter, total: float) -> None:
        """Advance a Prometheus counter to a running total that is kept elsewhere."""
        counter.inc(total - self._counted.get(counter, 0))
        self._counted[counter] = total


__getattr__ = names_of(__name__)
