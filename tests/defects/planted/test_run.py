"""The runner proves something: what changes nothing survives, and what merely breaks the program is no proof."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.defects.planted.crashes import crash_behind, guarded, take_note
from tests.defects.planted.mutant import ROOT, PatchError, load
from tests.defects.planted.run import affected_by

TEST = "tests/unit/engine/test_sync.py::test_who_sent_what_does_not_verify_comes_last"
COUNTS = "        self.faults[node] = self.faults.get(node, 0) + 1"
RETRY = "RETRY_MS = 1_000"


def patch(old: str, new: str) -> str:
    return f"""# rules: P21
# stands for: nothing
# scenario: {TEST}
--- a/p2pledger/engine/sync.py
+++ b/p2pledger/engine/sync.py
@@ -1,1 +1,1 @@
-{old}
+{new}
"""


def outcome(folder: Path, text: str) -> subprocess.CompletedProcess[str]:
    (folder / "it.patch").write_text(text)
    command = [sys.executable, "-m", "tests.defects.planted.run", "--folder", str(folder), "--cited"]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new", "status"),
    [
        (COUNTS, COUNTS.replace("+ 1", "+ 2"), 1),
        (COUNTS, COUNTS + " +", 1),
        (RETRY, "RETRY_MS = no_such_name", 1),
        (COUNTS, COUNTS.replace("self.faults.get", "self.renamed.get"), 1),
        (COUNTS, COUNTS.replace("+ 1", "+ 0"), 0),
    ],
    ids=["equivalent", "no Python", "not importable", "crash", "defect"],
)
def test_only_a_failing_test_kills(tmp_path: Path, old: str, new: str, status: int) -> None:
    """A suite that cannot even be collected says nothing about the rule."""
    done = outcome(tmp_path, patch(old, new))
    assert done.returncode == status, done.stdout + done.stderr
    assert ("it SURVIVES" in done.stdout) == bool(status)
    assert ("merely crashes with AttributeError" in done.stdout) == ("renamed" in new)


@pytest.mark.parametrize(
    ("call", "kind"),
    [("len.renamed", "AttributeError"), ("unknown", "NameError"), ("len()", "TypeError"), ("{}[1]", "")],
)
def test_a_crash_is_noted_even_if_a_caller_swallows_it(tmp_path: Path, call: str, kind: str) -> None:
    """The ledger does that with a contract's exception, and the test then fails on a receipt's code."""
    source = f"def contract():\n    {call}\ntry:\n    contract()\nexcept Exception:\n    pass\n"
    exec(guarded(source, {2}, tmp_path / "notes"), {})
    assert take_note(tmp_path / "notes").partition(":")[0] == kind
    assert take_note(tmp_path / "notes") == ""


def test_a_crash_is_recognised_behind_other_errors() -> None:
    wrapped = AssertionError("I12: a task has ended")
    assert crash_behind(wrapped) == ""
    wrapped.__cause__ = ExceptionGroup("tasks", [KeyError(1), ModuleNotFoundError("moved")])
    assert crash_behind(wrapped) == "ModuleNotFoundError: moved"
    assert crash_behind(AssertionError("the node said: NameError: gone")) == "NameError: gone"


def test_a_patch_that_does_not_fit_is_an_error(tmp_path: Path) -> None:
    """Nothing is planted by guessing."""
    path = tmp_path / "it.patch"
    path.write_text(patch("RETRY_MS = 999", "RETRY_MS = 1"))
    with pytest.raises(PatchError, match="matches 0 times"):
        load(path).patched()
    path.write_text("# rules: P21\n")
    with pytest.raises(PatchError, match="lacks"):
        load(path)


def test_a_change_to_its_patch_source_or_test_selects_a_mutant(tmp_path: Path) -> None:
    path = tmp_path / "it.patch"
    path.write_text(patch(RETRY, "RETRY_MS = 1"))
    mutant = load(path)
    for file in ("tests/defects/planted/it.patch", "p2pledger/engine/sync.py", TEST.partition("::")[0]):
        assert affected_by({file, "README.md"}, [mutant]) == [mutant]
    assert affected_by({"p2pledger/engine/gossip.py"}, [mutant]) == []
