"""Compute a point's figures from the clients' timings and the validators' counters. README.md defines each figure."""

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from math import inf, nextafter

import msgspec

from bench.floor import Floor
from bench.load_plan import NEVER, OPEN_CODE, TARGET_CODE, ClientReport, Row
from bench.population import PlannedTransaction
from bench.procfs import Usage
from bench.scenario import Point, Stage
from bench.stats import cdf, longest_gap, median, per_second, quantile, ratio
from bench.validators import Counters, Sample
from p2pledger.primitives.errors import Code
from p2pledger.sim.wan import Wan

REST = "rest"
"""The phase for CPU time that no counter covers: TLS, framing, the client port, signing and the event loop."""
WARM_SHARE_LEAST = 0.25
"""If a closed loop runs out of transactions, the warm-up is excluded only if at least this share was sent after it."""
KEPT_UP_SHARE = 0.8
"""An open loop that completes a smaller share of what it sends has not reached a steady state."""
IN_FLIGHT_SHARE = 0.8
"""A closed loop that keeps a smaller share of its number in flight did not put that load on the system."""


class Latency(msgspec.Struct, frozen=True):
    """The latency statistics of one kind of reply, in seconds."""

    count: int
    min_s: float
    avg_s: float
    p50_s: float
    p95_s: float
    p99_s: float
    max_s: float
    cdf: list[tuple[float, float]] = []


class ValidatorFigures(msgspec.Struct, frozen=True):
    """One validator's figures for a whole load, from the idle chain before it to the idle chain after it."""

    executed: int
    cpu_us_per_tx: float
    phases_us_per_tx: dict[str, float]
    checks_per_signature: float
    """Transaction signatures verified, divided by the signatures of the executed transactions. The aim is exactly 1."""
    verify_share: float
    """The estimated share of CPU time spent on signatures: all verifications, times the floor's cost of one."""
    cpu_cores: float | None
    """The average number of cores in use during the window."""
    rss_max_bytes: int
    own_bytes: int | None
    """Resident memory after the load, without LMDB's memory maps."""
    sent_bytes_per_tx: float
    written_bytes_per_tx: float | None
    votes_per_tx: float | None = None
    """Consensus messages verified per transaction."""
    commits_per_tx: float | None = None
    """Durable writes to the ledger store per transaction."""
    engine_thread_us_per_tx: float | None = None
    """The CPU time of the engine's thread, which limits throughput however many cores there are."""


class CatchUp(msgspec.Struct, frozen=True):
    """The work that a validator did to catch up after being stopped."""

    executed: int
    seconds: float
    cpu_s: float

    @property
    def tx_per_cpu_s(self) -> float | None:
        return ratio(self.executed, self.cpu_s)


class FaultNote(msgspec.Struct, frozen=True):
    """A fault that was injected, with its time in seconds after the window started."""

    at_s: float
    text: str


class PointResult(msgspec.Struct, frozen=True, kw_only=True):
    """All results of one point, as stored in results.json."""

    stage: str
    n: int
    point: str
    workload: str
    operations: int
    loop: str
    wanted_rate: float | None
    load: float | None
    """The offered load, as a multiple of another point's throughput."""
    window_s: float
    succ: int
    fail: int
    fail_reasons: dict[str, int]
    retries: int
    send_rate: float
    throughput: float
    operations_per_s: float
    latency: Latency | None
    proof_latency: Latency | None
    by_kind: dict[str, int]
    timeline: list[tuple[float, float]]
    longest_gap_s: float
    faults: list[FaultNote]
    validators: list[ValidatorFigures | None]
    floor_before: Floor | None
    floor_after: Floor | None
    client_cpu_cores: float
    client_lateness_p99_s: float
    ran_dry: bool
    relay_cpu_s: float
    executed_before: int
    """Transactions on the chain when the load began."""
    rss_idle_bytes: int | None = None
    catch_up: CatchUp | None = None
    settings: dict[str, str | int] = {}
    one_way_ms: float = 0.0
    """The mean delay of the links between validators."""
    distance: str = ""
    """How links were delayed or cut: `relay` or `queue`. Empty if the links were direct."""
    caveat: str = ""
    servers_us_per_tx: float | None = None
    """For a baseline, the CPU time of all its servers per transaction."""
    release: str = ""
    """The p2pledger release that was measured. Empty for the current code."""
    lacks_native_code: bool = False
    """Whether the current code ran without the Rust extension."""
    round: int = 0
    """The round in which the point was measured, counted from 0."""
    seed: int | None = None
    """The round's random seed."""
    payload_bytes: int = 0
    transaction_bytes: float | None = None
    """The mean size of the signed transactions."""
    in_flight: int | None = None
    """The number of transactions in flight in a closed loop."""
    wan: Wan | None = None
    parameters: dict[str, str | int] = {}
    """The genesis parameters that the stage set."""
    latency_timeline: list[tuple[float, float]] = []
    """For each second of the window, the median latency of the transactions that began in it, in seconds."""
    servers: int | None = None
    """For a baseline whose size the scenario chose, the number of its nodes."""
    is_simulated: bool = False
    """Whether the figures come from `python -m bench simulate` and are in virtual time."""
    load_of: str = ""
    """The point to which `load` refers, as `STAGE/POINT`, if it belongs to another stage or system."""
    clients_us_per_tx: float | None = None
    """The CPU time of all load processes and their adapters per transaction."""
    mean_in_flight: float | None = None
    """The mean number of transactions that had been sent and not answered. Sessions send fewer to a busy node."""
    proofs: float = 0.0
    """The share of transactions for which the clients requested a proof."""
    missing_proofs: int = 0
    """The number of requested proofs, including those of the warm-up, that had not arrived after `drain_s`."""

    @property
    def name(self) -> str:
        """The point's name in tables: stage, number of validators and point."""
        size = self.n or self.servers
        name = f"{self.stage} n={size} {self.point}" if size else f"{self.stage} {self.point}"
        return f"{name} (simulated)" if self.is_simulated else name


def doubt_about(point: PointResult) -> str:
    """Return why a point's figures may not describe a steady state, or an empty string."""
    if point.faults:
        return ""
    if not point.throughput:
        return "no transaction completed in the window; lengthen `warm_up_s` and `duration_s`, or lower the load"
    if point.loop == "open" and point.throughput < KEPT_UP_SHARE * point.send_rate:
        return (
            f"sent {point.send_rate:,.0f} tx/s, but completed only {point.throughput:,.0f} tx/s; either the load is "
            "above the peak, or `warm_up_s` is shorter than the latency"
        )
    if point.in_flight and point.mean_in_flight and point.mean_in_flight < IN_FLIGHT_SHARE * point.in_flight:
        return (
            f"only {point.mean_in_flight:,.0f} of {point.in_flight:,} transactions were really in flight; either the "
            "nodes replied `busy`, or `warm_up_s` is too short for the loop to fill"
        )
    return ""


def doubt_about_proofs(point: PointResult) -> str:
    """Return why a point's proof latency is missing or too low, or an empty string."""
    if point.missing_proofs:
        return (
            f"{point.missing_proofs:,} of the requested proofs did not arrive, so the proof latency leaves out the "
            "slowest; lengthen `drain_s`, or lower the load"
        )
    if point.proofs and point.succ and point.proof_latency is None:
        return "no proof was requested for a transaction in the window; raise `proofs`, or lengthen `duration_s`"
    return ""


def doubts_about(point: PointResult) -> list[str]:
    """Return all reasons to distrust a point's figures."""
    return [doubt for doubt in (doubt_about(point), doubt_about_proofs(point)) if doubt]


def latency_of(values: Sequence[float]) -> Latency | None:
    """Summarise these latencies, or return None if there are none."""
    if not values:
        return None
    ordered = sorted(values)
    return Latency(
        len(ordered),
        ordered[0],
        sum(ordered) / len(ordered),
        quantile(ordered, 0.5),
        quantile(ordered, 0.95),
        quantile(ordered, 0.99),
        ordered[-1],
        cdf(ordered),
    )


class Window(msgspec.Struct, frozen=True):
    """The measured part of a load, in seconds after its start."""

    start_s: float
    end_s: float

    @property
    def length_s(self) -> float:
        return self.end_s - self.start_s

    def holds(self, moment_s: float) -> bool:
        """Tell whether a time lies in the window. The end is exclusive."""
        return self.start_s <= moment_s < self.end_s


def window_of(point: Point, reports: Sequence[ClientReport], rows: Sequence[Row]) -> tuple[Window, bool]:
    """Return the measurement window, and whether it ended early because a closed loop ran out of transactions.

    The window normally starts after the warm-up. If the warm-up used nearly all transactions, it is included: replies
    arrive one block at a time, so the remainder would show either none or a whole block within a millisecond.
    """
    start, end = point.warm_up_s, point.warm_up_s + point.duration_s
    dry = min((report.ran_dry_s for report in reports if report.ran_dry_s != NEVER), default=None)
    if dry is None or dry >= end:
        is_steady_loop = point.loop == "closed" and point.warm_up_s > 0 and not point.faults
        return _between_replies(Window(start, end), rows) if is_steady_loop else Window(start, end), False
    warm, whole = Window(start, dry), Window(0.0, max(dry, 1e-3))
    sent_warm, sent = (sum(window.holds(row.sent_s) for row in rows) for window in (warm, whole))
    return (warm if dry > start and sent_warm >= WARM_SHARE_LEAST * sent else whole), True


def _between_replies(window: Window, rows: Sequence[Row]) -> Window:
    """Move both ends of a window back to the last reply before them, so that it spans the time that its blocks took.

    It holds the same replies as before. With a block every two seconds, the throughput in a fixed window of eight would
    be off by up to a quarter. The end stays if it follows the longest gap of all, because that may be a stall.
    """
    replies = [row.done_s for row in rows if row.is_done]
    first, last = (max((at for at in replies if at < edge), default=NEVER) for edge in (window.start_s, window.end_s))
    if not NEVER < first < last:
        return window
    is_stalled = window.end_s - last > longest_gap(replies, first, last)
    return Window(nextafter(first, inf), window.end_s if is_stalled else nextafter(last, inf))


def began(row: Row, is_open: bool) -> float:
    """Return the time from which latency counts: the due time, or the send time in a closed loop that has none.

    A real closed loop makes a transaction due when an earlier one completes. Its wait for a busy session thus counts,
    as does its wait in another system's adapter.
    """
    return row.due_s if is_open or row.due_s else row.sent_s


def client_figures(
    rows: Sequence[Row], window: Window, is_open: bool, operations: Mapping[int, int]
) -> dict[str, object]:
    """Return the fields of a PointResult that come from the clients.

    Latency covers the transactions that began in the window. Throughput counts those that completed in it.
    """
    mine = [row for row in rows if window.holds(began(row, is_open))]
    good = [row for row in mine if row.is_done]
    failed = [row for row in mine if not row.is_done]
    done = [row for row in rows if row.is_done and window.holds(row.done_s)]
    sent = [row for row in rows if row.sent_s != NEVER and window.holds(row.sent_s)]
    return {
        "window_s": window.length_s,
        "succ": len(good),
        "fail": len(failed),
        "fail_reasons": dict(Counter(_reason(row) for row in failed)),
        "retries": sum(row.retries for row in mine),
        "send_rate": len(sent) / window.length_s,
        "throughput": len(done) / window.length_s,
        "operations_per_s": sum(operations.get(row.number, 1) for row in done) / window.length_s,
        "latency": latency_of([row.done_s - began(row, is_open) for row in good]),
        "proof_latency": latency_of([row.proven_s - began(row, is_open) for row in good if row.proven_s != NEVER]),
        "mean_in_flight": sum(_in_flight_s(row, window) for row in rows) / window.length_s,
        "by_kind": dict(Counter(row.kind for row in done)),
        "timeline": per_second([row.done_s for row in rows if row.is_done], window.start_s, window.end_s),
        "longest_gap_s": longest_gap([row.done_s for row in rows if row.is_done], window.start_s, window.end_s),
        "latency_timeline": _latency_by_second(good, window, is_open),
    }


def _in_flight_s(row: Row, window: Window) -> float:
    """Return for how much of the window a transaction had been sent and not answered."""
    if row.sent_s == NEVER:
        return 0.0
    end_s = window.end_s if row.done_s == NEVER else min(row.done_s, window.end_s)
    return max(0.0, end_s - max(row.sent_s, window.start_s))


def clients_us_per_tx(reports: Sequence[ClientReport], rows: Sequence[Row]) -> float | None:
    """Return the CPU time that the clients spent for each successful transaction."""
    return ratio(1e6 * sum(report.cpu_s for report in reports), sum(row.is_done for row in rows))


def _latency_by_second(rows: Sequence[Row], window: Window, is_open: bool) -> list[tuple[float, float]]:
    by_second: defaultdict[int, list[float]] = defaultdict(list)
    for row in rows:
        by_second[int(began(row, is_open) - window.start_s)].append(row.done_s - began(row, is_open))
    return [(float(second), median(latencies)) for second, latencies in sorted(by_second.items())]


def setup_fields(stage: Stage, n: int, point: Point, planned: Sequence[PlannedTransaction]) -> dict[str, object]:
    """Return the fields of a PointResult that say what was run."""
    return {
        "stage": stage.name,
        "n": n,
        "point": point.name,
        "workload": point.workload or stage.workload_name,
        "operations": point.operations,
        "loop": point.loop,
        "load": point.load,
        "load_of": point.outside_reference,
        "payload_bytes": point.payload_bytes,
        "transaction_bytes": ratio(sum(len(one.data) for one in planned), len(planned)),
        "in_flight": point.in_flight if point.loop == "closed" else None,
        "settings": dict(stage.settings),
        "parameters": dict(stage.parameters),
        "wan": stage.wan,
        "one_way_ms": stage.wan.mean_one_way_ms(n) if stage.wan else 0.0,
    }


def _reason(row: Row) -> str:
    if row.code == OPEN_CODE:
        return "unanswered"
    if row.code == TARGET_CODE:
        return "refused"
    return Code(row.code).name if row.code in Code.__members__.values() else f"code {row.code}"


def validator_figures(
    before: Sequence[Counters | None],
    after: Sequence[Counters | None],
    samples: Sequence[Sample],
    signatures: float,
    verify_us: float,
) -> list[ValidatorFigures | None]:
    """Return each validator's figures, or None for one that did not run throughout the load.

    `signatures` is the average number of signatures per transaction in this load.
    """
    found: list[ValidatorFigures | None] = []
    for seat, (one, other) in enumerate(zip(before, after, strict=True)):
        seen = [sample.usages[seat] for sample in samples]
        found.append(
            None if one is None or other is None else _figures(one, other, samples, seen, signatures, verify_us)
        )
    return found


def _figures(
    before: Counters,
    after: Counters,
    samples: Sequence[Sample],
    seen: Sequence[Usage | None],
    signatures: float,
    verify_us: float,
) -> ValidatorFigures | None:
    executed = after.executed - before.executed
    cpu_s = after.cpu_s - before.cpu_s
    if executed <= 0 or cpu_s <= 0:  # It was restarted during the load, or executed nothing.
        return None
    phases = {name: after.phases_s.get(name, 0.0) - before.phases_s.get(name, 0.0) for name in after.phases_s}
    checked = {kind: after.signatures[kind] - before.signatures.get(kind, 0) for kind in after.signatures}
    written = None
    if before.written_bytes is not None and after.written_bytes is not None:
        written = (after.written_bytes - before.written_bytes) / executed
    phases[REST] = max(0.0, cpu_s - sum(phases.values()))
    return ValidatorFigures(
        executed=executed,
        cpu_us_per_tx=1e6 * cpu_s / executed,
        phases_us_per_tx={name: 1e6 * spent / executed for name, spent in phases.items()},
        checks_per_signature=(checked.get("transaction", 0) + checked.get("submission", 0)) / (executed * signatures),
        verify_share=sum(checked.values()) * verify_us / 1e6 / cpu_s,
        cpu_cores=_cores(samples, seen),
        rss_max_bytes=max([after.rss_bytes, *(one.rss_bytes for one in seen if one is not None)]),
        own_bytes=None if after.map_bytes is None else after.rss_bytes - after.map_bytes,
        sent_bytes_per_tx=(after.sent_bytes - before.sent_bytes) / executed,
        written_bytes_per_tx=written,
        votes_per_tx=checked.get("vote", 0) / executed,
        engine_thread_us_per_tx=1e6 * (after.engine_thread_s - before.engine_thread_s) / executed or None,
        commits_per_tx=(after.commits - before.commits) / executed,
    )


def _cores(samples: Sequence[Sample], seen: Sequence[Usage | None]) -> float | None:
    alive = [(sample.at, one.cpu_s) for sample, one in zip(samples, seen, strict=True) if one is not None]
    if len(alive) < 2 or len(alive) < len(samples) or alive[-1][0] <= alive[0][0]:
        return None
    return (alive[-1][1] - alive[0][1]) / (alive[-1][0] - alive[0][0])


def mean_of(figures: Sequence[ValidatorFigures | None], what: str) -> float | None:
    """Return the mean of a figure over the validators that have it."""
    values = [getattr(one, what) for one in figures if one is not None and getattr(one, what) is not None]
    return sum(values) / len(values) if values else None


def mean_phases(figures: Sequence[ValidatorFigures | None]) -> dict[str, float]:
    """Return the CPU microseconds per transaction in each phase, averaged over the validators."""
    present = [one for one in figures if one is not None]
    names = list(dict.fromkeys(name for one in present for name in one.phases_us_per_tx))
    return {name: sum(one.phases_us_per_tx.get(name, 0.0) for one in present) / len(present) for name in names}
