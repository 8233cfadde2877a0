"""`doctor` at one member's machine, over real links, while another member's process stands still."""

import json
import os
import signal
import sys

import pytest
import trio

pytestmark = pytest.mark.process


@pytest.mark.extended("processes")
async def test_a_process_that_stands_still_is_named_from_afar_and_at_home(consortium):
    """Through the own node, and at the home itself with what lets it go on."""
    cluster = consortium(4)
    await cluster.start()
    await cluster.wait_ready()
    here, there = cluster.names[0], cluster.names[3]
    with trio.fail_after(120):  # A quorum is ready before every link is up.
        while [row["answers"] for row in (await diagnosis(cluster.homes[here]))["members"]] != [True] * 4:
            pass
    frozen = cluster.member(there).process
    frozen.send_signal(signal.SIGSTOP)
    os.waitpid(frozen.pid, os.WUNTRACED)
    try:
        # The other nodes need a moment to notice the silence, and on a busy machine may briefly lag themselves.
        expected, from_afar = (0, "moves", [(there, True)]), None
        with trio.move_on_after(120):
            while from_afar != expected:
                found = await diagnosis(cluster.homes[here])
                named = [(one["member"], "did not answer" in one["reason"]) for one in found["findings"]]
                from_afar = (found["spare"], found["chain"], named)
        assert from_afar == expected
        at_home = await diagnosis(cluster.homes[there])
        assert f"kill -CONT {frozen.pid}" in at_home["findings"][0]["remedy"]
    finally:
        frozen.send_signal(signal.SIGCONT)
    await cluster.stop()


async def diagnosis(home):
    command = [sys.executable, "-m", "p2pledger", "doctor", "--home", str(home), "--output", "json"]
    with trio.fail_after(60):
        done = await trio.run_process(command, capture_stdout=True, check=False)
    return json.loads(done.stdout)
