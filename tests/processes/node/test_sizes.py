"""An operator sees what fills the disk."""

import json
import sys
from pathlib import Path
from typing import Any

import pytest
import trio

from tests.processes.node.health import hospital

pytestmark = pytest.mark.process


async def sizes(home: Path) -> dict[tuple[str, str], dict[str, Any]]:
    """What the command prints, by place and part."""
    command = [sys.executable, "-m", "p2pledger", "--output", "json", "sizes", "--home", str(home)]
    done = await trio.run_process(command, capture_stdout=True)
    return {(row["in"], row["part"]): row for row in json.loads(done.stdout)}


@pytest.mark.extended("processes")
async def test_sizes_show_what_fills_the_disk_of_a_running_node(consortium):
    """The ledger's parts add up to its file, the node goes on, and what has settled in the state is shown by kind.

    Compacting it, while its chain can do without it or may stand, is one command.
    """
    cluster = consortium(1)
    await cluster.start()
    await cluster.wait_ready()
    home = cluster.member(cluster.names[0]).home
    async with hospital(cluster) as at:
        await at.issue()
        running = await sizes(home)
        await at.issue()
    assert {
        ("ledger", "votes"),
        ("ledger", "write-ahead log"),
        ("state", "latest changes"),
        ("home", "shares"),
        ("home", "deposits"),
    } <= running.keys()
    for anyway, status in (((), 78), (("--anyway",), 0)):
        command = [sys.executable, "-m", "p2pledger", "compact", "--home", str(home), *anyway]
        assert (await trio.run_process(command, check=False)).returncode == status
    async with hospital(cluster) as at:
        await at.issue()
    await cluster.stop()
    stopped = await sizes(home)
    assert stopped["state", "organisation"]["entries"] == 1
    assert stopped["ledger", "blocks"]["entries"] > running["ledger", "blocks"]["entries"] > 0
    assert not any(part.startswith("kind ") for _, part in stopped)
    file = (home / "data" / "ledger" / "data.mdb").stat().st_size
    assert sum(row["bytes"] for (place, _), row in stopped.items() if place == "ledger") == file
