"""The format of scenario files, which describe the clusters, loads and faults of a benchmark run.

A scenario has one or more stages. A stage creates a consortium of n validators, registers people, runs its points
(loads) one after another, and stops. A stage with several values of n runs once for each. Any mistake in a file raises
InvalidInput with its location.
"""

import json
import random
import tomllib
from collections.abc import Mapping
from dataclasses import fields
from pathlib import Path
from typing import Annotated, Any, Literal, get_args

import msgspec
from msgspec import Meta

from bench.stats import arrivals
from p2pledger.node.application import absolute
from p2pledger.primitives.errors import InvalidInput, Unavailable
from p2pledger.primitives.limits import VALIDATORS_MAX
from p2pledger.primitives.text import OR_WINDOWS_1252, text_of
from p2pledger.sim.wan import Wan
from p2pledger.sim.workload import load_workload

_FILE_BYTES_MAX = 16 * 1024 * 1024
SCENARIOS = Path(__file__).parent / "scenarios"

Workload = Literal["minimal", "consents", "health", "regional"]
Baseline = Literal["cometbft", "cometbft-latency", "release", "pysyncobj", "etcd", "postgres"]
Rival = Literal["cometbft", "cometbft-latency", "cometbft-consents", "release-0.3.0"]
"""A baseline that can run the points of a stage."""
Positive = Annotated[float, Meta(gt=0)]
NotNegative = Annotated[float, Meta(ge=0)]
Count = Annotated[int, Meta(ge=1)]
Sizes = Annotated[tuple[Annotated[int, Meta(ge=1, le=VALIDATORS_MAX)], ...], Meta(min_length=1)]
Slug = Annotated[str, Meta(pattern=r"^[a-z0-9][a-z0-9-]{0,40}$")]
Reference = Annotated[str, Meta(pattern=r"^([a-z0-9][a-z0-9-]{0,40}/)?[a-z0-9][a-z0-9-]{0,40}$")]
WITH_CONTRACT = "cometbft-consents"
"""The CometBFT whose application has the checks and rows of our contract for consents. The others only store."""
COMETBFT_TUNINGS = {"cometbft": "throughput", "cometbft-latency": "latency", WITH_CONTRACT: "throughput"}
"""The baselines that run CometBFT, and what each is tuned for."""


class _Table(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A TOML table in a scenario file."""


class Fault(_Table, frozen=True):
    """A fault that is injected into validators during a point."""

    at_s: float
    """Seconds after the measurement window starts. A negative value lies in the warm-up."""
    do: Literal["crash", "restart", "pause", "resume", "slow", "cut", "heal"]
    """The action. `crash` kills the process, `pause` suspends it (SIGSTOP), and `slow` suspends it for half of every
    100 ms. `cut` drops its links, and needs `wan` or `relays`. `restart`, `resume` and `heal` end earlier faults.
    """
    who: str = "backup"
    """`primary`, `backup` (one non-primary), `f` (as many backups as may fail), `all`, or a validator's
    index like `2`.
    """


class Point(_Table, frozen=True):
    """One load, measured in one window."""

    name: Slug
    loop: Literal["closed", "open"] = "closed"
    """`closed` keeps a fixed number of transactions in flight, to find the peak throughput. `open` sends transactions
    at predetermined times, whether or not earlier ones have completed.
    """
    in_flight: Count = 2_000
    """The number of transactions that a closed loop keeps in flight."""
    rate: Positive | None = None
    """The transactions per second of an open loop."""
    load: Positive | None = None
    """An alternative to `rate`: a multiple of the throughput of the point named by `of`."""
    of: Reference | None = None
    """The name of an earlier point in the stage, `STAGE/POINT` for a point of an earlier stage, or `BASELINE/peak`.
    The default is the stage's first closed loop.
    """
    arrivals: Literal["even", "poisson"] = "poisson"
    warm_up_s: NotNegative = 3.0
    duration_s: Positive = 10.0
    drain_s: NotNegative = 15.0
    """How long the last transactions may take before they count as failed, and their proofs as missing."""
    workload: Workload | None = None
    """The default is the stage's workload."""
    operations: Annotated[int, Meta(ge=1, le=64)] = 1
    """Operations per transaction. An access request is always alone in its transaction."""
    payload_bytes: Annotated[int, Meta(ge=0, le=4_096)] = 0
    """The approximate size of the extra compartments in each record batch. With 0, a batch has one compartment."""
    proofs: Annotated[float, Meta(ge=0, le=1)] = 0.0
    """The share of transactions for which the client also requests and verifies a proof of the receipt."""
    pool_tps: Positive = 6_000.0
    """The number of transactions signed in advance for each second of a closed loop. It caps the throughput."""
    catch_up: bool = False
    """Whether to stop a backup before the load, start it afterwards, and measure how fast it catches up."""
    faults: tuple[Fault, ...] = ()

    @property
    def outside_reference(self) -> str:
        """The value of `of` if it names a point outside this stage, or else an empty string."""
        return self.of if self.load is not None and self.of and "/" in self.of else ""


class Stage(_Table, frozen=True, kw_only=True):
    """One consortium and the loads that it is given."""

    name: Slug
    n: Sizes = (4,)
    workload: str = "minimal"
    """`minimal`, `consents`, `health`, `regional`, or your own `Workload` as `module:NAME` or `file.py:NAME`, whose
    application the validators then run. A relative path starts at the scenario file.
    """
    points: Annotated[tuple[Point, ...], Meta(min_length=1)]
    clients: Annotated[int, Meta(ge=1, le=VALIDATORS_MAX)] = 2
    """The number of load processes."""
    senders: Annotated[int, Meta(ge=1, le=32)] = 16
    """The number of sending organisations, including founders. An account can have 1,023 transactions in flight."""
    patients: Annotated[int, Meta(ge=1, le=1_000_000)] = 400
    """The number of patients. In the workload `consents`, each of them is a sender."""
    zipf: Annotated[float, Meta(ge=0, le=3)] = 0.0
    """The exponent of the Zipf distribution from which patients are drawn. 0 is uniform."""
    prefill: Annotated[int, Meta(ge=0)] = 0
    """The number of minimal transactions written to the chain before the validators start (bench/history.py)."""
    wan: Wan | None = None
    """The network between the validators (p2pledger/sim/wan.py). Clients have no added latency to their node."""
    relays: bool = False
    """Whether links go through relays even without a delay, so that they can be cut."""
    settings: dict[str, str | int] = {}
    """Settings for every node, such as `"verify.threads" = 2`."""
    parameters: dict[str, str | int] = {}
    """Genesis parameters, such as `timeout_ms = 1000`."""
    validator_cores: tuple[int, ...] = ()
    """The cores that the validators and the floor measurement may use. Empty means all."""
    client_cores: tuple[int, ...] = ()
    compare_with: tuple[Rival, ...] = ()
    """Other systems that run this stage's points just before it, in this order. They get the same workload, numbers in
    flight, rates, warm-ups and windows.
    """
    alternate: bool = False
    """Whether our chain and CometBFT's stay up for all rounds, and take turns at each point (bench/alternation.py).
    Such a stage runs before all others.
    """

    @property
    def has_own_workload(self) -> bool:
        return self.workload not in get_args(Workload)

    @property
    def workload_name(self) -> str:
        """The workload without the folder of its file, as results show it."""
        return self.workload.rpartition("/")[2]


class Scenario(_Table, frozen=True):
    """A whole scenario file."""

    name: Slug
    title: str = ""
    seed: int = 1
    stages: tuple[Stage, ...] = ()
    baselines: tuple[Baseline, ...] = ()
    """Other systems that run first, each with loads of its own. For equal loads, use a stage's `compare_with`."""
    baseline_seconds: Positive = 10.0
    baseline_n: Sizes = (4,)
    """The numbers of validators with which CometBFT runs."""
    baseline_loads: tuple[Annotated[float, Meta(gt=0, le=1)], ...] = (0.25,)
    """The open loops that CometBFT runs after its closed loop, as shares of its peak. If both of its
    configurations run, the peak of the first one sets the rates for both.
    """
    wan: Wan | None = None
    """The network of the baselines, and of every stage that has no `wan` of its own."""
    rounds: Count = 1
    """The number of times to run everything in turn, so that changes in the machine's speed affect all parts alike.
    Round k has the seed `seed` + k. Confidence intervals need at least two rounds.
    """
    time_scale: Positive = 1.0
    """The factor by which all durations were multiplied."""
    floor_seconds: Positive = 2.0
    """How long the floor is measured before and after each point."""

    @property
    def baseline_wan(self) -> Wan | None:
        """The network between a baseline's nodes: the scenario's own, or else that of the first stage."""
        return self.wan or (self.stages[0].wan if self.stages else None)

    @property
    def other_systems(self) -> list[str]:
        """The baselines, and the systems with which stages are compared."""
        return list(dict.fromkeys([*self.baselines, *(name for stage in self.stages for name in stage.compare_with)]))


def load(path: Path) -> Scenario:
    """Read the scenario in a file, or the built-in scenario of that name. Raise InvalidInput on any mistake."""
    shipped = SCENARIOS / f"{path.stem}.toml"
    if not path.is_file() and shipped.exists():
        path = shipped
    try:
        return parse(text_of(path.read_bytes(), str(path), _FILE_BYTES_MAX, OR_WINDOWS_1252), str(path))
    except OSError as error:
        raise InvalidInput(f"scenario {path} cannot be read: {error.strerror}") from error


def parse(text: str, source: str) -> Scenario:
    """Parse and check a scenario in TOML, or the scenario.json of a run. Raise InvalidInput on any mistake."""
    try:
        data = json.loads(text) if source.endswith(".json") else tomllib.loads(text)
    except ValueError as error:
        raise InvalidInput(f"{source}: {error}") from error
    return _convert(data, source, Path(source).parent)


def overridden(scenario: Scenario, top: Mapping[str, object], each_stage: Mapping[str, object]) -> Scenario:
    """Replace keys of a scenario and of all its stages, and check the result. Raise InvalidInput on any mistake."""
    data = msgspec.to_builtins(scenario)
    stages = [stage | dict(each_stage) for stage in data["stages"]]
    return _convert(data | dict(top) | {"stages": stages}, f"scenario {scenario.name} with the given options")


def _convert(data: Any, source: str, folder: Path = Path()) -> Scenario:
    try:
        scenario = msgspec.convert(data, Scenario)
    except (msgspec.ValidationError, InvalidInput) as error:
        raise InvalidInput(f"{source}: {error}") from error
    known = [field.name for field in fields(Wan)]
    for table in (data, *data.get("stages", ())):  # msgspec ignores the unknown keys of a dataclass.
        for key in table.get("wan") or ():
            if key not in known:
                raise InvalidInput(f"{source}: wan has no key {key!r}; use {', '.join(known)}")
    stages = tuple(msgspec.structs.replace(stage, wan=stage.wan or scenario.wan) for stage in scenario.stages)
    stages = tuple(_with_workload(stage, folder, f"{source}: stage {stage.name}") for stage in stages)
    scenario = msgspec.structs.replace(scenario, stages=stages)
    _check(scenario, source)
    return scenario


def _with_workload(stage: Stage, folder: Path, where: str) -> Stage:
    """Check a stage's own workload, if it has one, and make the path of its file absolute."""
    if not stage.has_own_workload:
        return stage
    if ":" not in stage.workload:
        raise InvalidInput(
            f"{where}: unknown workload {stage.workload!r}; use minimal, consents, health, regional, or your own as "
            "module:NAME or file.py:NAME"
        )
    if stage.zipf or any(point.workload or point.payload_bytes for point in stage.points):
        raise InvalidInput(
            f"{where}: {stage.workload} decides what is sent, so zipf and a point's workload and payload_bytes would "
            "have no effect; remove them"
        )
    try:
        reference = absolute(stage.workload, folder)
        load_workload(reference)
    except InvalidInput as error:
        raise InvalidInput(f"{where}: {error}") from error
    return msgspec.structs.replace(stage, workload=reference)


def _check(scenario: Scenario, source: str) -> None:
    if not scenario.stages and not scenario.baselines:
        raise InvalidInput(f"{source}: a scenario needs at least one stage or baseline")
    _check_distinct([stage.name for stage in scenario.stages], f"{source}: stages")
    outside = {f"{name}/peak" for name in scenario.baselines if name != "release"}
    for stage in scenario.stages:
        where = f"{source}: stage {stage.name}"
        _check_distinct([point.name for point in stage.points], f"{where}: points")
        _check_distinct([str(n) for n in stage.n], f"{where}: sizes")
        _check_rivals(stage, scenario, where)
        outside |= {f"{name}/{one.name}" for name in _cometbfts(stage) for one in stage.points if one.loop == "closed"}
        earlier: dict[str, Point] = {}
        for point in stage.points:
            _check_point(point, earlier, f"{where}, point {point.name}", bool(stage.wan or stage.relays))
            if point.outside_reference and point.of not in outside:
                raise InvalidInput(
                    f"{where}, point {point.name}: load is relative to {point.of}, which is neither a point of an "
                    "earlier stage nor the peak of a baseline"
                )
            earlier[point.name] = point
        outside |= {f"{stage.name}/{name}" for name in earlier}
    for name in COMETBFT_TUNINGS:  # Its results have no stage, so only the point's name tells them apart.
        names = [point.name for stage in scenario.stages if name in stage.compare_with for point in stage.points]
        _check_distinct(names, f"{source}: the points that are compared with {name},")


def _cometbfts(stage: Stage) -> list[str]:
    return [name for name in stage.compare_with if name in COMETBFT_TUNINGS]


def _check_rivals(stage: Stage, scenario: Scenario, where: str) -> None:
    """Refuse a stage that one of the systems in its `compare_with` could not run as we do."""
    _check_distinct(list(stage.compare_with), f"{where}: compare_with")
    workloads = {point.workload or stage.workload for point in stage.points}
    if "release-0.3.0" in stage.compare_with and (newer := workloads & {"consents", "regional"}):
        raise InvalidInput(
            f"{where}: the benchmark of release 0.3.0 has no workload {min(newer)}; use minimal or health"
        )
    if WITH_CONTRACT in stage.compare_with and workloads != {"consents"}:
        raise InvalidInput(f"{where}: {WITH_CONTRACT} runs only the workload consents")
    if stage.alternate and (not stage.compare_with or "release-0.3.0" in stage.compare_with):
        raise InvalidInput(f"{where}: alternate needs a compare_with that names only configurations of CometBFT")
    for name in _cometbfts(stage):
        if name in scenario.baselines:
            raise InvalidInput(f"{where}: {name} is in both baselines and compare_with; remove it from one")
        if workloads not in ({"minimal"}, {"consents"}) or workloads != {stage.workload}:
            raise InvalidInput(
                f"{where}: {name} checks one signature per transaction, so all points need the stage's workload, and "
                "that must be minimal or consents"
            )
        keys = [key for key in ("prefill", "validator_cores", "client_cores") if getattr(stage, key)]
        keys += [key for key in ("faults", "catch_up", "proofs") if any(getattr(one, key) for one in stage.points)]
        if keys:
            raise InvalidInput(f"{where}: {name} cannot run with {', '.join(keys)}; use a stage of its own for that")


def _check_distinct(names: list[str], what: str) -> None:
    if len(set(names)) != len(names):
        raise InvalidInput(f"{what} {', '.join(names)}: the names must be unique")


def _check_point(point: Point, earlier: dict[str, Point], where: str, has_relays: bool) -> None:
    if point.loop == "open" and (point.rate is None) == (point.load is None):
        raise InvalidInput(f"{where}: an open loop needs either rate or load, but has {point.rate} and {point.load}")
    if point.loop == "closed" and (point.rate or point.load):
        raise InvalidInput(f"{where}: a closed loop takes in_flight, not rate or load")
    if point.load is not None and not point.outside_reference:
        named = earlier.get(point.of) if point.of else next((p for p in earlier.values() if p.loop == "closed"), None)
        if named is None:
            raise InvalidInput(f"{where}: load is relative to {point.of or 'a closed loop'}, which must come earlier")
    if any(fault.do in ("cut", "heal") for fault in point.faults) and not has_relays:
        raise InvalidInput(f"{where}: cutting links needs relays; set relays = true or wan in the stage")
    for fault in point.faults:
        if fault.at_s < -point.warm_up_s:
            raise InvalidInput(
                f"{where}: a fault at {fault.at_s:g} s is before the load starts; the warm-up is {point.warm_up_s:g} s"
            )
        if fault.who not in ("primary", "backup", "f", "all") and not fault.who.isdigit():
            raise InvalidInput(f"{where}: unknown fault target {fault.who!r}; use primary, backup, f, all or an index")


def offered_rate(stage: Stage, point: Point, throughputs: Mapping[str, float]) -> float | None:
    """Return an open loop's transactions per second, given the throughputs of the stage's earlier points.

    Raise Unavailable if its reference point completed no transactions.
    """
    if point.load is None or point.rate is not None:
        return point.rate
    reference = point.of or next(one.name for one in stage.points if one.loop == "closed")
    if not throughputs[reference]:
        raise Unavailable(f"point {point.name} is relative to {reference}, which completed no transactions")
    return point.load * throughputs[reference]


def due_times(point: Point, rate: float | None, seed: int, number: int) -> list[float] | None:
    """Draw the due times of a stage's point with this `number`, or return None for a closed loop, which has no rate.

    Every system that runs the point with this rate and seed gets the same times.
    """
    rng = random.Random(seed * 1_000 + number)
    return None if rate is None else arrivals(rate, point.warm_up_s + point.duration_s, point.arrivals, rng)


def scaled(scenario: Scenario, factor: float) -> Scenario:
    """Multiply a scenario's durations, fault times and prefills by `factor`. Raise InvalidInput unless it
    is positive.
    """
    if factor <= 0:
        raise InvalidInput(f"the time scale must be above 0, but is {factor:g}")

    def point_scaled(point: Point) -> Point:
        return msgspec.structs.replace(
            point,
            warm_up_s=point.warm_up_s * factor,
            duration_s=point.duration_s * factor,
            faults=tuple(msgspec.structs.replace(fault, at_s=fault.at_s * factor) for fault in point.faults),
        )

    return msgspec.structs.replace(
        scenario,
        time_scale=scenario.time_scale * factor,
        floor_seconds=scenario.floor_seconds * factor,
        baseline_seconds=scenario.baseline_seconds * factor,
        stages=tuple(
            msgspec.structs.replace(
                stage, points=tuple(map(point_scaled, stage.points)), prefill=int(stage.prefill * factor)
            )
            for stage in scenario.stages
        ),
    )
