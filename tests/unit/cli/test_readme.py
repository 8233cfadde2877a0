"""The programs in README.md and in the manual run as they stand."""

import json
import re
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

from tests.unit.cli.town import NAMES, run

pytestmark = pytest.mark.slow

README = Path(__file__).parents[3] / "README.md"


def test_the_program_prints_who_looked(town, patient, doctor):
    """An integrator pastes it, and sees the patient's log."""
    (program,) = re.findall(r"```python\n(.*?)```", README.read_text(), re.DOTALL)
    asked = ["--pid", patient, "--purpose", "TREAT", "--compartment", "a1" * 16]
    run("access", "request", *town.as_person("doctor.wallet", NAMES[1]), *asked, expect=4)
    town.chain.tick()
    town.chain.tick()
    arguments = [town.genesis, town.file("patient.wallet"), "127.0.0.1", str(town.port)]
    command = [sys.executable, town.file("program.py", program), *arguments]
    done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=60)
    assert (done.returncode, done.stderr) == (0, "")
    assert re.fullmatch(r"\d+ [0-9a-f]{64} TREAT \d+\n", done.stdout)


def test_the_manuals_lines_end_a_consent(town, patient, doctor):
    """They go into the README's program, in the place of its loop; its clock is that of the test's chain."""
    pages = (README, README.parent / "docs" / "using.md")
    (program,), (lines,) = (re.findall(r"```python\n(.*?)```", page.read_text(), re.DOTALL) for page in pages)
    as_patient = town.as_person("patient.wallet")
    granting = ("--actor", f"person:{doctor}", "--purpose", "TREAT", "--everything", "--for", "24h")
    consent = json.loads(run("consent", "grant", *as_patient, *granting).stdout)["consent"]
    lines = textwrap.indent(f"consent_id = bytes.fromhex({consent!r})\n{lines}", 8 * " ")
    program = re.sub(r" +for line in .*\n.*\n", lambda _: lines, program)
    program = program.replace("patient.signing)", f"patient.signing, now_s=lambda: {town.chain.now_ms / 1000})")
    arguments = [town.genesis, town.file("patient.wallet"), "127.0.0.1", str(town.port)]
    command = [sys.executable, town.file("writing.py", program), *arguments]
    done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=60)
    assert (done.returncode, done.stderr) == (0, "")
    assert int(done.stdout) > 0
    shown = json.loads(run("consent", "show", *as_patient, "--output", "json").stdout)
    assert [row["state"].startswith("revoked") for row in shown if row["consent"] == consent] == [True]
