"""A mutant: a small patch that breaks a rule, with the tests and the seeds that must notice it.

A patch is a unified diff below a few comment lines:

    # rules: P13
    # stands for: heights below the tip are prepared again
    # scenario: tests/unit/consensus/scenarios/test_view_change.py::test_no_height_below_the_tip_is_prepared_again
    # seeds: core nodes=4 0:200

`seeds` is there when random worlds or inputs must find it too, within that budget: SIMULATORS says in which. Otherwise
`without seeds` says why not. Patches are applied by content, not by line number, so that a change elsewhere in the file
does not break them; `git apply` takes them as well.
"""

import shutil
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from difflib import SequenceMatcher
from pathlib import Path

from tests.defects.planted.crashes import guarded

ROOT = Path(__file__).resolve().parents[3]
FOLDER = Path(__file__).resolve().parent
SIMULATORS = {
    "core": "p2pledger.sim.core",  # replicas in a cluster: `p2pledger sim run --layer core`
    "spares": "p2pledger.sim.core.standby",  # replicas of which each has a second copy, and a signer for both
    "world": "p2pledger.sim.campaign",  # engines in a cluster: `p2pledger sim run`
    "health": "tests.defects.planted.plain_run",  # the health workloads of that command
    "restrictions": "tests.defects.planted.restrictions_run",  # those of them that use protocol version 4's operations
    "edges": "tests.defects.planted.edge_cases_run",  # its fixed list of rare situations
    "node": "p2pledger.sim.whole",  # whole nodes: `p2pledger sim run --layer node`
    "gateway": "p2pledger.sim.gateway",  # outage journals: `p2pledger sim run --layer gateway`
    "doors": "tests.generated.ledger_parts.doors",  # what verification lets in
    "counts": "tests.generated.ledger_parts.counts",  # votes, claims, timers, silence
    "blocks": "tests.generated.ledger_parts.blocks",  # what may stand in a block, a batch, a synced range, the pool
    "relays": "tests.generated.ledger_parts.relays",  # words that others carry, across restarts
    "stores": "tests.generated.ledger_parts.stores",  # journal, bodies, sign floor
    "solo": "tests.generated.ledger_parts.solo",  # one replica among voices that say what at most f liars can cause
    "duties": "tests.generated.ledger_parts.duties",  # junk and its penalty, evidence and its turns
    "releases": "tests.generated.ledger_parts.releases",  # when a share may leave, what is told
    "lives": "tests.generated.ledger_parts.lives",  # engines whose machines have mishaps
    "members": "tests.generated.ledger_parts.membership",  # chains whose validators change
    "successions": "tests.generated.ledger_parts.successions",  # how others learn of new members and rules
    "keys": "tests.simulation.wards.campaign",  # worlds in which validators hold shares of keys
}
"""What runs by seed, and the module whose `run_seed(seed, nodes)` does it."""
NOTES = "crashes.txt"
LINES_MAX = 5
"""A mutant changes so few lines: the rule is what is missing, not the code around it."""


class PatchError(Exception):
    """A patch that is not well formed, or does not fit the present tree."""


@dataclass(frozen=True, slots=True)
class Hunk:
    """Lines that stand together in one file, before and after."""

    file: str
    before: tuple[str, ...]
    after: tuple[str, ...]
    removed: int
    added: int


@dataclass(frozen=True, slots=True)
class Seeds:
    """Worlds of so many nodes, within which simulation must find the mutant."""

    simulator: str
    """One of SIMULATORS."""
    nodes: int
    first: int
    beyond: int


@dataclass(frozen=True, slots=True)
class Mutant:
    """One defect."""

    name: str
    rules: tuple[str, ...]
    stands_for: str
    tests: tuple[str, ...]
    """Node ids; each must fail."""
    seeds: Seeds | None
    without_seeds: str
    """Why no seeds are asked to find it; empty where some are."""
    hunks: tuple[Hunk, ...]

    @property
    def lines(self) -> int:
        """How many lines it changes: a replaced line counts once."""
        return sum(max(hunk.removed, hunk.added) for hunk in self.hunks)

    def patched(self, root: Path = ROOT) -> dict[str, str]:
        """The text of each file that it changes; raises PatchError where a hunk does not stand exactly once."""
        texts: dict[str, str] = {}
        for hunk in self.hunks:
            text = texts.get(hunk.file) or (root / hunk.file).read_text()
            before, after = "".join(hunk.before), "".join(hunk.after)
            found = ("\n" + text).count("\n" + before)
            if found != 1:
                raise PatchError(f"{self.name}: a hunk matches {found} times in {hunk.file}; regenerate the patch")
            texts[hunk.file] = ("\n" + text).replace("\n" + before, "\n" + after, 1)[1:]
        return texts

    def plant(self, folder: Path) -> None:
        """Create the tree with this defect, whose crashes are noted in NOTES. Untouched folders are only linked."""
        texts = self.patched()
        (folder / "p2pledger").mkdir()
        for name in ("tests", "docs", "pyproject.toml"):
            (folder / name).symlink_to(ROOT / name)
        for real in (ROOT / "p2pledger").iterdir():
            planted = folder / "p2pledger" / real.name
            if any(Path(file).parts[1] == real.name for file in texts):
                (shutil.copytree if real.is_dir() else shutil.copy2)(real, planted)
            else:
                planted.symlink_to(real)
        for file, text in texts.items():
            (folder / file).write_text(text)
            with suppress(SyntaxError):  # The tests then cannot be collected, which is no finding either.
                changed = _changed_lines((ROOT / file).read_text(), text)
                (folder / file).write_text(guarded(text, changed, folder / NOTES))


def _changed_lines(before: str, after: str) -> set[int]:
    """Return the numbers of the new lines, and of the lines just before a removal."""
    blocks = SequenceMatcher(None, before.splitlines(), after.splitlines(), autojunk=False).get_opcodes()
    spans = [(first, last) for kind, _, _, first, last in blocks if kind != "equal"]
    return {line for first, last in spans for line in range(min(first + 1, last), last + 1)}


def load(path: Path) -> Mutant:
    """The mutant of a patch file; raises PatchError."""
    lines = path.read_text().splitlines(keepends=True)
    head: dict[str, list[str]] = {}
    for line in lines:
        if not line.startswith("# "):
            break
        key, _, value = line[2:].strip().partition(": ")
        head.setdefault(key, []).append(value)
    try:
        (rules,), (stands_for,), tests = head["rules"], head["stands for"], head["scenario"]
        seeds = [_seeds(value) for value in head.get("seeds", [])]
        without = head.get("without seeds", [""])[0]
    except (KeyError, ValueError) as error:
        raise PatchError(f"{path.name}: its head lacks or repeats something: {error}") from error
    return Mutant(
        path.stem,
        tuple(rules.split(", ")),
        stands_for,
        tuple(tests),
        seeds[0] if seeds else None,
        without,
        tuple(read_hunks(path.name, lines)),
    )


def load_all(folder: Path = FOLDER) -> list[Mutant]:
    """All of a folder, by name."""
    return [load(path) for path in sorted(folder.glob("*.patch"), key=lambda path: path.stem)]


def _seeds(value: str) -> Seeds:
    simulator, nodes, numbers = value.split()
    first, beyond = numbers.split(":")
    if simulator not in SIMULATORS:
        raise ValueError(f"there is no simulator {simulator}")
    return Seeds(simulator, int(nodes.removeprefix("nodes=")), int(first), int(beyond))


def read_hunks(name: str, lines: list[str]) -> Iterator[Hunk]:
    """Yield the hunks in the lines of a patch; raises PatchError."""
    file = ""
    body: list[str] = []
    for line in [*lines, "@@"]:
        if line.startswith(("@@", "--- ")) and body:
            yield _hunk(file, body)
            body = []
        if line.startswith("+++ b/"):
            file = line.removeprefix("+++ b/").split("\t")[0].strip()
        elif file and line[0] in " +-" and not line.startswith("--- "):
            body.append(line)
    if not file:
        raise PatchError(f"{name} changes no file")


def _hunk(file: str, body: list[str]) -> Hunk:
    return Hunk(
        file,
        tuple(line[1:] for line in body if line[0] in " -"),
        tuple(line[1:] for line in body if line[0] in " +"),
        sum(line[0] == "-" for line in body),
        sum(line[0] == "+" for line in body),
    )
