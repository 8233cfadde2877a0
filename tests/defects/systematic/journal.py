"""What a campaign has found so far, in a file, so that it can be interrupted and resumed.

A verdict is reused only while no source file and no test has changed. After a change, the test that killed a mutant
is merely tried first.
"""

import hashlib
import json
from pathlib import Path

from tests.defects.systematic.mutants import ROOT


def digest_of_tree(tests: tuple[str, ...]) -> str:
    """Changes with the choice of tests, and with every Python file of the package and the tests."""
    digest = hashlib.sha256(repr(tests).encode())
    for path in sorted([*ROOT.glob("p2pledger/**/*.py"), *ROOT.glob("tests/**/*.py")]):
        digest.update(path.relative_to(ROOT).as_posix().encode() + hashlib.sha256(path.read_bytes()).digest())
    return digest.hexdigest()[:16]


class Journal:
    """One line of JSON for each verdict. Without a path, it remembers nothing."""

    def __init__(self, path: Path | None = None, tree: str = "") -> None:
        self._path, self._tree = path, tree
        self.survives: dict[str, bool] = {}
        """The verdicts on this tree, by mutant."""
        self.killers: dict[str, str] = {}
        """The test that last killed a mutant, on any tree."""
        if path is None:
            return
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open("a+b") as file:
            file.seek(0)
            whole = file.read().rpartition(b"\n")[0]
            file.truncate(len(whole) + 1 if whole else 0)  # An interruption may have cut the last line short.
        for entry in map(json.loads, whole.splitlines()):
            if entry["tree"] == tree:
                self.survives[entry["mutant"]] = entry["survives"]
            if entry["killer"]:
                self.killers[entry["mutant"]] = entry["killer"]

    def add(self, mutant: str, survives: bool, killer: str = "") -> None:
        """`killer` is empty also for a mutant that crashed the process or ran out of time."""
        if self._path is not None:
            entry = {"tree": self._tree, "mutant": mutant, "survives": survives, "killer": killer}
            with self._path.open("a") as file:
                file.write(json.dumps(entry) + "\n")
