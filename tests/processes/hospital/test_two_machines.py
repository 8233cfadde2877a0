"""A hospital stays open while a machine dies, processes freeze, and its database fails over or is down (F-72)."""

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.extended("two-machines"), pytest.mark.timeout(1_200)]


@pytest.mark.parametrize(
    "options",
    [
        pytest.param([], id="leases"),
        pytest.param(["--mode=vault", "--rules=3"], id="records in the bucket"),
        pytest.param(["--lose=one"], id="the node is lost too"),
    ],
)
def test_nothing_acknowledged_is_lost_and_reads_go_on(tmp_path: Path, options: list[str]) -> None:
    command = [sys.executable, "-m", "tests.processes.hospital.two_machines", tmp_path, *options]
    with (tmp_path / "transcript").open("w") as transcript:
        done = subprocess.run(
            command, cwd=Path(__file__).parents[3], stdout=transcript, stderr=subprocess.PIPE, text=True, check=False
        )
    print("", *(line for line in (tmp_path / "transcript").read_text().splitlines() if "RESULT" in line), sep="\n")
    assert done.returncode == 0, f"{done.stderr}\nThe transcript and the logs are in {tmp_path}"
