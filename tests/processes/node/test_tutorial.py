"""The tutorial and the contracts guide work when they are pasted into one shell, and print what their pages show.

The commands are taken from the page. Only the ports are changed, so that the test can run beside others, and `.venv`
is prepared in advance, so that nothing is downloaded.
"""

import os
import random
import re
import shlex
import signal
import subprocess
import sys
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import pytest

from p2pledger.demo.ports import reserve

ROOT = Path(__file__).parents[3]
PAGE = ROOT / "docs" / "tutorial.md"
FIRST_PORT, PORTS = 7420, 40
DEADLINE_S = 840
STEP = re.compile(r"^```sh\n(.*?)^```\n(?:\n```text\n(.*?)^```$)?", re.MULTILINE | re.DOTALL)
END_OF_STEP = "--- end of step ---"
PLACEHOLDERS = {"...": ".*", "<id>": "[0-9a-f]{8,64}", "<time>": r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d UTC", "<n>": r"\d+"}


@dataclass(frozen=True)
class Step:
    """A block of commands, and the output that the page shows below it. Without one, it must print nothing."""

    commands: str
    shown: str

    def accepts(self, output: str) -> bool:
        """Compare line by line, ignoring blank lines and the widths of columns."""
        pattern = "".join(r"(?:.*\n)*" if line == "..." else re.escape(line) + "\n" for line in lines_of(self.shown))
        for placeholder, value in PLACEHOLDERS.items():
            pattern = pattern.replace(re.escape(placeholder), value)
        return re.fullmatch(pattern, "".join(f"{line}\n" for line in lines_of(output))) is not None


def lines_of(text: str) -> list[str]:
    return [" ".join(line.split()) for line in text.splitlines() if line.strip()]


def free_ports() -> int:
    """Reserve PORTS ports and return the first. They lie below the system's ephemeral range."""
    while True:
        first = random.SystemRandom().randrange(10_000, 20_000, PORTS)
        if all(reserve(port) for port in range(first, first + PORTS)):
            return first


def prepared_clone(folder: Path) -> Path:
    """Make a folder that looks like a clone in which the dependencies are already installed."""
    (folder / ".venv" / "bin").mkdir(parents=True)
    for name in ("Makefile", "requirements", "p2pledger", "examples"):
        (folder / name).symlink_to(ROOT / name)
    for stamp in (".runtime", ".fastapi"):
        (folder / ".venv" / stamp).touch()
    for name, arguments in (("p2pledger", "-m p2pledger"), ("python", "")):
        program = folder / ".venv" / "bin" / name
        program.write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} {arguments} "$@"\n')
        program.chmod(0o755)
    return folder


def paste(steps: list[Step], folder: Path, environment: dict[str, str]) -> list[str]:
    """Run the steps in one shell and return the output of each. No process survives the call."""
    script = "".join(f"{step.commands}echo '{END_OF_STEP}'\n" for step in steps)
    transcript = folder / "transcript.txt"
    with transcript.open("w") as output:
        shell = subprocess.Popen(
            ["bash", "-c", script],
            cwd=folder,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )
    try:
        shell.wait(DEADLINE_S)
        with pytest.raises(ProcessLookupError):  # The last step has stopped everything.
            os.killpg(shell.pid, 0)
    except subprocess.TimeoutExpired:
        pytest.fail(f"the tutorial hangs after printing:\n{transcript.read_text()}")
    finally:
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
        shell.wait()
    return transcript.read_text().split(f"{END_OF_STEP}\n")[:-1]


@pytest.mark.extended("processes")
@pytest.mark.process
@pytest.mark.timeout(DEADLINE_S + 60)
def test_the_tutorial_prints_what_it_shows(tmp_path):
    """From the installation to the clean-up, which leaves no file and no process behind."""
    follow(PAGE, tmp_path)


@pytest.mark.process
@pytest.mark.extended("observers")
@pytest.mark.timeout(DEADLINE_S + 60)
def test_the_contracts_guide_prints_what_it_shows(tmp_path):
    """Four real nodes take a contract from its file to retirement, and adopt an upgrade by themselves."""
    follow(ROOT / "docs" / "develop/contracts.md", tmp_path)


@pytest.mark.process
@pytest.mark.extended("observers")
@pytest.mark.timeout(DEADLINE_S + 60)
def test_the_policies_guide_prints_what_it_shows(tmp_path):
    """Four real nodes adopt the three example policies, which then allow and deny."""
    follow(ROOT / "docs" / "develop/policies.md", tmp_path)


def follow(path: Path, tmp_path: Path) -> None:
    """Paste a page's commands, and compare their output with the page."""
    shift = free_ports() - FIRST_PORT
    page = re.sub(r"\b74[2-5]\d\b", lambda port: str(int(port[0]) + shift), path.read_text())
    steps = [Step(*found) for found in STEP.findall(page)]
    assert len(steps) == page.count("```sh")
    assert sum(bool(step.shown) for step in steps) == page.count("```text")
    temporary = tmp_path / "tmp"
    temporary.mkdir()
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("P2PLEDGER_", "MAKE"))}
    environment |= {
        "TMPDIR": str(temporary),
        "P2PLEDGER_VAULT__LISTEN": f"127.0.0.1:{7423 + shift}",
        "P2PLEDGER_VAULT__OPS_LISTEN": f"127.0.0.1:{7424 + shift}",
    }

    outputs = paste(steps, prepared_clone(tmp_path / "clone"), environment)

    differences = [
        f"{step.commands}--- the page shows:\n{step.shown}--- but it printed:\n{output}"
        for step, output in zip(steps, outputs, strict=True)
        if not step.accepts(output)
    ]
    if differences:
        pytest.fail("\n\n".join(differences), pytrace=False)
    assert list(temporary.iterdir()) == []


@pytest.mark.parametrize(
    ("shown", "output", "is_accepted"),
    [
        ("height  <n>\n...\nproven yes\n", "height 12\nindex 0\n\nproven   yes\n", True),
        ("height  <n>\n...\nproven yes\n", "height 12\nproven no\n", False),
        ("1 ... yes\n", "1 two words yes\n", True),
        ("1 ... yes\n", "1 no\n2 yes\n", False),
        ("id <id>\n", "id nobody\n", False),
        ("done\n", "done\nerror: disk full\n", False),
        ("", "warning\n", False),
    ],
)
def test_only_placeholders_and_spacing_may_differ(shown, output, is_accepted):
    assert Step("true\n", shown).accepts(output) is is_accepted
