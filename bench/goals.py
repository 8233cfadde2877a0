"""Check a run against the performance goals. A goal that the run did not measure is neither met nor missed."""

import tomllib
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import get_args

import msgspec

from bench.baselines.released import RELEASE, RIVAL_RELEASE
from bench.floor import Floor, mean_floor
from bench.scenario import COMETBFT_TUNINGS, WITH_CONTRACT, Baseline
from bench.series import Figure, counterparts, group, latency_ms, network_of, rss_max_bytes, total_cpu_us_per_tx
from bench.stats import median, ratio
from bench.summary import PointResult, doubt_about, mean_of

GOALS = Path(__file__).parent / "goals.toml"
N = 4
EARLY, LATE = 50_000, 2_000_000
RELEASED_GROWN_BYTES = 12_050
"""The bytes that release 0.1.0 wrote per transaction, on a chain of two million transactions."""
MIB = 1024 * 1024
Points = Sequence[PointResult]


class Goal(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One goal from goals.toml."""

    id: str
    measure: str
    figure: str
    least: bool
    """True if `must` and `aim` are lower bounds, False if they are upper bounds."""
    must: float | None = None
    """The required value, or None for a figure that is only reported."""
    aim: float | None = None
    unit: str = ""

    def judge(self, value: float | None) -> str:
        """Return `aim`, `met`, `missed`, `reported` or `not measured`."""
        if value is None:
            return "not measured"
        if self.must is None:
            return "reported"
        if self._holds(value, self.aim):
            return "aim"
        return "met" if self._holds(value, self.must) else "missed"

    def _holds(self, value: float, bound: float | None) -> bool:
        return bound is not None and (value >= bound if self.least else value <= bound)


class Verdict(msgspec.Struct, frozen=True):
    """A goal and the value that a run measured for it."""

    goal: Goal
    value: float | None

    @property
    def word(self) -> str:
        return self.goal.judge(self.value)


def load_goals(path: Path = GOALS) -> list[Goal]:
    """Read the goals. Raise msgspec.ValidationError if the file is malformed."""
    return msgspec.convert(tomllib.loads(path.read_text())["goals"], list[Goal])


def judge_all(points: Points, goals: Sequence[Goal] | None = None) -> list[Verdict]:
    """Return each goal with its value in this run: the median over the rounds. Simulated points never count."""
    rounds = group((one for one in points if not one.is_simulated), lambda one: one.round)
    verdicts = []
    for goal in load_goals() if goals is None else goals:
        values = [value for one in rounds if (value := FIGURES[goal.figure](one)) is not None]
        combine = max if goal.figure == "checks_per_signature" else median  # A count has no noise to filter out.
        verdicts.append(Verdict(goal, combine(values) if values else None))
    return verdicts


# Finding the points


def is_plain(point: PointResult) -> bool:
    """Tell whether a point ran the current code without faults, delays, payload, custom settings or catching up."""
    is_special = point.faults or point.settings or point.payload_bytes or point.catch_up
    return not (is_special or network_of(point) or point.release)


def peak(points: Points, workload: str = "minimal", n: int = N, operations: int = 1) -> PointResult | None:
    """Return the first matching closed loop on a short chain, without faults, delays or custom settings."""
    return next(iter(_peaks(points, workload, n, operations)), None)


def _peaks(points: Points, workload: str = "minimal", n: int = N, operations: int = 1) -> list[PointResult]:
    """Return the matching peaks of all rounds and stages."""
    kind = (workload, n, operations, "closed")
    alike = [one for one in points if (one.workload, one.n, one.operations, one.loop) == kind]
    return [one for one in alike if is_plain(one) and one.executed_before < EARLY]


def at_load(points: Points, load: float) -> PointResult | None:
    """Return the first minimal open loop on four validators at this multiple of the peak, without faults or delays."""
    own = [one for one in points if one.load_of.partition("/")[0] not in get_args(Baseline)]
    fitting = [one for one in own if one.load == load and one.n == N and one.workload == "minimal"]
    return next((one for one in fitting if not (one.faults or network_of(one) or one.release)), None)


def floor_of(point: PointResult | None) -> Floor | None:
    """Return the mean of the floors measured before and after a point."""
    if point is None or point.floor_before is None or point.floor_after is None:
        return None
    return mean_floor(point.floor_before, point.floor_after)


def outside_us(point: PointResult | None) -> float | None:
    """Return the CPU time per transaction and validator, excluding signature verification, in microseconds."""
    values = [one.cpu_us_per_tx * (1 - one.verify_share) for one in (point.validators if point else []) if one]
    return sum(values) / len(values) if values else None


def latency_unit_ms(point: PointResult | None) -> float | None:
    """Return the time of one fsync plus ten verifications, the unit in which latency is comparable across machines."""
    floor = floor_of(point)
    return None if floor is None else floor.fsync_ms + floor.verify_us / 100


def _throughput(point: PointResult | None) -> float | None:
    return None if point is None else point.throughput


def _mean(point: PointResult | None, what: str) -> float | None:
    return None if point is None else mean_of(point.validators, what)


def _outside_by_verify(point: PointResult | None) -> float | None:
    floor = floor_of(point)
    return None if floor is None else ratio(outside_us(point), floor.verify_us)


def _worst_checks(points: Points) -> float | None:
    point = peak(points)
    return max((one.checks_per_signature for one in point.validators if one), default=None) if point else None


def _ten_operations(points: Points) -> float | None:
    """Return operations per second with ten per transaction, relative to one per transaction.

    The point may follow the peak in the same stage. On a fast machine the chain is then too long for `peak` to match.
    """
    single = peak(points)
    if single is None:
        return None
    kind = (single.stage, single.workload, N, 10, "closed")
    later = (one for one in points if (one.stage, one.workload, one.n, one.operations, one.loop) == kind)
    ten = peak(points, operations=10) or next(filter(is_plain, later), None)
    return None if ten is None else ratio(ten.operations_per_s, single.throughput)


def _latency_ms(load: float, what: str, is_proof: bool = False) -> Callable[[Points], float | None]:
    def figure(points: Points) -> float | None:
        point = at_load(points, load)
        if point is None or (is_proof and point.missing_proofs):  # Without the slowest proofs, it would be too low.
            return None
        seen = point.proof_latency if is_proof else point.latency
        return None if seen is None else 1000 * float(getattr(seen, what))

    return figure


def _cpu_at(n: int) -> Callable[[Points], float | None]:
    def figure(points: Points) -> float | None:
        return ratio(_mean(peak(points, n=n), "cpu_us_per_tx"), _mean(peak(points), "cpu_us_per_tx"))

    return figure


def _grown(points: Points, least: int, most: float = float("inf")) -> PointResult | None:
    """Return the first closed loop of single minimal operations on a chain of `least` to `most` transactions."""
    fitting = [one for one in points if least <= one.executed_before < most and is_plain(one)]
    kind = ("minimal", N, 1, "closed")
    return next((one for one in fitting if (one.workload, one.n, one.operations, one.loop) == kind), None)


def _growth_cpu(points: Points) -> float | None:
    early, late = _grown(points, EARLY, 2 * EARLY), _grown(points, LATE)
    return ratio(outside_us(late), outside_us(early))


def _rss_idle(points: Points) -> float | None:
    point = peak(points)
    return None if point is None or point.rss_idle_bytes is None else point.rss_idle_bytes / MIB


def _rss_grown(points: Points) -> float | None:
    return ratio(_mean(_grown(points, LATE), "own_bytes"), MIB)


def _catch_up(points: Points) -> float | None:
    point = next((one for one in points if one.catch_up is not None), None)
    floor = floor_of(point)
    if point is None or point.catch_up is None or floor is None:
        return None
    return ratio(point.catch_up.tx_per_cpu_s, 1e6 / floor.verify_us)


def _with_fault(points: Points, word: str, loop: str) -> PointResult | None:
    """Return the first point that has this fault and no link delay."""
    fitting = [one for one in points if one.loop == loop and not network_of(one)]
    return next((one for one in fitting if any(note.text.startswith(word) for note in one.faults)), None)


def _crashed_backup(points: Points) -> float | None:
    crashed = _with_fault(points, "crash backup", "closed")
    if crashed is None:
        return None
    return ratio(crashed.throughput, _throughput(peak(points, crashed.workload, crashed.n, crashed.operations)))


def _primary_gap(points: Points) -> float | None:
    crashed = _with_fault(points, "crash primary", "open") or _with_fault(points, "crash primary", "closed")
    return None if crashed is None else crashed.longest_gap_s


def _in_turn(ours: Points, theirs: Points, figure: Callable[[PointResult], float | None]) -> float | None:
    """Return the median, over the rounds, of our figure divided by theirs."""
    found = [ratio(figure(one), figure(other)) for one, other in zip(ours, theirs, strict=False)]
    return median([value for value in found if value is not None]) if any(found) else None


def _cometbft(points: Points, workload: str = "minimal") -> list[PointResult]:
    """Return the points of both of CometBFT's configurations with four validators and no delays."""
    found = [one for one in points if one.stage in COMETBFT_TUNINGS and one.workload == workload]
    return [one for one in found if one.servers in (None, N) and not network_of(one)]


def _by_cometbft(
    choose: Callable[[Points], PointResult | None], figure: Figure, best: Callable[[list[float]], float], tuned: str
) -> Callable[[Points], float | None]:
    """Divide the figure of our chosen point by that of CometBFT's better configuration at the same load.

    Every configuration that ran must have had that load, and the one that is `tuned` for this figure must have reached
    a steady state with it. Otherwise we might be compared with a weaker system.
    """

    def compared(points: Points) -> float | None:
        ours = choose(points)
        if ours is None:
            return None
        ran = _cometbft(points, ours.workload)
        ran = [one for one in ran if (one.stage == WITH_CONTRACT) == (tuned == WITH_CONTRACT)]
        alike = counterparts(ours, ran)
        theirs = {one.stage: value for one in alike if (value := figure(one)) is not None}
        is_steady = any(one.stage == tuned and not doubt_about(one) for one in alike)
        is_complete = is_steady and theirs.keys() == {one.stage for one in ran}
        return ratio(figure(ours), best(list(theirs.values()))) if is_complete else None

    return compared


def _compared_peak(points: Points) -> PointResult | None:
    """Return the peak, or else the first closed loop on a chain that has grown in turn with CometBFT's."""
    alike = (one for one in points if (one.n, one.workload, one.operations, one.loop) == (N, "minimal", 1, "closed"))
    return peak(points) or next(filter(is_plain, alike), None)


def _at_quarter_of_cometbft(points: Points) -> PointResult | None:
    rates = {one.wanted_rate for one in _cometbft(points) if one.load == 0.25}
    alike = (one for one in points if (one.n, one.workload) == (N, "minimal") and one.wanted_rate in rates)
    return next(filter(is_plain, alike), None)


def _with_many_senders(points: Points) -> PointResult | None:
    alike = (one for one in points if (one.n, one.workload, one.loop) == (N, "consents", "closed"))
    return next(filter(is_plain, alike), None)


def _best_by_cometbft(points: Points) -> float | None:
    """Divide the highest throughputs of both systems, each at the number in flight that suits it best."""
    if not any(one.stage == "cometbft" and one.throughput for one in _cometbft(points)):
        return None
    ours = [one for one in points if (one.n, one.workload) == (N, "minimal") and is_plain(one)]
    highest = [
        max((one.throughput for one in side if (one.loop, one.operations) == ("closed", 1)), default=None)
        for side in (ours, _cometbft(points))
    ]
    return ratio(*highest)


def _ratios_by_third_release(points: Points, figure: Figure) -> list[float]:
    """Divide each of our figures by that of release 0.3.0 at the same load."""
    theirs = [one for one in points if one.release == RIVAL_RELEASE]
    pairs = [(ours, other) for ours in points if ours.n and is_plain(ours) for other in counterparts(ours, theirs)]
    return [found for ours, other in pairs if (found := ratio(figure(ours), figure(other))) is not None]


def _health_by_third_release(points: Points) -> float | None:
    health = [one for one in points if (one.n, one.workload, one.loop) == (N, "health", "closed")]
    return next(iter(_ratios_by_third_release(health, _throughput)), None)


def _baseline(points: Points, name: str) -> PointResult | None:
    return next((one for one in points if one.stage == name and not network_of(one)), None)


def _tx_per_cpu_s(point: PointResult) -> float | None:
    return ratio(1e6, total_cpu_us_per_tx(point))


def _quarter_p50_by(points: Points, theirs: Points) -> float | None:
    ours = [one for one in points if one.load == 0.25 and one.n == N and one.workload == "minimal" and is_plain(one)]
    return _in_turn(ours, theirs, lambda one: one.latency.p50_s if one.latency else None)


def _released(points: Points, name: str, workload: str = "minimal") -> Points:
    return [one for one in points if (one.release, one.point, one.workload) == (RELEASE, name, workload)]


def _by_release(what: str, workload: str = "minimal") -> Callable[[Points], float | None]:
    def figure(points: Points) -> float | None:
        return _in_turn(_peaks(points, workload), _released(points, "peak", workload), lambda one: _mean(one, what))

    return figure


def _p50_by_release(points: Points) -> float | None:
    return _quarter_p50_by(points, _released(points, "quarter"))


def _only(figure: Callable[[Points], float | None], *, is_native: bool) -> Callable[[Points], float | None]:
    """Restrict a figure to runs with, or without, the Rust extension, because their goals differ."""
    return lambda points: figure([one for one in points if one.release or one.lacks_native_code != is_native])


def _by_baseline(name: str) -> Callable[[Points], float | None]:
    def figure(points: Points) -> float | None:
        return ratio(_throughput(peak(points)), _throughput(_baseline(points, name)))

    return figure


FIGURES: dict[str, Callable[[Points], float | None]] = {
    "verify_share": lambda points: _mean(peak(points), "verify_share"),
    "checks_per_signature": _worst_checks,
    "outside_minimal": lambda points: _outside_by_verify(peak(points)),
    "ten_operations": _ten_operations,
    **{
        f"{what}_{name}_{kind}": figure
        for name, load in (("quarter", 0.25), ("half", 0.5))
        for what in ("p50", "p99")
        for kind, figure in (
            ("ms", _latency_ms(load, f"{what}_s")),
            ("proof_ms", _latency_ms(load, f"{what}_s", is_proof=True)),
        )
    },
    "overload": lambda points: ratio(_throughput(at_load(points, 2.0)), _throughput(peak(points))),
    "cpu_n7": _cpu_at(7),
    "cpu_n10": _cpu_at(10),
    "growth_cpu": _growth_cpu,
    "growth_bytes": lambda points: _mean(_grown(points, LATE), "written_bytes_per_tx"),
    "rss_idle_mib": _rss_idle,
    "rss_grown_mib": _rss_grown,
    "catch_up": _catch_up,
    "crashed_backup": _crashed_backup,
    "primary_gap_s": _primary_gap,
    "by_cometbft": _by_cometbft(_compared_peak, _throughput, max, "cometbft"),
    "best_by_cometbft": _best_by_cometbft,
    "senders_by_cometbft": _by_cometbft(_with_many_senders, _throughput, max, "cometbft"),
    "senders_by_contract": _by_cometbft(_with_many_senders, _throughput, max, WITH_CONTRACT),
    "cpu_by_cometbft": _by_cometbft(_compared_peak, _tx_per_cpu_s, max, "cometbft"),
    "p50_by_cometbft": _by_cometbft(_at_quarter_of_cometbft, latency_ms("p50_s"), min, "cometbft-latency"),
    "p99_by_cometbft": _by_cometbft(_at_quarter_of_cometbft, latency_ms("p99_s"), min, "cometbft-latency"),
    "by_release": lambda points: _in_turn(_peaks(points), _released(points, "peak"), _throughput),
    "p50_python_by_release": _only(_p50_by_release, is_native=False),
    "cpu_by_release": _by_release("cpu_us_per_tx"),
    "cpu_health_by_release": _only(_by_release("cpu_us_per_tx", "health"), is_native=True),
    "cpu_health_python_by_release": _only(_by_release("cpu_us_per_tx", "health"), is_native=False),
    "bytes_by_release": _by_release("written_bytes_per_tx"),
    "growth_bytes_by_release": lambda points: ratio(
        _mean(_grown(points, LATE), "written_bytes_per_tx"), RELEASED_GROWN_BYTES
    ),
    "health_by_third_release": _health_by_third_release,
    "rss_by_third_release": lambda points: max(_ratios_by_third_release(points, rss_max_bytes), default=None),
    "by_pysyncobj": _by_baseline("pysyncobj"),
    "by_etcd": _by_baseline("etcd"),
}
"""The functions that compute the figures named in goals.toml."""
