"""What surrounds a daemon: a log that cannot be written, and fewer open files than its settings ask for."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from p2pledger.service.process import CONNECTIONS_MIN, OWN_FILES, LossyLog


def drained(reading: int) -> bytes:
    """Everything that waits in a pipe."""
    os.set_blocking(reading, False)
    found = b""
    while True:
        try:
            found += os.read(reading, 1 << 20)
        except BlockingIOError:
            return found


def test_a_reader_that_stands_still_holds_nobody_up_and_learns_what_it_missed() -> None:
    """Lines are whole or not there, and the first one after a gap says how many are missing."""
    reading, writing = os.pipe()
    log = LossyLog(writing)
    lines = [json.dumps({"event": "said", "number": number, "words": "x" * 5_000}).encode() for number in range(20)]
    for line in lines:
        assert log.write(line + b"\n") == len(line) + 1
    assert 0 < log.lost < len(lines)
    lost, before = log.lost, drained(reading)
    log.write(b'{"event": "said_after"}\n')
    events = [json.loads(line) for line in (before + drained(reading)).splitlines()]
    assert [event.get("number") for event in events[:-2]] == list(range(len(lines) - lost))
    assert (events[-2]["event"], events[-2]["lines"]) == ("log_lines_lost", lost)
    assert events[-1] == {"event": "said_after"}
    assert log.lost == 0


@pytest.mark.parametrize("broken", ["reader gone", "disk full"])
def test_a_log_that_cannot_be_written_is_no_error(broken: str) -> None:
    """Neither for whoever writes nor at the end of the process."""
    if broken == "disk full":
        descriptor = os.open("/dev/full", os.O_WRONLY)
    else:
        reading, descriptor = os.pipe()
        os.close(reading)
    log = LossyLog(descriptor)
    for count in range(1, 4):
        log.write(b"line\n")
        assert log.lost == count
    log.close()


def seats(wanted: int, others: int, open_files_max: int) -> subprocess.CompletedProcess[str]:
    """What a process with this limit says; a process of its own, because a limit is never raised again."""
    code = (
        "import resource; from p2pledger.service.process import connections_that_fit as fit; "
        f"resource.setrlimit(resource.RLIMIT_NOFILE, (32, {open_files_max})); "
        f"print(fit({wanted}, {others}), resource.getrlimit(resource.RLIMIT_NOFILE)[0])"
    )
    return subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, cwd=Path.cwd(), check=False)


@pytest.mark.slow
def test_connections_fit_the_limit_of_open_files() -> None:
    """The soft limit is raised as far as needed; where the hard one is lower, there are fewer connections."""
    assert seats(100, 10, 1_000).stdout.split() == ["100", str(110 + OWN_FILES)]
    assert seats(1_000, 10, 200).stdout.splitlines()[-1].split() == [str(190 - OWN_FILES), "200"]
    too_few = seats(1_000, 10, 10 + OWN_FILES + CONNECTIONS_MIN - 1)
    assert "ConfigError: this process may open" in too_few.stderr
