"""The long run finds each defect in `mutants/`, by the property that the defect violates.

A patch begins with two lines. The second has a mode and seed of the long run, and the first finding of that case:

    # stands for: Included records are shown, but left out of the patient's log.
    # found by: overlay 13, logged: record not logged

A change to the generators changes the cases. If a mutant then survives its seed, apply the patch with
`git apply`, and let `python -m tests.privacy` find another.
"""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.defects.planted.mutant import ROOT, Mutant, read_hunks
from tests.privacy.campaign import LONG_RUN

PATCHES = sorted((Path(__file__).parent / "mutants").glob("*.patch"))
_HEADER = re.compile(
    r"# stands for: (?P<defect>.+)\n# found by: (?P<mode>[\w-]+) (?P<seed>\d+), (?P<finding>[a-z ]+: .+)\n"
)
each_patch = pytest.mark.parametrize("patch", PATCHES, ids=lambda patch: patch.stem)


def _load(patch):
    text = patch.read_text(encoding="utf-8")
    header = _HEADER.match(text)
    assert header, f"{patch.name} lacks the two lines that this module's docstring describes"
    hunks = tuple(read_hunks(patch.name, text.splitlines(keepends=True)))
    return header, Mutant(patch.stem, (), header["defect"], (), None, "", hunks)


def test_there_are_mutants():
    assert len(PATCHES) >= 10


@each_patch
def test_the_patch_applies_and_names_a_case_of_the_long_run(patch):
    header, mutant = _load(patch)
    assert int(header["seed"]) < LONG_RUN[header["mode"]]
    assert "server error" not in header["finding"], "a crash does not show that a property is checked"
    for file, text in mutant.patched().items():
        compile(text, file, "exec")


@pytest.mark.extended("privacy")
@each_patch
def test_the_mutant_violates_a_property(patch, tmp_path):
    """The long run shows that the same case passes without the patch."""
    header, mutant = _load(patch)
    mutant.plant(tmp_path)
    (tmp_path / "examples").symlink_to(ROOT / "examples")  # The harness deploys their policies.
    command = [sys.executable, "-m", "tests.privacy", "--mode", header["mode"], "--seeds", header["seed"]]
    run = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert run.returncode == 1, f"the mutant has survived\n{run.stdout}{run.stderr}"
    assert f"has failed.\n{header['finding']}" in run.stdout, run.stdout + run.stderr
