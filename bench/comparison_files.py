"""Write a comparison of two runs as a CSV file and a plot."""

import csv
from collections.abc import Sequence
from pathlib import Path

from bench.compare import FigureComparison
from bench.plots import COLOURS, FORMATS, STYLE

_COLUMNS = ("point", "figure", "before", "after", "ratio", "ratio_low", "ratio_high", "verdict", "method")


def write_csv(lines: Sequence[FigureComparison], margin: float, method: str, folder: Path) -> None:
    """Write `comparison.csv`. The interval is empty if each run has a single round."""
    with (folder / "comparison.csv").open("w", encoding="utf-8", newline="") as file:
        writer = csv.writer(file)
        writer.writerow(_COLUMNS)
        for one in lines:
            numbers = (one.before, one.after, one.ratio, *(one.interval or (None, None)))
            writer.writerow([one.point, one.figure, *numbers, one.verdict(margin), method])


def draw(lines: Sequence[FigureComparison], title: str, folder: Path) -> None:
    """Plot each figure's ratio with its 95% confidence interval. Raise ImportError without matplotlib."""
    import matplotlib
    from matplotlib.figure import Figure

    with matplotlib.rc_context(STYLE):
        figure = Figure(figsize=(5.5, 1.0 + 0.35 * len(lines)), layout="constrained")
        axes = figure.subplots()
        for row, one in enumerate(lines):
            low, high = one.interval or (one.ratio, one.ratio)
            axes.errorbar(one.ratio, row, xerr=[[one.ratio - low], [high - one.ratio]], fmt="o", color=COLOURS[0])
        labels = [f"{one.point}: {one.figure}\n{one.before:.4g} → {one.after:.4g}" for one in lines]
        axes.set_yticks(range(len(lines)), labels)
        axes.set(ylim=(len(lines) - 0.5, -0.5), xlabel="after ÷ before, with its 95% confidence interval", title=title)
        axes.axvline(1, color="black", linewidth=0.8)
        for kind, metadata in FORMATS.items():
            figure.savefig(folder / f"comparison.{kind}", dpi=150, metadata=metadata)
