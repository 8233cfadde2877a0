"""The guide "Find bugs with the simulator" works word for word."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]
GUIDE, PLANTED_BUGS, DEPLOYED = re.split(
    r"## Five planted bugs|## Deployed contracts and policies", (ROOT / "docs/research/simulator.md").read_text()
)
BLOCK = re.compile(r"(?:Save this as\s`([\w.]+)`:\n\n)?```(\w+)\n(.*?)```", re.DOTALL)


def follow(text: str, folder: Path, start: Path | None = None) -> list[int]:
    """Type the blocks into one shell, check the output that the guide shows, and return each block's exit status."""
    script, shown = [], []
    for name, language, content in BLOCK.findall(text):
        if language == "python":
            script.append(f"cat > {name} <<'END'\n{content}END")
        elif language == "sh":
            script.append(f'{content}echo "exit status $?"')
        else:
            shown.append(content)
    checkout = folder / "checkout"  # The environment that runs the tests need not be the checkout's own `.venv`.
    checkout.mkdir()
    (checkout / ".venv").symlink_to(sys.prefix)
    (checkout / "examples").symlink_to(ROOT / "examples")
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    output = subprocess.run(
        ["bash", "-c", "\n".join(["exec 2>&1", *script])],
        cwd=start or checkout,
        env=environment | {"TMPDIR": str(folder)},
        capture_output=True,
        text=True,
        check=False,
    ).stdout
    print(output)
    for content in shown:
        assert content in output
    return [int(status) for status in re.findall(r"^exit status (\d+)$", output, re.MULTILINE)]


@pytest.mark.timeout(900)
@pytest.mark.long
def test_the_guide_finds_shrinks_and_fixes_its_bug(tmp_path):
    assert follow(GUIDE, tmp_path) == [0, 1, 0, 1, 0, 0, 0]
    (saved,) = tmp_path.glob("tmp.*/sim-failures/seed-0")
    assert {path.name for path in saved.iterdir()} == {"events.log", "diagram.html", "scenario.json"}


@pytest.mark.long
def test_the_guide_shrinks_the_bug_that_needs_a_crash(tmp_path):
    assert follow(GUIDE.partition("## 1.")[0] + PLANTED_BUGS, tmp_path) == [0, 0]


@pytest.mark.long
def test_the_guide_finds_and_fixes_a_fault_in_a_deployed_contract(tmp_path):
    assert follow(GUIDE.partition("## 1.")[0] + DEPLOYED, tmp_path) == [0, 1, 0, 0]
