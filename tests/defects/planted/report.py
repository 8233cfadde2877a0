"""What became of the mutants: a table of a run, and all of them by `python -m tests.defects.planted.report`."""

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from tests.defects.planted.mutant import FOLDER, SIMULATORS, Mutant, Seeds, load_all

FOUND = FOLDER / "found.tsv"
"""Mutant, seeds until one failed, and what it broke."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """How one mutant fared."""

    mutant: Mutant
    survived: tuple[str, ...]
    """Cited tests that did not fail."""
    seed: int | None
    """The first seed that failed."""
    invariant: str
    seconds: float
    crash: str = ""
    """The first crash, which counted as a finding neither for its test nor for its seed."""

    def is_survivor(self, with_seeds: bool) -> bool:
        """Whether a cited test passes, or no seed of the stated budget fails."""
        return bool(self.survived) or (with_seeds and self.mutant.seeds is not None and self.seed is None)

    @property
    def seeds_needed(self) -> str:
        """Seeds run until one failed; a dash where none are asked for."""
        seeds = self.mutant.seeds
        if seeds is None:
            return "–"
        return f"> {seeds.beyond - seeds.first}" if self.seed is None else str(self.seed - seeds.first + 1)


def table(outcomes: list[Outcome]) -> str:
    """Plain text: mutant, rules, seeds until killed, what caught it, seconds."""
    rows = [("mutant", "rules", "seeds", "caught by", "s")]
    for outcome in outcomes:
        caught = [short(test) for test in outcome.mutant.tests if test not in outcome.survived]
        caught += [f"invariant {outcome.invariant}"] if outcome.invariant else []
        seconds = f"{outcome.seconds:.1f}"
        rules = " ".join(outcome.mutant.rules)
        rows.append((outcome.mutant.name, rules, outcome.seeds_needed, "; ".join(caught) or "NOTHING", seconds))
    widths = [max(len(row[column]) for row in rows) for column in range(3)]
    lines = []
    for row in rows:
        fixed = "  ".join(cell.ljust(width) for cell, width in zip(row[:3], widths, strict=True))
        lines.append(f"{fixed}  {row[4]:>6}  {row[3]}")
    return "\n".join(lines)


def short(test: str) -> str:
    """A node id without its folder."""
    return test.rsplit("/", 1)[-1]


def budget(seeds: Seeds) -> str:
    return f"{seeds.simulator} {seeds.beyond - seeds.first} × {seeds.nodes}"


def rule_order(rule: str) -> tuple[bool, str, int, str]:
    """Sort the rules of consensus first, with P16b between P16 and P17, and then the others by letter and number."""
    kind, number, letter = re.fullmatch(r"(\D+)(\d*)(.*)", rule).groups()  # type: ignore[union-attr]
    return kind != "P", kind, int(number or 0), letter


@dataclass(frozen=True, slots=True)
class Found:
    """How the seeds found a mutant when it was last run with them."""

    seeds: int
    """So many until one failed."""
    invariant: str


def load_found() -> dict[str, Found]:
    """Mutant -> how seeds found it, as `python -m tests.defects.planted.run --write` left it."""
    lines = (line.split("\t") for line in FOUND.read_text().splitlines())
    return {name: Found(int(seeds), invariant) for name, seeds, invariant in lines}


def store_found(found: Mapping[str, Found]) -> None:
    """One line per mutant, by name."""
    FOUND.write_text("".join(f"{name}\t{one.seeds}\t{one.invariant}\n" for name, one in sorted(found.items())))


def page(mutants: Sequence[Mutant], found: Mapping[str, Found]) -> str:
    """All mutants with their tests and seeds, and the rules with their mutants, as Markdown."""
    columns = "| mutant | rules | stands for | cited tests | seeds | budget | invariant, or why no seeds |"
    lines = ["# Mutants", "", _summary(mutants, found), "", columns, "|" + "---|" * 7]
    lines += [f"| {' | '.join(_cells(mutant, found.get(mutant.name)))} |" for mutant in mutants]
    lines += ["", "| rule | removed by |", "|---|---|"]
    for rule in sorted({rule for mutant in mutants for rule in mutant.rules}, key=rule_order):
        lines.append(f"| {rule} | {', '.join(mutant.name for mutant in mutants if rule in mutant.rules)} |")
    return "\n".join(lines)


def _summary(mutants: Sequence[Mutant], found: Mapping[str, Found]) -> str:
    layers = Counter(mutant.seeds.simulator for mutant in mutants if mutant.seeds is not None)
    by_layer = ", ".join(f"{layers[layer]} in {layer}" for layer in SIMULATORS if layers[layer])
    needed = sorted(one.seeds for one in found.values())
    return (
        f"{len(mutants)} mutants; {layers.total()} of them are found by seeds too ({by_layer}), "
        f"the median after {needed[len(needed) // 2]} and the slowest after {needed[-1]}."
    )


def _cells(mutant: Mutant, found: Found | None) -> tuple[str, ...]:
    tests = "<br>".join(f"`{short(test)}`" for test in mutant.tests)
    if mutant.seeds is None:
        seeds = ("–", "–", mutant.without_seeds)
    else:
        needed, invariant = ("not run", "–") if found is None else (str(found.seeds), found.invariant)
        seeds = (needed, budget(mutant.seeds), invariant)
    return (mutant.name, " ".join(mutant.rules), mutant.stands_for, tests, *seeds)


if __name__ == "__main__":
    print(page(load_all(), load_found()))
