"""Write a run's goals and peak figures into bench/NEWEST.md, with its command, commit and machine."""

import json
from collections.abc import Mapping
from pathlib import Path

from bench import tables
from bench.goals import judge_all
from bench.report import notes
from bench.run import ENVIRONMENT, Results, load_results
from p2pledger.primitives.errors import InvalidInput

PAGE = Path("bench/NEWEST.md")
BEGIN = "<!-- `python -m bench publish` writes the newest run of `{}` from here -->\n"
END = "<!-- to here -->\n"
SCENARIOS = ("standard", "alternating", "pairs", "degraded", "release")
EMPTY_PAGE = "# Latest benchmark results\n" + "".join(f"\n## {one}\n\n{BEGIN.format(one)}{END}" for one in SCENARIOS)
"""Git does not track the page, so the first run that is published starts from this."""
ENVIRONMENT_SHOWN = (
    "rules",
    "native_code",
    "cpu",
    "cores_usable",
    "memory_bytes",
    "kernel",
    "filesystem",
    "python",
    "load_before",
)


def publish(folder: Path, root: Path) -> Path:
    """Replace the figures for this run's scenario in `root`/bench/NEWEST.md, and return that path.

    Raise InvalidInput if the page lacks the markers, and OSError or msgspec.ValidationError if the folder has no valid
    results.
    """
    page = root / PAGE
    results = load_results(folder)
    if any(one.is_simulated for one in results.points):
        raise InvalidInput(f"{folder} holds simulated results, but {PAGE} is for measured ones")
    mark = BEGIN.format(results.scenario)
    before, begin, rest = (page.read_text() if page.exists() else EMPTY_PAGE).partition(mark)
    _, end, after = rest.partition(END)
    if not begin or not end:
        raise InvalidInput(f"{page} lacks the lines {mark.strip()!r} and {END.strip()!r} that enclose the figures")
    environment = json.loads((folder / ENVIRONMENT).read_text())
    page.write_text(before + begin + figures(results, environment) + end + after)
    return page


def figures(results: Results, environment: Mapping[str, object]) -> str:
    """Return the Markdown that goes between the markers."""
    state = "" if environment.get("commit_is_clean") else ", with changes that were not committed"
    machine = "; ".join(f"{name} {_shown(environment[name])}" for name in ENVIRONMENT_SHOWN if name in environment)
    scale = environment.get("time_scale", 1)
    scaled = "" if scale == 1 else f" --time-scale {scale}"
    switch = "P2PLEDGER_NATIVE=off " if environment.get("native_code") is False else ""
    side_by_side = tables.side_by_side(results.points)
    blocks = (
        f"    {switch}python -m bench run {results.scenario} --seed {environment['seed']}{scaled}",
        f"Started {environment['started']} at commit `{str(environment['commit'])[:12]}`{state}, on: {machine}.",
        notes(results),
        tables.markdown(tables.goals([one for one in judge_all(results.points) if one.value is not None])),
        tables.markdown(tables.ratios(results.points)) if side_by_side[1] else "",
        tables.markdown(side_by_side) if side_by_side[1] else "",
        tables.markdown(tables.systems(results.points)) if any(not one.n for one in results.points) else "",
        tables.markdown(tables.peaks(results.points)),
    )
    return "\n" + "\n\n".join(block.rstrip() for block in blocks if block) + "\n\n"


def _shown(value: object) -> str:
    if isinstance(value, list):
        return ", ".join(map(str, value))
    return f"{value:,}" if isinstance(value, int) else str(value)
