"""Run the stages of a scenario on virtual clusters, and save the results in the format of a measured run."""

import gc
import random
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain, groupby, islice
from pathlib import Path
from statistics import fmean
from typing import Any

from bench.faults import ENDINGS, fault_targets, fault_text
from bench.load_plan import NEVER
from bench.population import PlannedTransaction, population_of, rulebook_of
from bench.progress import ProgressDisplay
from bench.run import SCENARIO, Results, begin_record, write_json
from bench.scenario import Fault, Point, Scenario, Stage, offered_rate
from bench.simulation.clients import VirtualLoad
from bench.simulation.cluster import VirtualCluster, VirtualNode
from bench.simulation.costs import COSTS, CostModel, kind_of
from bench.stats import arrivals
from bench.summary import FaultNote, PointResult, ValidatorFigures, Window, client_figures, setup_fields
from bench.validators import parameters_of
from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.node.genesis.ceremony import parse_parameters
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import InvalidInput, Unavailable
from p2pledger.sim.consortium import WALL_START_MS, found
from p2pledger.sim.wan import Wan

STEP_MS = 50
SETTLE_S_MAX = 120.0
"""The virtual time in which the validators must commit the registrations, or agree on a height after a load."""
CLOSED_LOOP_TRANSACTIONS_MAX = 10_000_000


def simulate_scenario(scenario: Scenario, costs: CostModel, out: Path, show: ProgressDisplay) -> Results:
    """Simulate a scenario and write its results into `out`. Raise InvalidInput if `costs` does not cover it."""
    if not scenario.stages:
        raise InvalidInput(f"scenario {scenario.name} has no stages, and baselines cannot be simulated")
    for stage in scenario.stages:
        for point in stage.points:
            costs.check(stage, point)
    record = begin_record(scenario, out, ["simulate", f"DIR/{SCENARIO}", "--calibration", "DIR"])
    write_json(out / COSTS, costs)
    record.missing += _not_simulated(scenario)
    for turn in range(scenario.rounds):
        for stage, n in [(one, n) for one in scenario.stages for n in one.n]:
            show.step(f"{stage.name}: simulating {n} validators, round {turn} ({turn + 1} of {scenario.rounds})")
            with record.collecting(turn) as points:
                try:
                    SimulatedStage(record.with_rates(stage, n, turn), n, costs, record.seed_of(turn), show).run(points)
                except (InvalidInput, Unavailable) as error:
                    record.failed.append(f"stage {stage.name} n={n}: {error}")
                    show.step(f"  failed: {error}")
            gc.unfreeze()
    return record.save(is_finished=True)


def _not_simulated(scenario: Scenario) -> Iterator[str]:
    """Name the parts of a scenario that only a real run can follow."""
    yield from (f"baseline {name} cannot be simulated" for name in scenario.other_systems)
    for stage in scenario.stages:
        keys = [key for key in ("prefill", "settings", "validator_cores") if getattr(stage, key)]
        keys += [key for key in ("proofs", "catch_up") if any(getattr(point, key) for point in stage.points)]
        if keys:
            yield f"stage {stage.name}: the simulation ignores {', '.join(keys)}"


@dataclass(frozen=True, slots=True)
class _Founder:
    """What a population needs of a founding member's wallet."""

    organisation: bytes
    account: SigningKey


class SimulatedStage:
    """One run of a stage with n virtual validators."""

    def __init__(self, stage: Stage, n: int, costs: CostModel, seed: int, show: ProgressDisplay) -> None:
        parameters = parse_parameters({key: str(value) for key, value in parameters_of(stage).items()})
        consortium = found(n, parameters, rules=PROTOCOL_VERSION)
        cards = consortium.founding.genesis.cards
        founders: Any = [_Founder(card.organisation, key) for card, key in zip(cards, consortium.accounts, strict=True)]
        self._stage, self._n, self._seed, self._show = stage, n, seed, show
        self.population = population_of(stage, consortium.founding, founders, seed, WALL_START_MS)
        self.cluster = VirtualCluster(consortium, rulebook_of(stage), stage.wan or Wan(), costs, seed)
        self._throughputs: dict[str, float] = {}
        self._executed = 0
        self._disturbed: set[int] = set()

    def run(self, keep: list[PointResult]) -> None:
        """Run the stage, and append each point's result to `keep`. Raise Unavailable if the chain stalls."""
        for kind, together in groupby(self.population.registrations(), lambda one: one.kind):
            # Each new organisation is admitted by the earlier ones.
            for planned in ([one] for one in together) if kind == "organisation" else [together]:
                self.commit_all(planned)
        for number, point in enumerate(self._stage.points):
            result = self._point(number, point)
            keep.append(result)
            self._throughputs[point.name] = result.throughput
            self._show.step(f"  {result.name}: {result.throughput:,.0f} tx/s, {result.succ} done, {result.fail} failed")

    def commit_all(self, planned: Iterable[PlannedTransaction]) -> None:
        """Commit transactions on all validators, without measuring. Raise Unavailable unless all succeed."""
        waiting = list(planned)
        load = VirtualLoad(self.cluster, iter(waiting))
        load.keep_in_flight(len(waiting), 0.0)
        self._run_while(lambda: bool(load.unfinished), SETTLE_S_MAX)
        failed = sum(not row.is_done for row in load.close()[1])
        if failed:
            raise Unavailable(f"{failed} of the {len(waiting)} transactions that prepare the load did not succeed")
        self._executed += len(waiting)
        self._settle()

    def _run_while(self, is_busy: Callable[[], bool], seconds_max: float) -> None:
        cluster = self.cluster
        end_ms = cluster.now_ms + 1000 * seconds_max
        while cluster.now_ms < end_ms and is_busy():
            cluster.run_until(min(end_ms, cluster.now_ms + STEP_MS))
            gc.freeze()  # The validators keep almost all that they allocate, and collecting would rescan it forever.

    def _settle(self) -> None:
        """Run until every validator has executed every transaction that is under way."""
        nodes = self.cluster.nodes
        self._run_while(lambda: any(node.has_pending_transactions for node in nodes), SETTLE_S_MAX)
        height = max(node.height for node in nodes)
        self._run_while(lambda: any(node.height < height for node in nodes), SETTLE_S_MAX)

    def _point(self, number: int, point: Point) -> PointResult:
        stage, cluster = self._stage, self.cluster
        workload, window = point.workload or stage.workload, Window(point.warm_up_s, point.warm_up_s + point.duration_s)
        rate, chance = offered_rate(stage, point, self._throughputs), random.Random(self._seed * 1_000 + number)
        dues = None if rate is None else arrivals(rate, window.end_s, point.arrivals, chance)
        stock = int(point.pool_tps * window.end_s) if dues is None else len(dues)
        self.commit_all(self.population.stock(workload, stock, stage.zipf))
        count = CLOSED_LOOP_TRANSACTIONS_MAX if dues is None else len(dues)
        plan = self.population.plan(workload, count, stage.zipf, point.operations, point.payload_bytes)
        sample = list(islice(plan, 20))
        kind = kind_of(point.workload or stage.workload_name, point.operations)
        cluster.transaction_ms = cluster.costs.transaction_ms(kind, fmean([len(one.data) for one in sample] or [0]))
        executed_before = self._executed
        load = VirtualLoad(cluster, chain(sample, plan))
        if dues is None:
            load.keep_in_flight(point.in_flight, window.end_s)
        else:
            load.send_when_due(dues)
        notes = self._run_load(point, load, window)
        planned, rows = load.close()
        validators = [_figures(node) for node in cluster.nodes]
        self._executed += sum(row.is_done for row in rows)
        self._repair()
        unsent = [planned[row.number] for row in rows if row.sent_s == NEVER]
        self.population.release_nonces([*unsent, *sample[len(planned) :]])
        return PointResult(
            **setup_fields(stage, self._n, point, planned) | {"settings": {}},  # type: ignore[arg-type]
            **client_figures(rows, window, dues is not None, dict(enumerate(one.operations for one in planned))),  # type: ignore[arg-type]
            wanted_rate=rate,
            faults=notes,
            validators=validators,
            floor_before=None,
            floor_after=None,
            client_cpu_cores=0.0,
            client_lateness_p99_s=0.0,
            ran_dry=False,
            relay_cpu_s=0.0,
            executed_before=executed_before,
            is_simulated=True,
        )

    def _run_load(self, point: Point, load: VirtualLoad, window: Window) -> list[FaultNote]:
        """Run a load with its faults until its last reply, and return when the faults happened."""
        cluster, notes = self.cluster, list[FaultNote]()
        for node in cluster.nodes:
            node.reset_counters()
        with self._show.bar(f"{point.name}: {point.loop} loop, {window.end_s:g} virtual s", window.end_s) as progress:

            def run_to(end_s: float) -> None:
                while (left_s := end_s - load.now_s) > 1e-6:
                    self._run_while(lambda: True, min(left_s, STEP_MS / 1000))
                    progress(load.now_s)

            for fault in sorted((one for one in point.faults if one.at_s < point.duration_s), key=lambda one: one.at_s):
                run_to(window.start_s + fault.at_s)
                notes.append(FaultNote(fault.at_s, fault_text(fault, self._inject(fault))))
            run_to(window.end_s)
        self._run_while(lambda: bool(load.unfinished), point.drain_s)
        return notes

    def _inject(self, fault: Fault) -> Sequence[int]:
        cluster = self.cluster
        replicas = [node.engine.replica for node in cluster.nodes if node.engine is not None]
        newest = max(replicas, key=lambda replica: replica.view, default=None)
        primary = next((node.index for node in cluster.nodes if newest and node.validator == newest.primary), 0)
        targets = fault_targets(fault, self._n, primary, self._disturbed)
        for node in (cluster.nodes[index] for index in targets):
            match fault.do:
                case "crash":
                    node.crash()
                case "restart" if node.engine is None:
                    node.start()
                case "pause":
                    node.is_paused = True
                case "slow":
                    node.slowdown = 2.0
                case "resume":
                    node.resume()
                case "cut":
                    cluster.cut.add(node.index)
                case _:
                    pass
        if fault.do == "heal":
            cluster.cut.clear()
        cluster.update_links()
        self._disturbed = self._disturbed - set(targets) if fault.do in ENDINGS else self._disturbed | set(targets)
        return targets

    def _repair(self) -> None:
        """End all faults, and let the validators catch up for the next point."""
        for action in ("resume", "restart", "heal"):
            self._disturbed = set(range(self._n))
            self._inject(Fault(0, action))
        self.cluster.transaction_ms = 0.0
        self._settle()


def _figures(node: VirtualNode) -> ValidatorFigures | None:
    if not node.executed:
        return None
    return ValidatorFigures(
        executed=node.executed,
        cpu_us_per_tx=1000 * node.cpu_ms / node.executed,
        phases_us_per_tx={},
        checks_per_signature=1.0,
        verify_share=0.0,
        cpu_cores=None,
        rss_max_bytes=0,
        own_bytes=None,
        sent_bytes_per_tx=node.sent_bytes / node.executed,
        written_bytes_per_tx=None,
        votes_per_tx=node.votes / node.executed,
        commits_per_tx=node.commits / node.executed,
    )
