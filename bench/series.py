"""Group the rounds of each point, and estimate the point's figures from all of them."""

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass
from typing import TypeVar

from bench.confidence import Estimate, estimate
from bench.summary import PointResult, mean_of

_SERVERS = {"cometbft-consents": 4, "cometbft": 4, "cometbft-latency": 4, "etcd": 3}
"""The default sizes of the baselines whose servers are separate processes."""
T = TypeVar("T")
Figure = Callable[[PointResult], float | None]
"""A function that reads one figure from one round, or returns None if the round did not measure it."""


def latency_ms(what: str) -> Figure:
    """Return the figure for a field of `Latency`, such as `p50_s`, in milliseconds."""
    return lambda point: None if point.latency is None else 1000 * float(getattr(point.latency, what))


def latency_timeline_ms(point: PointResult) -> list[tuple[float, float]]:
    """Return the median latency for each second of the window, in milliseconds."""
    return [(at_s, 1000 * latency_s) for at_s, latency_s in point.latency_timeline]


def cpu_us_per_tx(point: PointResult) -> float | None:
    """Return the CPU time per transaction and validator. For a baseline, this is the mean over its servers."""
    if point.servers_us_per_tx is not None:
        return point.servers_us_per_tx / (point.servers or _SERVERS.get(point.stage, 1))
    return mean_of(point.validators, "cpu_us_per_tx")


def servers_cpu_us_per_tx(point: PointResult) -> float | None:
    """Return the CPU time per transaction of all validators together, without the clients."""
    return point.servers_us_per_tx or sum(one.cpu_us_per_tx for one in point.validators if one) or None


def total_cpu_us_per_tx(point: PointResult) -> float | None:
    """Return the CPU time per transaction of all validators and all clients together."""
    servers = servers_cpu_us_per_tx(point)
    return servers + (point.clients_us_per_tx or 0.0) if servers else None


def rss_max_bytes(point: PointResult) -> float | None:
    """Return the peak resident memory of the largest validator."""
    return max((one.rss_max_bytes for one in point.validators if one), default=None)


FIGURES: dict[str, Figure] = {
    "throughput_tps": lambda point: point.throughput,
    "operations_per_s": lambda point: point.operations_per_s,
    "sent_tps": lambda point: point.send_rate,
    "latency_mean_ms": latency_ms("avg_s"),
    "latency_p50_ms": latency_ms("p50_s"),
    "latency_p95_ms": latency_ms("p95_s"),
    "latency_p99_ms": latency_ms("p99_s"),
    "proof_p50_ms": lambda point: None if point.proof_latency is None else 1000 * point.proof_latency.p50_s,
    "succeeded": lambda point: point.succ,
    "failed": lambda point: point.fail,
    "longest_gap_s": lambda point: point.longest_gap_s,
    "cpu_us_per_tx": cpu_us_per_tx,
    "sent_bytes_per_tx": lambda point: mean_of(point.validators, "sent_bytes_per_tx"),
    "written_bytes_per_tx": lambda point: mean_of(point.validators, "written_bytes_per_tx"),
    "transaction_bytes": lambda point: point.transaction_bytes,
}
"""The figures of the CSV files and plots, by column name."""


@dataclass(frozen=True, slots=True)
class Series:
    """The results of one point in all rounds."""

    rounds: Sequence[PointResult]

    @property
    def first(self) -> PointResult:
        """The first round, which stands for all of them where only the setup matters."""
        return self.rounds[0]

    def values(self, figure: Figure) -> list[float]:
        """Return a figure's value in each round that measured it."""
        return [value for point in self.rounds if (value := figure(point)) is not None]

    def estimate(self, figure: str | Figure) -> Estimate | None:
        """Estimate a figure, which may be given by its name in FIGURES. Return None if no round measured it."""
        return estimate(self.values(FIGURES[figure] if isinstance(figure, str) else figure))

    def timeline(self, of: Callable[[PointResult], Iterable[tuple[float, float]]]) -> list[tuple[float, Estimate]]:
        """Estimate a figure for each second of the window."""
        seconds = group((pair for point in self.rounds for pair in of(point)), lambda pair: pair[0])
        found = [(pairs[0][0], estimate([value for _, value in pairs])) for pairs in seconds]
        return sorted(((at_s, one) for at_s, one in found if one is not None), key=lambda pair: pair[0])

    def latency_cdf(self) -> list[tuple[float, float]]:
        """Return the distribution of the latencies of all rounds together, as (milliseconds, share) pairs."""
        latencies = [point.latency for point in self.rounds if point.latency is not None and point.latency.cdf]
        steps = sorted((value, one.count / len(one.cdf)) for one in latencies for value, _ in one.cdf)
        total, below, found = sum(one.count for one in latencies), 0.0, []
        for value, count in steps:
            below += count
            found.append((1000 * value, below / total))
        return found


def group(items: Iterable[T], key: Callable[[T], Hashable]) -> list[list[T]]:
    """Group items by a key, keeping the order in which the keys first appear."""
    groups: defaultdict[Hashable, list[T]] = defaultdict(list)
    for item in items:
        groups[key(item)].append(item)
    return list(groups.values())


def series_of(points: Iterable[PointResult]) -> list[Series]:
    """Return one series for each point of a run."""
    return [Series(rounds) for rounds in group(points, lambda point: point.name)]


def network_of(point: PointResult) -> str:
    """Describe a point's network in a few words. Return "" if its links had no emulation."""
    if point.wan is not None:
        return str(point.wan)
    return f"RTT {2 * point.one_way_ms:g} ms" if point.one_way_ms else ""  # Older results record only the delay.


def load_of(point: PointResult) -> str:
    """Describe a point's load in a few words."""
    if point.loop == "closed":
        return "closed loop" if point.in_flight is None else f"{point.in_flight:,} in flight"
    if point.load_of:
        return f"{point.load:.0%} of {point.load_of}"
    return f"{point.wanted_rate or 0:,g} tx/s offered" if point.load is None else f"{point.load:.0%} load"


def counterparts(ours: PointResult, points: Iterable[PointResult]) -> list[PointResult]:
    """Return the points at which other systems and releases had the same load as one of ours, in the same round."""
    return [one for one in points if (one.release or not one.n) and _experiment(one) == _experiment(ours)]


def _experiment(point: PointResult) -> tuple[object, ...]:
    size = point.n or point.servers or _SERVERS.get(point.stage)
    transactions = point.workload, point.operations, point.payload_bytes
    load = point.loop, point.in_flight, point.wanted_rate
    return point.round, size, transactions, load, network_of(point), bool(point.faults or point.catch_up)


def conditions_of(point: PointResult) -> dict[str, str]:
    """Describe everything but the stage's name that must be equal for two points to be the same experiment."""
    return {
        "system": point.release or ("p2pledger" if point.n else point.stage),
        "n": f"n={size}" if (size := point.n or point.servers) else "",
        "workload": point.workload,
        "operations": f"{point.operations} operations/tx" if point.operations > 1 else "",
        "payload": f"{point.payload_bytes:,} B payload" if point.payload_bytes else "",
        "load": load_of(point),
        "network": network_of(point),
        "settings": ", ".join(f"{key}={value}" for key, value in sorted((point.settings | point.parameters).items())),
        "method": "simulated" if point.is_simulated else "measured",
    }
