"""Write a run's report.md with its tables, goals and environment, its CSV files, and plots if matplotlib is there."""

import json
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from bench import csv_files, tables
from bench.environment import PACKAGES
from bench.goals import judge_all
from bench.plots import draw_all
from bench.run import ENVIRONMENT, PATCH, Results, load_results
from bench.simulation.costs import COSTS, SIMULATED, load_costs
from bench.summary import PointResult, doubts_about
from p2pledger.sim.regions import SOURCE

NO_MATPLOTLIB = (
    "No plots: matplotlib is not installed (python -m pip install --require-hashes -r requirements/bench.txt)."
)


def write_report(folder: Path) -> Path:
    """Write report.md, csv/ and plots/ in a run's folder, and return the report's path.

    Raise OSError or InvalidInput if the folder has no valid results.
    """
    results = load_results(folder)
    points, environment = results.points, json.loads((folder / ENVIRONMENT).read_text())
    is_simulated = (folder / COSTS).exists() or any(one.is_simulated for one in points)
    files = ", ".join(f"[{name}](csv/{name})" for name in csv_files.write_all(points, folder / "csv"))
    try:
        pictures = "\n\n".join(f"![{name}](plots/{name}.svg)" for name in draw_all(points, folder / "plots"))
    except ImportError:
        pictures = NO_MATPLOTLIB
    sections = {
        "Summary": f"Means over all rounds ± 95% confidence intervals. Data: {files}.\n\n"
        + tables.markdown(tables.summary(points)),
        "Plots": pictures,
        "Network": "\n".join(_networks(points)),
        **({} if is_simulated else _measured_sections(points)),
        "Cost model": "\n".join(load_costs(folder / COSTS).describe()) if (folder / COSTS).exists() else "",
        "To repeat this run": _how_to_repeat(folder, environment),
        "Environment": "\n".join(f"- {name}: {_shown(value)}" for name, value in environment.items()),
    }
    title = f"# {results.title or results.scenario}"
    head = [f"{title} (simulated)", f"**{SIMULATED}**"] if is_simulated else [title]
    parts = [*head, notes(results), *(f"## {name}\n\n{text.rstrip()}" for name, text in sections.items() if text)]
    path = folder / "report.md"
    path.write_text("\n\n".join(filter(None, parts)) + "\n")
    return path


def notes(results: Results) -> str:
    """Return, as Markdown, everything that a reader must know before trusting the figures."""
    points = results.points
    parts = [] if results.is_complete else ["**This run is incomplete. The report shows what it did measure.**\n"]
    parts += [f"- failed: {text}" for text in results.failed]
    parts += [f"- skipped: {text}" for text in results.missing]
    parts += dict.fromkeys(f"- {one.stage}: {one.caveat}" for one in points if one.caveat)
    dry = dict.fromkeys(one.name for one in points if one.ran_dry)
    if dry:
        shorter = "so the window is shorter, and includes the warm-up if that used nearly all of them"
        parts.append(f"- ran out of signed transactions, {shorter}: {', '.join(dry)}")
    parts += [f"- {tables.row_name(one, points)}: {doubt}" for one in points for doubt in doubts_about(one)]
    failed = [(tables.row_name(one, points), one.fail_reasons) for one in points if one.fail_reasons]
    parts += [
        f"- failed at {name}: {', '.join(f'{n} {why}' for why, n in why_not.items())}" for name, why_not in failed
    ]
    return "\n".join(parts)


def _measured_sections(points: Sequence[PointResult]) -> dict[str, str]:
    side_by_side = tables.side_by_side(points)
    found = {
        **({"Ratios to other systems": tables.ratios(points)} if side_by_side[1] else {}),
        **({"Throughput against latency, at equal loads": side_by_side} if side_by_side[1] else {}),
        "Caliper's table": tables.caliper(points),
        "Latency, ms": tables.latencies(points),
        "Resources of a validator": tables.resources(points),
        "CPU by phase, µs per transaction and validator": tables.phases(points),
        "Whole systems": tables.systems(points),
        "Goals": tables.goals(judge_all(points)),
    }
    return {title: tables.markdown(table) for title, table in found.items()}


def _networks(points: Sequence[PointResult]) -> Iterator[str]:
    for wan in dict.fromkeys(one.wan for one in points if one.wan is not None):
        stages = ", ".join(dict.fromkeys(one.stage for one in points if one.wan == wan))
        yield f"**{wan}** ({stages}).\n"
        if len(wan.matrix) > 1:
            source = "the scenario" if wan.rtt_ms else SOURCE
            yield f"Nodes are assigned to the regions in turn. Source: {source}.\n"
            yield tables.markdown(tables.round_trips(wan))


def _how_to_repeat(folder: Path, environment: dict[str, Any]) -> str:
    if "repeat" not in environment:
        return ""
    commit = environment["commit"]
    lines = [f"git checkout {commit}" if commit else f"# with the source of p2pledger {environment['version']}"]
    lines += [f"git apply DIR/{PATCH}"] if (folder / PATCH).exists() else []
    return "DIR is this folder.\n\n" + "\n".join(f"    {line}" for line in (*lines, environment["repeat"]))


def _shown(value: object) -> str:
    if isinstance(value, dict):  # The packages. environment.json has all of them.
        return ", ".join(f"{name} {found}" for name, found in value.items() if name in PACKAGES)
    return ", ".join(map(str, value)) if isinstance(value, list) else str(value)
