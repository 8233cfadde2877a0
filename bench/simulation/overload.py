"""Measure in virtual time how long emergency requests wait under overload: `python -m bench.simulation.overload`.

Four real engines each have a core on which a transaction takes 750 µs, while clients keep 8,000 in flight.
"""

import argparse
import gc
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from statistics import median

from bench.load_plan import Row
from bench.population import PlannedTransaction, Population
from bench.progress import ProgressDisplay
from bench.scenario import Stage
from bench.simulation.clients import VirtualLoad
from bench.simulation.costs import CostModel
from bench.simulation.runner import SimulatedStage

COSTS = CostModel(transaction_us={}, byte_us=None, vote_us=300, commit_us=500, sync_ms=1, verify_share=0.15)
RAMP_STEPS, STEP_MS = 40, 50
WAIT_MS_MAX = 120_000
EMERGENCIES, EMERGENCY_EVERY_MS = 40, 151


@dataclass(frozen=True, slots=True)
class Overload:
    """How much work the clients offer, and how slow the validators are."""

    in_flight: int = 8_000
    transaction_ms: float = 0.75
    parameters: Mapping[str, int] = field(default_factory=dict)


class OverloadedChain:
    """Four virtual validators whose clients send more records than they can commit."""

    def __init__(self, overload: Overload, seed: int) -> None:
        stage = Stage(name="overload", points=(), patients=32, parameters={**overload.parameters})
        self.stage = SimulatedStage(stage, 4, COSTS, seed, ProgressDisplay())
        self.stage.run([])
        assert isinstance(self.stage.population, Population)
        self.people, self.cluster = self.stage.population, self.stage.cluster
        self.stage.commit_all(self.people.emergency_credentials())
        gc.unfreeze()
        self._in_flight = overload.in_flight
        self.cluster.transaction_ms, self.cluster.refuses_when_busy = overload.transaction_ms, True
        self.load = VirtualLoad(self.cluster, self.people.plan("minimal", 10**7, 0.0))

    def fill(self) -> None:
        """Raise the load within two seconds, and let the backlog build up for two more."""
        for _ in range(RAMP_STEPS):
            self.load.keep_in_flight(self._in_flight // RAMP_STEPS, float("inf"))
            self.run(STEP_MS)
        self.run(RAMP_STEPS * STEP_MS)

    def run(self, duration_ms: float) -> None:
        """Let virtual time pass."""
        self.cluster.run_until(self.cluster.now_ms + duration_ms)

    def finish(self, awaited: Iterable[PlannedTransaction]) -> dict[PlannedTransaction, Row]:
        """Keep the load up until these transactions have their outcomes, and return the timings of all."""
        end_ms = self.cluster.now_ms + WAIT_MS_MAX
        for planned in awaited:
            while not self.load.is_finished(planned) and self.cluster.now_ms < end_ms:
                self.run(STEP_MS)
        return dict(zip(*self.load.close(), strict=True))

    @property
    def view_changes(self) -> int:
        """The most views that any validator has left."""
        return max(node.engine.view_changes for node in self.cluster.nodes if node.engine is not None)


def measure(overload: Overload, seed: int) -> str:
    """Send emergency requests to an overloaded chain, and describe how they fared."""
    chain = OverloadedChain(overload, seed)
    chain.fill()
    began_s, people, sent = chain.load.now_s, chain.people, []
    for _ in range(EMERGENCIES):
        sent.append(people.emergency(people.rng.choice(people.patients)))
        chain.load.send_now(sent[-1])
        chain.run(EMERGENCY_EVERY_MS)
    rows = chain.finish(sent)
    waits = [rows[one].done_s - rows[one].due_s if rows[one].is_done else float("inf") for one in sent]
    done = sorted(row.done_s for row in rows.values() if row.is_done and row.done_s > began_s)
    return (
        f"seed {seed}: median wait {median(waits):.2f} s, longest {max(waits):.2f} s; "
        f"{sum(rows[one].retries > 0 for one in sent)} of {len(sent)} got E_BUSY; "
        f"{len(done) / (chain.load.now_s - began_s):,.0f} tx/s; {chain.view_changes} view changes"
    )


def main() -> None:
    """Print one line for each seed."""
    usual = Overload()
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, default=5)
    parser.add_argument("--in-flight", type=int, default=usual.in_flight)
    parser.add_argument("--transaction-ms", type=float, default=usual.transaction_ms)
    given = parser.parse_args()
    for seed in range(1, given.seeds + 1):
        print(measure(Overload(given.in_flight, given.transaction_ms), seed), flush=True)


if __name__ == "__main__":
    main()
