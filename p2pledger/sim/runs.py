"""Run many seeds in parallel, in deterministic chunks, so that a long run can be interrupted and resumed."""

import gc
import hashlib
import json
import multiprocessing
import os
import threading
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, wait
from dataclasses import dataclass, field, replace
from itertools import islice
from pathlib import Path
from time import process_time
from typing import Any

from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.primitives.errors import InvalidInput
from p2pledger.sim import campaign, core, members, twins, whole
from p2pledger.sim.checker import InvariantBroken
from p2pledger.sim.core import fabricator, standby
from p2pledger.sim.invariants import in_words
from p2pledger.sim.plan import LIES, Plan, draw
from p2pledger.sim.workload import CallCounts

CHUNK = 25
"""The number of Twins scenarios in a chunk. Each takes only milliseconds."""
SLOW_CHUNK = 1
"""The number of seeds in a chunk on the other layers, so that a failure is reported as soon as it is found."""
HEALTH_WORKLOADS = ("hospital", "restrictions", "restrictions-upgrade", "upgrade", "restrictions", "clinic", "leases")
"""Unless a workload is named, each seed of the engine layer runs the key-value store, and then the next of these."""
EDGE_CASES_AFTER = "clinic"
"""The seeds of this workload, which is the shortest, also run `edge-cases`."""
LAYERS = ("engine", "core", "twins", "spares", "node", "gateway")
"""How much real code a run exercises: engines with their contracts (`engine`), replicas only (`core`), replicas with
duplicated keys (`twins`), replicas with a standby and a shared signer (`spares`), whole nodes (`node`), or those
and gateways' outage journals (`gateway`).
"""
WHOLE_LAYERS = ("node", "gateway")
_ENTRY = '{"kind": '
"""How each line of a journal begins."""
_WORKING = threading.Lock()
"""Held by a worker process while it runs a chunk."""
_LAST_CHUNK_S = 30
"""How long a worker may go on with its chunk after the run was killed."""


@dataclass(frozen=True, slots=True)
class Kind:
    """The kind of run to draw for each seed. `profile` and `byzantine` apply only to the engine layer.

    `heights`, `workload` and `rules` also apply to whole nodes.
    """

    nodes: int = 4
    profile: str = "swarm"
    byzantine: int | None = None
    heights: int = 20
    layer: str = "engine"
    workload: str = ""
    """The workload: a built-in one's name, `FILE.py:NAME` or `module:NAME`. By default the layer chooses."""
    rules: int | None = None
    """The protocol version of the genesis, if not the default."""

    def plan(self, seed: int) -> Plan:
        """Draw the plan for a seed on the engine layer."""
        plan = draw(seed, self.nodes, self.profile, self.heights, self.byzantine)
        if self.profile == LIES and self.workload not in ("", plan.workload or "registers"):
            plan = replace(plan, changes=())  # Only the key-value store can change the validators.
        return replace(plan, workload=self.workload or plan.workload, rules=self.rules or plan.rules)

    def plans(self, seed: int) -> list[Plan]:
        """Draw all plans for a seed on the engine layer."""
        return [kind.plan(seed) for kind in self.parts(seed)]

    def parts(self, seed: int) -> list["Kind"]:
        """Return the runs of a seed on the engine layer. Only the key-value store can run the profile `members`."""
        if self.workload or self.profile in (members.PROFILE, LIES):
            return [self]
        has_liars = self.profile in ("byzantine", "swarm", "nasty") and self.nodes >= 4 and self.byzantine != 0
        lies = [replace(self, profile=LIES)] if has_liars else []
        health = replace(self, workload=HEALTH_WORKLOADS[seed % len(HEALTH_WORKLOADS)])
        if health.workload != EDGE_CASES_AFTER or self.rules not in (None, PROTOCOL_VERSION):
            return [self, health, *lies]
        # Faults would only keep it from getting through its list.
        return [self, health, replace(self, workload="edge-cases", profile="calm", byzantine=None), *lies]

    @property
    def name(self) -> str:
        """The name that identifies this kind of run in the file that records finished chunks of seeds."""
        version = f"protocol version {self.rules}" if self.rules else ""
        if self.layer == "node":
            return ", ".join(
                filter(None, (f"node, {self.nodes} nodes, {self.heights} heights", self.workload, version))
            )
        if self.layer != "engine":
            return ", ".join(filter(None, (f"{self.layer}, {self.nodes} nodes", version)))
        liars = "up to f" if self.byzantine is None else self.byzantine
        usual = f"{self.nodes} nodes, {self.profile}, {liars} liars, {self.heights} heights"
        workload = self.workload or ("" if self.profile == members.PROFILE else "built-in workloads")
        return ", ".join(filter(None, (usual, workload, version)))


@dataclass(slots=True)
class Tally:
    """The statistics of the simulation runs for a set of seeds, added up."""

    seeds: int = 0
    messages: int = 0
    simulated_ms: int = 0
    cpu_s: float = 0.0
    """The CPU time of all workers together."""
    heights: int = 0
    reached: Counter[str] = field(default_factory=Counter)
    failed: dict[int, str] = field(default_factory=dict)
    traces: set[str] = field(default_factory=set)
    """The shortened digests of the event logs, one for each distinct schedule."""
    calls: CallCounts = field(default_factory=Counter)

    def add(self, other: "Tally") -> None:
        """Add the statistics of other runs to these."""
        self.seeds += other.seeds
        self.messages += other.messages
        self.simulated_ms += other.simulated_ms
        self.cpu_s += other.cpu_s
        self.heights += other.heights
        self.reached.update(other.reached)
        self.calls.update(other.calls)
        self.failed.update(other.failed)
        self.traces |= other.traces

    @property
    def messages_per_cpu_s(self) -> float:
        """Simulated messages per CPU second."""
        return self.messages / self.cpu_s if self.cpu_s else 0.0

    @property
    def cluster_hours_per_hour(self) -> float:
        """Simulated hours of the whole cluster per CPU hour."""
        return self.simulated_ms / 1_000 / self.cpu_s if self.cpu_s else 0.0


def run_chunk(kind: Kind, seeds: Sequence[int]) -> Tally:
    """Run these seeds in order. Failures are recorded in the tally instead of being raised."""
    tally = Tally()
    began = process_time()
    for seed in seeds:
        tally.seeds += 1
        try:
            _run_one(kind, seed, tally)
        except InvariantBroken as broken:
            tally.failed[seed] = in_words(str(broken))
        if kind.layer in ("engine", *WHOLE_LAYERS):
            gc.collect()  # Python counts objects and not bytes, so it would let the nodes' state trees pile up.
    tally.cpu_s = process_time() - began
    return tally


def run_twins(scenario: twins.Scenario, tally: Tally) -> None:
    """Run one Twins scenario and add it to the tally. Raises InvariantBroken."""
    outcome = twins.run_scenario(scenario)
    tally.messages += outcome.messages
    tally.heights += outcome.height
    tally.traces.add(hashlib.sha256(repr(scenario).encode()).hexdigest()[:16])


def run_node(kind: Kind, seed: int, tally: Tally, events: list[str] | None = None) -> None:
    """Run one seed with whole nodes and add it to the tally. Raises InvariantBroken."""
    if kind.layer == "gateway":
        from p2pledger.sim import gateway  # Only this layer needs the extra `gateway`.

        outcome = gateway.run_seed(seed, kind.nodes, events, kind.rules)
    else:
        outcome = whole.run_seed(seed, kind.nodes, events, kind.workload, kind.rules, kind.heights)
    tally.messages += outcome.frames
    tally.simulated_ms += int(outcome.virtual_s * 1_000)
    tally.heights += max(outcome.heights)
    tally.reached.update(outcome.reached)
    tally.calls.update(outcome.calls)
    tally.traces.add(outcome.trace[:16])


def _run_one(kind: Kind, seed: int, tally: Tally) -> None:
    if kind.layer == "twins":
        run_twins(twins.draw(seed, kind.nodes), tally)
        return
    if kind.layer in WHOLE_LAYERS:
        run_node(kind, seed, tally)
        return
    results: Sequence[campaign.Result | core.CoreResult]
    if kind.layer == "core":
        results = [core.run_seed(seed, kind.nodes)]
        if kind.nodes >= 4:  # Only its situations count, so that a seed keeps its digest and its figures.
            tally.reached.update(fabricator.run_seed(seed, kind.nodes).reached)
    elif kind.layer == "spares":
        results = [standby.run_seed(seed, kind.nodes)]
    else:
        results = [
            campaign.run_drawn(part.plan(seed), part.profile, part.byzantine, part.heights) for part in kind.parts(seed)
        ]
    for result in results:
        tally.messages += result.messages
        tally.simulated_ms += result.simulated_ms
        tally.heights += max(result.heights)
        tally.reached.update(result.reached)
        if isinstance(result, campaign.Result):
            tally.calls.update(result.calls)
    tally.traces.add("".join(result.trace[:16] for result in results))


def run_many(
    kind: Kind,
    seeds: range,
    jobs: int = 1,
    journal: Path | None = None,
    progress: Callable[[Tally], object] = lambda _: None,
    until: Callable[[Tally], bool] = lambda _: False,
) -> Tally:
    """Run a range of seeds in `jobs` processes, and call `progress` with each finished chunk.

    Finished chunks are appended to the file `journal`, if given, and are skipped when it is given again. The run ends
    early once `until` returns true. Raises InvalidInput if the journal is malformed.
    """
    total = Tally()
    done = _finished(journal, kind) if journal else {}
    todo, first = [], seeds.start
    while first < seeds.stop:
        earlier = done.get(first)
        if earlier is None or not 0 < earlier.seeds <= seeds.stop - first:
            todo.append(range(first, min(first + (CHUNK if kind.layer == "twins" else SLOW_CHUNK), seeds.stop)))
            first = todo[-1].stop
        else:
            total.add(earlier)
            progress(earlier)
            first += earlier.seeds
    for chunk, tally in _run_chunks(kind, todo, jobs):
        if journal:
            _append(journal, kind, chunk, tally)
        total.add(tally)
        progress(tally)
        if until(total):
            break
    return total


def _run_chunks(kind: Kind, chunks: list[range], jobs: int) -> Iterator[tuple[range, Tally]]:
    if jobs == 1:
        for chunk in chunks:
            yield chunk, run_chunk(kind, chunk)
        return
    # Python's default would import the caller's script again in each worker, and so run it unless it has a guard.
    with ProcessPoolExecutor(jobs, multiprocessing.get_context("fork"), initializer=_end_with_parent) as pool:
        waiting = iter(chunks)
        running: dict[Future[Tally], range] = {}
        try:
            while True:
                for chunk in islice(waiting, 2 * jobs - len(running)):
                    running[pool.submit(_work_on, kind, chunk)] = chunk
                if not running:
                    return
                for future in wait(running, return_when=FIRST_COMPLETED).done:
                    yield running.pop(future), future.result()
        finally:
            # without waiting, the executor would be destroyed before it has cancelled
            pool.shutdown(wait=True, cancel_futures=True)


def _work_on(kind: Kind, chunk: range) -> Tally:
    with _WORKING:
        return run_chunk(kind, chunk)


def _end_with_parent() -> None:
    """Make this worker exit when the run is killed. It would otherwise wait for its next chunk forever."""
    parent = multiprocessing.parent_process()
    assert parent is not None

    def watch() -> None:
        parent.join()
        _WORKING.acquire(timeout=_LAST_CHUNK_S)  # Whole nodes have folders in RAM, which their run must remove.
        os._exit(1)

    threading.Thread(target=watch, daemon=True).start()


def _append(journal: Path, kind: Kind, chunk: range, tally: Tally) -> None:
    line: dict[str, Any] = {
        "kind": kind.name,
        "first": chunk.start,
        "beyond": chunk.stop,
        "seeds": tally.seeds,
        "messages": tally.messages,
        "simulated_ms": tally.simulated_ms,
        "cpu_s": round(tally.cpu_s, 3),
        "heights": tally.heights,
        "reached": dict(sorted(tally.reached.items())),
        "failed": {str(seed): text for seed, text in tally.failed.items()},
        "traces": sorted(tally.traces),
        "calls": [[*key, count] for key, count in tally.calls.items()],
    }
    with journal.open("a", encoding="utf-8") as file:
        file.write(json.dumps(line) + "\n")


def _finished(journal: Path, kind: Kind) -> dict[int, Tally]:
    """Return the journal's finished chunks of this kind by their first seeds, and remove a truncated last line."""
    if not journal.exists():
        return {}
    found: dict[int, Tally] = {}
    lines = journal.read_text(encoding="utf-8").splitlines()
    for number, text in enumerate(lines, 1):
        try:
            line = json.loads(text)
            if line["kind"] == kind.name:
                found[line["first"]] = _tally(line)
        except (ValueError, KeyError, TypeError) as error:
            if number < len(lines):
                raise InvalidInput(
                    f"{journal}: line {number} is not a simulator journal entry ({error}); use another journal file"
                ) from error
            if _ENTRY.startswith(text[: len(_ENTRY)]):  # The next entry would otherwise continue this line.
                os.truncate(journal, journal.read_bytes().rindex(text.encode()))
    return found


def _tally(line: dict[str, Any]) -> Tally:
    return Tally(
        line["seeds"],
        line["messages"],
        line["simulated_ms"],
        line["cpu_s"],
        line["heights"],
        Counter(line["reached"]),
        {int(seed): text for seed, text in line["failed"].items()},
        set(line["traces"]),
        Counter({(action, result, reason): count for action, result, reason, count in line.get("calls", ())}),
    )
