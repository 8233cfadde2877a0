"""Draw the plots of a run as PDF, SVG and PNG. This is the only module that needs matplotlib (the `bench` extra).

Every mark is a mean over all rounds, and its error bar is the 95% confidence interval. curves.py chooses the curves.
"""

import math
import statistics
import textwrap
from collections.abc import Callable, Sequence
from itertools import pairwise
from pathlib import Path
from typing import Any

from bench.confidence import Estimate
from bench.curves import Curve, labels, load_curves, sweeps
from bench.goals import is_plain, outside_us
from bench.series import Series, conditions_of, group, latency_timeline_ms, network_of, series_of
from bench.summary import PointResult, mean_phases

Points = Sequence[PointResult]
Draw = Callable[[Any, Points], bool]
"""A function that draws into a figure, and returns False if the run has no data for its plot."""

COLOURS = ("#0072B2", "#D55E00", "#009E73", "#CC79A7", "#E69F00", "#56B4E9", "#000000", "#999999")
"""Colours that readers with colour blindness can tell apart. The markers do the same in greyscale."""
MARKERS = "os^Dv<>PX"
STYLE: Any = {
    "font.size": 8,
    "axes.titlesize": 8,
    "figure.titlesize": 9,
    "legend.fontsize": 7,
    "legend.frameon": False,
    "axes.grid": True,
    "axes.axisbelow": True,
    "grid.alpha": 0.3,
    "axes.spines.top": False,
    "axes.spines.right": False,
    "lines.linewidth": 1.2,
    "lines.markersize": 4,
    "errorbar.capsize": 2,
    "text.parse_math": False,  # Labels contain the user's names.
    "pdf.fonttype": 42,  # Publishers reject the default Type 3 fonts.
    "svg.hashsalt": "p2pledger",  # With no dates either, the same results give the same files.
}
FORMATS: dict[str, dict[str, None]] = {"pdf": {"CreationDate": None}, "svg": {"Date": None}, "png": {}}
AXIS_LABELS = {
    "throughput_tps": "throughput (tx/s)",
    "latency_p50_ms": "median latency (ms)",
    "latency_p99_ms": "99th percentile latency (ms)",
    "cpu_us_per_tx": "CPU per tx and validator (µs)",
}
GUARANTEES = {"pysyncobj": "crash faults only", "etcd": "crash faults only", "postgres": "not replicated"}


def draw_all(points: Points, folder: Path) -> list[str]:
    """Draw every plot that the run has data for, and return their names. Raise ImportError without matplotlib."""
    import matplotlib
    from matplotlib.figure import Figure

    drawn = []
    folder.mkdir(exist_ok=True)
    with matplotlib.rc_context(STYLE):
        for name, (size, draw) in PLOTS.items():
            figure = Figure(figsize=size, layout="constrained")
            if draw(figure, points):
                for kind, metadata in FORMATS.items():
                    figure.savefig(folder / f"{name}.{kind}", dpi=150, metadata=metadata)
                drawn.append(name)
    return drawn


def latency_throughput(figure: Any, points: Points) -> bool:
    """Plot the median and the 99th percentile of the latency against throughput, as the load grows."""
    curves = [curve for curve in load_curves(points) if _has(curve, "latency_p50_ms")]
    if not curves:
        return False
    for axes, y in zip(figure.subplots(1, 2, sharey=True), ("latency_p50_ms", "latency_p99_ms"), strict=True):
        for number, curve in enumerate(curves):
            _line(axes, number, [(one.estimate("throughput_tps"), one.estimate(y)) for one in curve.points])
        axes.set(xlabel=AXIS_LABELS["throughput_tps"], ylabel=AXIS_LABELS[y], xlim=(0, None))
    _scale_y(figure.axes[0], [value for axes in figure.axes for value in _plotted(axes)])
    _finish(figure, "Latency against throughput", curves)
    return True


def scaling(figure: Any, points: Points) -> bool:
    """Plot throughput, latency and CPU time against the number of validators."""
    curves = list(sweeps(points, "n", _size))
    return _sweep(figure, "Scaling", curves, _size, "validators")


def payload(figure: Any, points: Points) -> bool:
    """Plot throughput, latency and CPU time against the size of the payload."""
    curves = list(sweeps(points, "payload", _payload_bytes))
    return _sweep(figure, "Payload size", curves, _payload_bytes, "payload (bytes)")


def _size(point: PointResult) -> int:
    return point.n or point.servers or 0


def _payload_bytes(point: PointResult) -> int:
    return point.payload_bytes


def _sweep(figure: Any, title: str, curves: Sequence[Curve], x: Callable[[PointResult], int], x_label: str) -> bool:
    if not curves:
        return False
    panels = [y for y in ("throughput_tps", "latency_p50_ms", "cpu_us_per_tx") if any(_has(one, y) for one in curves)]
    has_peaks = any(curve.points[0].first.loop == "closed" for curve in curves)
    ticks = sorted({x(series.first) for curve in curves for series in curve.points})
    for axes, y in zip(figure.subplots(1, len(panels), sharex=True, squeeze=False)[0], panels, strict=True):
        for number, curve in enumerate(curves):
            if y == "throughput_tps" and has_peaks and curve.points[0].first.loop == "open":
                continue  # It would only repeat the offered rate.
            _line(axes, number, [(Estimate(x(one.first), None, 1), one.estimate(y)) for one in curve.points])
        axes.set(xlabel=x_label, ylabel=AXIS_LABELS[y])
        if min(b - a for a, b in pairwise(ticks)) >= (ticks[-1] - ticks[0]) / 16:
            axes.set_xticks(ticks)
        _scale_y(axes, _plotted(axes))
    _finish(figure, title, curves)
    return True


def latency_cdf(figure: Any, points: Points) -> bool:
    """Plot the latency distribution of each open loop without faults. A closed loop would only show its own queue."""
    curves = _singly([one for one in points if one.loop == "open" and not one.faults and one.latency is not None])
    if not curves:
        return False
    axes = figure.subplots()
    for number, curve in enumerate(curves):
        steps = curve.points[0].latency_cdf()
        style = _style(number) | {"markevery": 0.2}
        axes.plot([ms for ms, _ in steps], [share for _, share in steps], drawstyle="steps-post", **style)
    axes.set(xlabel="latency (ms)", ylabel="share of transactions", xscale="log", ylim=(0, 1.02))
    _plain_ticks(axes.xaxis)
    _finish(figure, "Distribution of latencies", curves, "all rounds together")
    return True


def fault_time_line(figure: Any, points: Points) -> bool:
    """Plot throughput and latency for each second, with the faults marked, in one row per point that has faults."""
    disturbed = series_of(one for one in points if one.faults)
    if not disturbed:
        return False
    figure.set_size_inches(7, 0.6 + 1.9 * len(disturbed))
    for (left, right), series in zip(figure.subplots(len(disturbed), 2, squeeze=False), disturbed, strict=True):
        _timeline(left, series, series.timeline(lambda point: point.timeline))
        _timeline(right, series, series.timeline(latency_timeline_ms))
        left.set(ylabel="completed (tx/s)", xlabel="time of completion (s)")
        right.set(ylabel=AXIS_LABELS["latency_p50_ms"], xlabel="time of submission (s)")
        left.set_title(", ".join(filter(None, (series.first.name, network_of(series.first)))), loc="left")
    _title(figure, "Timeline through faults", "", disturbed)
    return True


def _timeline(axes: Any, series: Series, seconds: Sequence[tuple[float, Estimate]]) -> None:
    found = dict(seconds)
    edges = range(math.ceil(max(found, default=0)) + 2)
    marks = [found.get(at_s) for at_s in edges[:-1]]
    axes.stairs([one.mean if one else math.nan for one in marks], edges, baseline=None, color=COLOURS[0], linewidth=1.2)
    for at_s, one in seconds:
        if one.error:
            axes.fill_between((at_s, at_s + 1), one.low, one.high, color=COLOURS[0], alpha=0.2, linewidth=0)
    for notes in zip(*(point.faults for point in series.rounds), strict=False):
        at_s = statistics.fmean(note.at_s for note in notes)
        axes.axvline(at_s, color=COLOURS[1], linestyle=":")
        where = {"xycoords": ("data", "axes fraction"), "xytext": (-2, 2), "textcoords": "offset points"}
        axes.annotate(notes[0].text.partition(":")[0], (at_s, 0), rotation=90, ha="right", va="bottom", size=7, **where)
    axes.set_ylim(0, 1.1 * axes.get_ylim()[1])


def growth(figure: Any, points: Points) -> bool:
    """Plot the CPU time per transaction against the length of the chain, from closed loops of the same kind."""
    plain = _singly([one for one in points if one.loop == "closed" and one.operations == 1 and is_plain(one)])
    curves = []
    for alike in group(plain, lambda curve: tuple(curve.conditions[key] for key in ("workload", "n", "load"))):
        chain = sorted((one.points[0] for one in alike), key=lambda series: series.first.executed_before)
        if chain[-1].first.executed_before > 10 * max(1, chain[0].first.executed_before):
            curves.append(Curve(chain, alike[0].conditions))
    if not curves:
        return False
    axes = figure.subplots()
    for number, curve in enumerate(curves):
        marks = [(one.estimate(lambda point: point.executed_before), one.estimate(outside_us)) for one in curve.points]
        _line(axes, number, marks)
    axes.set(
        xlabel="transactions on the chain", ylabel="CPU outside verification (µs/tx)", xscale="log", ylim=(0, None)
    )
    _plain_ticks(axes.xaxis)
    _finish(figure, "Growth", curves)
    return True


def cpu_phases(figure: Any, points: Points) -> bool:
    """Plot a validator's CPU time by phase at peak load."""
    closed = series_of(one for one in points if one.loop == "closed" and not one.faults and mean_phases(one.validators))
    if not closed:
        return False
    phases = [mean_phases([one for point in series.rounds for one in point.validators]) for series in closed]
    figure.set_size_inches(7, 1.6 + 0.25 * len(closed))
    axes, names, left = figure.subplots(), [series.first.name for series in closed], [0.0] * len(closed)
    for number, phase in enumerate(dict.fromkeys(phase for found in phases for phase in found)):
        values = [found.get(phase, 0.0) for found in phases]
        if any(values):
            axes.barh(names, values, left=left, label=phase, color=COLOURS[number % len(COLOURS)])
        left = [one + value for one, value in zip(left, values, strict=True)]
    totals = [series.estimate("cpu_us_per_tx") for series in closed]
    axes.errorbar(left, names, xerr=_bars(totals), fmt="none", color="black")
    axes.invert_yaxis()
    axes.set(xlabel=AXIS_LABELS["cpu_us_per_tx"], xlim=(0, None))
    figure.legend(loc="outside lower center", ncols=4)
    _title(figure, "CPU time by phase", "closed loops", closed)
    return True


def systems(figure: Any, points: Points) -> bool:
    """Plot the peak throughput of the baselines, next to ours with the same workload and network."""
    peaks = series_of(one for one in points if one.loop == "closed" and not one.faults and one.catch_up is None)
    baselines = [series for series in peaks if not series.first.n]
    # A system's first closed loop is its peak. Later ones are further points of its curve, or other workloads.
    others = [members[0] for members in group(baselines, lambda one: (one.first.stage, one.first.servers))]
    if not others:
        return False

    def kind(point: PointResult) -> tuple[object, ...]:
        return point.workload, point.operations, point.payload_bytes, network_of(point), point.settings

    ours = [one for one in peaks if one.first.n and any(kind(one.first) == kind(other.first) for other in others)]
    sizes = {series.first.servers or 4 for series in others}
    comparable = group((one for one in ours if one.first.n in sizes), lambda one: (one.first.n, one.first.release))
    ours = [members[0] for members in comparable] or ours[:1]
    shown = [*ours, *others]
    found = [series.estimate("throughput_tps") for series in shown]
    figure.set_size_inches(5, 1.2 + 0.45 * len(shown))
    axes = figure.subplots()
    colours = [COLOURS[0]] * len(ours) + [COLOURS[-1]] * len(others)
    means = [one.mean if one else 0.0 for one in found]
    networks = {network_of(series.first) for series in shown}
    shared = networks.pop() if len(networks) == 1 else ""
    axes.barh([_system_label(series.first, shared) for series in shown], means, xerr=_bars(found), color=colours)
    axes.invert_yaxis()
    axes.set_xlabel(AXIS_LABELS["throughput_tps"])
    _title(figure, "Peak throughput", shared, shown)
    return True


def _system_label(point: PointResult, shared_network: str) -> str:
    conditions = conditions_of(point)
    name = " ".join(filter(None, (conditions["system"], conditions["n"])))
    network = "" if shared_network else conditions["network"]
    return "\n".join(filter(None, (name, "" if point.n else GUARANTEES.get(point.stage), network)))


# Shared parts


def _singly(points: Points) -> list[Curve]:
    """Make each point a curve of its own."""
    return [Curve([one], conditions_of(one.first) | {"stage": one.first.name}) for one in series_of(points)]


def _has(curve: Curve, figure: str) -> bool:
    return any(series.estimate(figure) for series in curve.points)


def _style(number: int) -> dict[str, object]:
    dashes = ("-", "--", ":")[number // len(COLOURS) % 3]
    return {"color": COLOURS[number % len(COLOURS)], "marker": MARKERS[number % len(MARKERS)], "linestyle": dashes}


def _line(axes: Any, number: int, marks: Sequence[tuple[Estimate | None, Estimate | None]]) -> None:
    """Draw the curve with this number through the (x, y) marks that were measured."""
    xs, ys = [x for x, y in marks if x and y], [y for x, y in marks if x and y]
    means = [x.mean for x in xs], [y.mean for y in ys]
    axes.errorbar(*means, _bars(ys), _bars(xs), fmt="none", color=_style(number)["color"], linewidth=0.7, alpha=0.7)
    axes.plot(*means, gid="mean", **_style(number))


def _bars(estimates: Sequence[Estimate | None]) -> list[list[float]] | None:
    """Return the lengths of the error bars below and above each mean, or None if no estimate has an interval."""
    errors = [(one.mean, one.error) if one and one.error is not None else (math.nan, math.nan) for one in estimates]
    if all(math.isnan(error) for _, error in errors):
        return None
    return [[min(mean, error) for mean, error in errors], [error for _, error in errors]]


def _plotted(axes: Any) -> list[float]:
    return [value for line in axes.lines if line.get_gid() == "mean" for value in line.get_ydata()]


def _scale_y(axes: Any, means: Sequence[float]) -> None:
    """Start the y axis at 0, or make it logarithmic if the means span so much that small ones would vanish."""
    if min(means) > 0 and max(means) > 20 * min(means):
        axes.set(yscale="log", ylim=(min(means) / 2, max(means) * 2))
        _plain_ticks(axes.yaxis)
    else:
        axes.set_ylim(0, 1.05 * axes.get_ylim()[1])


def _plain_ticks(axis: Any) -> None:
    """Label a logarithmic axis with plain numbers: 1, 2 and 5 times the powers of ten, if there is room."""
    low, high = axis.get_view_interval()
    steps = "125" if high < 1_000 * low else "1"
    axis.set_major_formatter(lambda value, _: f"{value:,.10g}")
    axis.set_minor_formatter(lambda value, _: f"{value:,.10g}" if high < 3 * low or f"{value:e}"[0] in steps else "")


def _finish(figure: Any, title: str, curves: Sequence[Curve], method: str = "") -> None:
    """Add the title with the conditions that all curves share, and a legend with those that differ."""
    from matplotlib.lines import Line2D

    shared, names = labels(curves)
    if len(curves) > 1:
        width, height = figure.get_size_inches()
        columns = max(1, min(len(names), int(17 * width / (8 + max(map(len, names))))))
        figure.set_size_inches(width, height + 0.15 * math.ceil(len(names) / columns))
        handles = [Line2D([], [], **_style(number)) for number in range(len(names))]  # type: ignore[arg-type, unused-ignore]
        figure.legend(handles, names, loc="outside lower center", ncols=columns)
    _title(figure, title, shared, [series for curve in curves for series in curve.points], method)


def _title(figure: Any, title: str, conditions: str, shown: Sequence[Series], method: str = "") -> None:
    fewest, most = (pick(len(series.rounds) for series in shown) for pick in (min, max))
    rounds = f"{most}" if fewest == most else f"{fewest} to {most}"
    method = method or (f"mean of {rounds} rounds, 95% confidence intervals" if most > 1 else "one round")
    if any(series.first.is_simulated for series in shown):
        title = f"{title} (SIMULATED, virtual time)"
        for axes in figure.axes:  # So that a panel that is cropped from the figure still says so.
            axes.text(0.5, 0.5, "simulated", transform=axes.transAxes, ha="center", size=18, rotation=25, alpha=0.12)
    figure.suptitle("\n".join((title, *textwrap.wrap(conditions, int(15 * figure.get_figwidth())), method)))


PLOTS: dict[str, tuple[tuple[float, float], Draw]] = {
    "latency-throughput": ((7, 3), latency_throughput),
    "scaling": ((7, 2.8), scaling),
    "payload": ((7, 2.8), payload),
    "fault-time-line": ((7, 2.5), fault_time_line),
    "latency-cdf": ((7, 3), latency_cdf),
    "growth": ((5, 3), growth),
    "cpu-phases": ((7, 3), cpu_phases),
    "systems": ((5, 3), systems),
}
"""Each plot's size in inches and the function that draws it. Seven inches span both columns of a paper."""
