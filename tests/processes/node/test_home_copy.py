"""A home is copied while its node runs, and a machine that is lost comes back from the copy without a second vote."""

import shutil
import subprocess
import sys

import pytest

from p2pledger.cli.common.exit_statuses import BAD_CONFIG
from tests.processes.node.health import height, hospital, load, votes_are_heard

pytestmark = pytest.mark.process
WITHIN_S = 60.0


@pytest.mark.extended("processes")
async def test_a_lost_machine_comes_back_from_a_backup_and_contradicts_nobody(consortium, tmp_path):
    """P20: the copy knows the votes up to its moment; the node that votes on meanwhile makes it an old one."""
    cluster = consortium(4)
    await cluster.start()
    await cluster.wait_ready()
    *friends, lost = cluster.names
    home, backup = cluster.member(lost).home, tmp_path / "backups" / "today"
    async with hospital(cluster, friends) as at, load(at, 1) as running:
        await running.more(20)
        command = [sys.executable, "-m", "p2pledger", "backup", "home", "--home", str(home), "--to", str(backup)]
        assert subprocess.run(command, check=False).returncode == 0
        assert cluster.member(lost).is_running
        assert not (backup / "shares").exists()
        await running.more(10)
        cluster.kill(lost)
        shutil.rmtree(home)
        shutil.copytree(backup, home)
        await cluster.start(lost)
        assert await cluster.wait_end(lost) == BAD_CONFIG, "nobody has said that the old machine is gone"
        above = await height(cluster, friends[0]) + cluster.founding.parameters.window
        await cluster.start(lost, arguments=["--accept-resign-risk"])
        await cluster.wait_ready(lost, timeout_s=WITHIN_S)
        await votes_are_heard(at, above, WITHIN_S, friends)
    for one in cluster.names:
        assert not await cluster.metric(one, "p2pledger_consensus_equivocations_total")
