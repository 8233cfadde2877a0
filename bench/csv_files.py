"""Write a run's figures as CSV files, for pgfplots, R or a spreadsheet. A figure that was not measured is empty."""

import csv
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from bench.confidence import Estimate
from bench.series import FIGURES, Series, conditions_of, latency_timeline_ms, series_of
from bench.summary import PointResult

CsvRow = Mapping[str, object]


def write_all(points: Sequence[PointResult], folder: Path) -> list[str]:
    """Write every CSV file that the run has data for, and return the file names."""
    series = series_of(points)
    files: dict[str, Sequence[CsvRow]] = {
        "summary.csv": [_summary_row(one) for one in series],
        "rounds.csv": [_round_row(point) for point in points],
        "timeline.csv": [row for one in series for row in _timeline_rows(one)],
        "faults.csv": [
            _key(point) | {"round": point.round, "at_s": note.at_s, "fault": note.text}
            for point in points
            for note in point.faults
        ],
        "latency-cdf.csv": [
            _key(one.first) | {"latency_ms": ms, "share": share} for one in series for ms, share in one.latency_cdf()
        ],
    }
    folder.mkdir(exist_ok=True)
    for name, rows in files.items():
        if rows:
            _write(folder / name, rows)
    return [name for name, rows in files.items() if rows]


def _write(path: Path, rows: Sequence[CsvRow]) -> None:
    with path.open("w", newline="", encoding="utf-8") as file:
        writer = csv.DictWriter(file, list(rows[0]), lineterminator="\n")
        writer.writeheader()
        for row in rows:
            writer.writerow({key: round(cell, 6) if isinstance(cell, float) else cell for key, cell in row.items()})


def _key(point: PointResult) -> dict[str, object]:
    """Return the columns that identify a point. Every file has them."""
    conditions = conditions_of(point)
    return {
        "method": conditions["method"],
        "system": conditions["system"],
        "stage": point.stage,
        "n": point.n or point.servers,
        "point": point.point,
    }


def _setup(point: PointResult) -> dict[str, object]:
    conditions = conditions_of(point)
    return _key(point) | {
        "workload": point.workload,
        "operations": point.operations,
        "payload_bytes": point.payload_bytes,
        "loop": point.loop,
        "in_flight": point.in_flight,
        "load": point.load,
        "network": conditions["network"],
        "settings": conditions["settings"],
    }


def _round_row(point: PointResult) -> CsvRow:
    about = {"round": point.round, "seed": point.seed, "offered_tps": point.wanted_rate, "window_s": point.window_s}
    return _setup(point) | about | {name: figure(point) for name, figure in FIGURES.items()}


def _summary_row(series: Series) -> CsvRow:
    row = _setup(series.first) | {"rounds": len(series.rounds)}
    row |= _columns("offered_tps", series.estimate(lambda point: point.wanted_rate))
    for name in FIGURES:
        row |= _columns(name, series.estimate(name))
    return row


def _timeline_rows(series: Series) -> Iterator[CsvRow]:
    latencies = dict(series.timeline(latency_timeline_ms))
    for at_s, throughput in series.timeline(lambda point: point.timeline):
        row = _key(series.first) | {"second": at_s} | _columns("throughput_tps", throughput)
        yield row | _columns("latency_p50_ms", latencies.get(at_s))


def _columns(name: str, found: Estimate | None) -> dict[str, object]:
    values = (None, None, None) if found is None else (found.mean, found.low, found.high)
    return dict(zip((name, f"{name}_low", f"{name}_high"), values, strict=True))
