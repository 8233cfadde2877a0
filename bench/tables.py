"""Build result tables, and format them for a terminal or as Markdown."""

from collections.abc import Sequence

from bench.confidence import Estimate, Ratio, ratio_interval
from bench.curves import offered
from bench.goals import Verdict, floor_of, latency_unit_ms, outside_us
from bench.series import (
    FIGURES,
    Figure,
    conditions_of,
    counterparts,
    group,
    latency_ms,
    load_of,
    rss_max_bytes,
    series_of,
    servers_cpu_us_per_tx,
    total_cpu_us_per_tx,
)
from bench.stats import median, ratio
from bench.summary import PointResult, mean_of, mean_phases
from p2pledger.sim.wan import Wan

Table = tuple[tuple[str, ...], list[tuple[str, ...]]]
"""Column headings and rows."""
MISSING = "–"
CALIPER = (
    "Name",
    "Succ",
    "Fail",
    "Send Rate (TPS)",
    "Max Latency (s)",
    "Min Latency (s)",
    "Avg Latency (s)",
    "Throughput (TPS)",
)


def number(value: float | None, digits: int = 2) -> str:
    """Format a number with thousands separators, or return a dash if it was not measured."""
    return MISSING if value is None else f"{value:,.{digits}f}"


def interval(found: Estimate | None, digits: int = 0) -> str:
    """Format a mean, followed by half the width of its confidence interval if it has one."""
    if found is None:
        return MISSING
    return number(found.mean, digits) + ("" if found.error is None else f" ± {number(found.error, digits)}")


def summary(points: Sequence[PointResult]) -> Table:
    """Tabulate the main figures of each point, as means over all rounds with 95% confidence intervals."""
    heads = ("Name", "rounds", "tx/s", "p50 ms", "p99 ms", "CPU µs/tx", "longest gap s", "failed")
    figures = ("throughput_tps", "latency_p50_ms", "latency_p99_ms", "cpu_us_per_tx")
    rows: list[tuple[str, ...]] = []
    for series in series_of(points):
        cells = [interval(series.estimate(figure)) for figure in figures]
        gap, failed = interval(series.estimate("longest_gap_s"), 2), sum(one.fail for one in series.rounds)
        rows.append((series.first.name, str(len(series.rounds)), *cells, gap, str(failed)))
    return heads, rows


def round_trips(wan: Wan) -> Table:
    """Tabulate a network's round-trip times in ms."""
    rows = [(name, *(f"{rtt:g}" for rtt in row)) for name, row in zip(wan.region_names, wan.matrix, strict=True)]
    return ("RTT, ms", *wan.region_names), rows


def row_name(point: PointResult, points: Sequence[PointResult]) -> str:
    """Return a point's name, followed by its round if the run has several."""
    return f"{point.name}, round {point.round}" if any(one.round for one in points) else point.name


def caliper(points: Sequence[PointResult]) -> Table:
    """Return a table with the same columns as Hyperledger Caliper's, for comparison with published results."""
    rows: list[tuple[str, ...]] = []
    for one in points:
        seen = one.latency
        latencies = (None, None, None) if seen is None else (seen.max_s, seen.min_s, seen.avg_s)
        counts = (row_name(one, points), str(one.succ), str(one.fail), number(one.send_rate, 1))
        rows.append((*counts, *(number(value) for value in latencies), number(one.throughput, 1)))
    return CALIPER, rows


def latencies(points: Sequence[PointResult]) -> Table:
    """Tabulate the latency to the durable reply and to the verified proof, and the client's own lateness, in ms."""
    heads = ("Name", "p50", "p95", "p99", "p50 ÷ unit", "proof p50", "proof p99", "client late p99")
    rows: list[tuple[str, ...]] = []
    for one in points:
        durable, proof, unit = one.latency, one.proof_latency, latency_unit_ms(one)
        p50 = None if durable is None else 1000 * durable.p50_s
        rows.append(
            (
                row_name(one, points),
                number(p50, 0),
                number(None if durable is None else 1000 * durable.p95_s, 0),
                number(None if durable is None else 1000 * durable.p99_s, 0),
                number(None if p50 is None or not unit else p50 / unit, 1),
                number(None if proof is None else 1000 * proof.p50_s, 0),
                number(None if proof is None else 1000 * proof.p99_s, 0),
                number(1000 * one.client_lateness_p99_s, 0) if one.loop == "open" else MISSING,
            )
        )
    return heads, rows


def resources(points: Sequence[PointResult]) -> Table:
    """Tabulate what a transaction costs each validator, next to the floor of the same run."""
    heads = (
        "Name",
        "floor tx/s",
        "÷ floor",
        "verify µs",
        "CPU µs/tx",
        "engine thread µs/tx",
        "outside µs/tx",
        "checks/signature",
        "cores/validator",
        "client cores",
        "RSS MiB",
        "without map",
        "written B/tx",
        "sent B/tx",
    )
    rows: list[tuple[str, ...]] = []
    for one in points:
        floor, validators = floor_of(one), one.validators
        rss, own = mean_of(validators, "rss_max_bytes"), mean_of(validators, "own_bytes")
        rows.append(
            (
                row_name(one, points),
                number(floor.tps if floor else None, 0),
                number(one.throughput / floor.tps if floor else None),
                number(floor.verify_us if floor else None, 1),
                number(mean_of(validators, "cpu_us_per_tx"), 1),
                number(mean_of(validators, "engine_thread_us_per_tx"), 1),
                number(outside_us(one), 1),
                number(mean_of(validators, "checks_per_signature"), 3),
                number(mean_of(validators, "cpu_cores")),
                number(one.client_cpu_cores),
                number(None if rss is None else rss / 1024**2, 0),
                number(None if own is None else own / 1024**2, 0),
                number(mean_of(validators, "written_bytes_per_tx"), 0),
                number(mean_of(validators, "sent_bytes_per_tx"), 0),
            )
        )
    return heads, rows


def peaks(points: Sequence[PointResult]) -> Table:
    """Tabulate the absolute figures at peak load."""
    heads = ("Closed loop", "tx/s", "p50 ms", "p99 ms", "CPU µs/tx", "memory MiB")
    rows: list[tuple[str, ...]] = []
    for one in points:
        if one.loop != "closed" or not one.validators or one.latency is None:
            continue
        own = mean_of(one.validators, "own_bytes")
        times = (number(1000 * one.latency.p50_s, 0), number(1000 * one.latency.p99_s, 0))
        cost = number(mean_of(one.validators, "cpu_us_per_tx"), 0)
        memory = number(None if own is None else own / 1024**2, 0)
        rows.append((row_name(one, points), number(one.throughput, 0), *times, cost, memory))
    return heads, rows


def systems(points: Sequence[PointResult]) -> Table:
    """Tabulate every system's absolute figures side by side, as medians over the rounds with their ranges."""
    figures: dict[str, Figure] = {
        "tx/s": lambda point: point.throughput,
        "p50 ms": latency_ms("p50_s"),
        "p99 ms": latency_ms("p99_s"),
        "CPU µs/tx, all processes": total_cpu_us_per_tx,
        "of which clients": lambda point: point.clients_us_per_tx,
        "without clients": servers_cpu_us_per_tx,
    }
    rows = [(one.first.name, *(_range(one.values(figure)) for figure in figures.values())) for one in series_of(points)]
    return ("Median (range)", *figures), rows


def side_by_side(points: Sequence[PointResult]) -> Table:
    """Tabulate throughput against latency as the load grows, for every load that another system had too.

    Each cell is the median over the rounds, with its range. A ratio is first taken within each round.
    """
    figures = FIGURES["throughput_tps"], latency_ms("p50_s"), latency_ms("p99_s"), _mean_in_flight, _rss_max_mib
    ours = series_of(one for one in points if one.n and not one.release)
    rows: list[tuple[str, ...]] = []
    for series in (one for stage in group(ours, lambda one: one.first.stage) for one in sorted(stage, key=offered)):
        by_round = {one.round: one for one in series.rounds}
        others = series_of(other for one in series.rounds for other in counterparts(one, points))
        for system in (series, *others) if others else ():
            ratios = [
                [found for one in system.rounds if (found := ratio(figure(by_round[one.round]), figure(one)))]
                for figure in figures[:2]
            ]
            rows.append(
                (
                    f"{series.first.stage} n={series.first.n}, {load_of(series.first)}",
                    conditions_of(system.first)["system"],
                    *(_range(system.values(figure)) for figure in figures),
                    *("" if system is series else _range(values, 2) for values in ratios),
                )
            )
    return (
        "Load",
        "System",
        "tx/s",
        "p50 ms",
        "p99 ms",
        "really in flight",
        "peak RSS MiB",
        "our tx/s ÷ theirs",
        "our p50 ÷ theirs",
    ), rows


def ratios(points: Sequence[PointResult]) -> Table:
    """Tabulate our figures divided by each other system's at the same load, with 95% confidence intervals."""
    figures: dict[str, Figure] = {
        "tx/s": FIGURES["throughput_tps"],
        "p50": latency_ms("p50_s"),
        "p99": latency_ms("p99_s"),
        "CPU/tx with clients": total_cpu_us_per_tx,
        "CPU/tx without clients": servers_cpu_us_per_tx,
    }
    rows: list[tuple[str, ...]] = []
    for series in series_of(one for one in points if one.n and not one.release):
        ours = {one.round: one for one in series.rounds}
        for system in series_of(other for one in series.rounds for other in counterparts(one, points)):
            values = [[ratio(of(ours[one.round]), of(one)) for one in system.rounds] for of in figures.values()]
            cells = [ratio_range(ratio_interval([*filter(None, one)])) if all(one) else MISSING for one in values]
            rows.append((series.first.name, conditions_of(system.first)["system"], str(len(system.rounds)), *cells))
    return ("Ours ÷ theirs (95% interval)", "System", "rounds", *figures), rows


def ratio_range(found: Ratio | None) -> str:
    """Format a ratio, followed by its confidence interval if it has one."""
    if found is None:
        return MISSING
    return number(found.mean) + ("" if found.interval is None else f" ({' to '.join(map(number, found.interval))})")


def _mean_in_flight(point: PointResult) -> float | None:
    return point.mean_in_flight


def _rss_max_mib(point: PointResult) -> float | None:
    return ratio(rss_max_bytes(point), 1024**2)


def _range(values: Sequence[float], digits: int = 0) -> str:
    """Format the median of some values, followed by their range if there are several."""
    spread = f" ({number(min(values), digits)} to {number(max(values), digits)})" if len(values) > 1 else ""
    return number(median(values) if values else None, digits) + spread


def phases(points: Sequence[PointResult]) -> Table:
    """Tabulate the CPU microseconds per transaction and validator, by phase."""
    measured = [(row_name(one, points), found) for one in points if (found := mean_phases(one.validators))]
    names = list(dict.fromkeys(name for _, found in measured for name in found))
    return ("Name", *names), [(name, *(number(found.get(one), 1) for one in names)) for name, found in measured]


def goals(verdicts: Sequence[Verdict]) -> Table:
    """Tabulate each goal with its bounds and this run's result."""
    heads = ("Goal", "Measure", "Must", "Aim", "This run", "Verdict")
    rows: list[tuple[str, ...]] = []
    for one in verdicts:
        goal = one.goal
        sign, unit = "≥" if goal.least else "≤", f" {goal.unit}" if goal.unit else ""
        value = MISSING if one.value is None else f"{number(one.value)}{unit}"
        must = MISSING if goal.must is None else f"{sign} {goal.must:g}{unit}"
        aim = MISSING if goal.aim is None else f"{goal.aim:g}{unit}"
        rows.append((goal.id, goal.measure, must, aim, value, one.word))
    return heads, rows


def markdown(table: Table) -> str:
    """Format a table as Markdown."""
    heads, rows = table
    heads, *rows = (tuple(cell.replace("|", r"\|") for cell in row) for row in (heads, *rows))
    lines = ["| " + " | ".join(heads) + " |", "|" + "|".join([" --- ", *[" ---: "] * (len(heads) - 1)]) + "|"]
    return "\n".join([*lines, *("| " + " | ".join(row) + " |" for row in rows)]) + "\n"


def plain(table: Table) -> str:
    """Format a table as plain text, with the first column aligned left and the others right."""
    heads, rows = table
    widths = [max(len(row[i]) for row in (heads, *rows)) for i in range(len(heads))]

    def line(row: Sequence[str]) -> str:
        first, *others = (
            cell.ljust(width) if not i else cell.rjust(width)
            for i, (cell, width) in enumerate(zip(row, widths, strict=True))
        )
        return "  ".join([first, *others]).rstrip()

    return "\n".join([line(heads), *map(line, rows)]) + "\n"
