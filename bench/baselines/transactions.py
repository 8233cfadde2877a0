"""Sign the transactions that other systems receive: those that p2pledger would, but for a throwaway genesis."""

import time
from collections import defaultdict, deque
from collections.abc import Container
from functools import cached_property
from pathlib import Path

from bench.history import History
from bench.population import PlannedTransaction, Population, WorkloadPopulation, application_setting, population_of
from bench.scenario import Point, Stage
from p2pledger.demo.cluster import Cluster
from p2pledger.primitives.codec import encode

FOUNDERS = 4


class SignedTransactions:
    """The transactions of one stage. Signing takes about as long as a load, so several systems can share them."""

    def __init__(self, stage: Stage, seed: int, folder: Path) -> None:
        self.seed = seed
        self._stage = stage
        self._folder = folder
        self._signed: defaultdict[tuple[int, int], list[PlannedTransaction]] = defaultdict(list)

    def first(self, point: Point, count: int, sent: Container[bytes]) -> list[PlannedTransaction]:
        """Return the first `count` transactions of a point's size that are not among those already `sent`."""
        stage, signed = self._stage, self._signed[point.operations, point.payload_bytes]
        unsent = [one for one in signed if one.data not in sent][:count]
        lacking = count - len(unsent)
        self._population.stock(stage.workload, lacking, stage.zipf)
        fresh = list(self._population.plan(stage.workload, lacking, stage.zipf, point.operations, point.payload_bytes))
        signed += fresh
        return unsent + fresh

    def write_state(self, path: Path) -> None:
        """Register the people on the throwaway chain, and write its state to a file. Call this before `first`."""
        assert not self._signed, "the registrations need the senders' first nonces"
        with History(list(self._cluster.homes.values())) as history:
            deque(history.extend(one.data for one in self._population.registrations()), 0)
            path.write_bytes(encode(list(history.executor.state.scan(b""))))

    @cached_property
    def _cluster(self) -> Cluster:
        return Cluster.create(self._folder / "payloads", FOUNDERS, application=application_setting(self._stage))

    @cached_property
    def _population(self) -> Population | WorkloadPopulation:
        wallets = [self._cluster.wallet(name) for name in self._cluster.names]
        return population_of(self._stage, self._cluster.founding, wallets, self.seed, time.time_ns() // 1_000_000)
