"""The README's first steps work when they are pasted into a shell. tests/processes/browser/test_demo.py runs the
portal's.
"""

import os
import re
import sys

import pytest

from tests.processes.node.test_tutorial import FIRST_PORT, ROOT, Step, free_ports, paste

pytestmark = [pytest.mark.extended("guides"), pytest.mark.timeout(900)]


def block(heading, language="sh"):
    section = (ROOT / "README.md").read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    (found,) = re.findall(rf"^```{language}\n(.*?)^```$", section, re.MULTILINE | re.DOTALL)
    return found


def run(commands, folder):
    """Paste the commands in a folder that has this environment as its `.venv`, and require that each succeeds."""
    (folder / ".venv").symlink_to(sys.prefix)
    kept = {name: value for name, value in os.environ.items() if not name.startswith(("P2PLEDGER_", "MAKE", "PYTEST_"))}
    step = Step(f"trap 'echo FAILED: $BASH_COMMAND' ERR\n{commands}", "")
    (output,) = paste([step], folder, kept | {"TMPDIR": str(folder)})
    assert "FAILED" not in output, output
    return output


def test_an_operator_starts_four_nodes_and_gets_a_proven_receipt(tmp_path):
    output = run(block("Run four nodes").replace(str(FIRST_PORT), str(free_ports())), tmp_path)
    receipt, status = re.split(r"proven +yes", output)
    assert "IdentityRegistered" in receipt
    assert all(name in status for name in ("City Hospital", "Lakeside", "Mutual Health", "Health Data Agency"))


def test_an_engineer_runs_a_fault_injection_test(tmp_path):
    (tmp_path / "test_split.py").write_text(block("Inject faults", "python"))
    assert "1 passed" in run(block("Inject faults"), tmp_path)


def test_a_researcher_gets_a_plot(tmp_path):
    run(f"cd '{ROOT}'\n" + block("Run a benchmark").replace("bench-results", str(tmp_path)), tmp_path)
    assert "<svg" in (tmp_path / "quick/plots/latency-throughput.svg").read_text()
