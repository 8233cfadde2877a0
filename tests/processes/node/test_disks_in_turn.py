"""Four members replace their disks one after the other, as the guide says, and none of a million log lines is lost.

All have archived the old blocks, so each new disk gets the state by state sync, and every line from another node's line
store. `pytest -s` shows the rates. LOG_LINES changes the number of lines.
"""

import os
import shutil
import time
from pathlib import Path
from random import Random

import pytest
import trio

from p2pledger.client.ledger import open_ledger
from p2pledger.primitives.errors import Unavailable
from tests.processes.node.health import metric_becomes
from tests.processes.node.long_history import cluster_with_many_lines
from tests.processes.node.ports import addresses_of, reserved
from tests.processes.node.terminal import Terminal

pytestmark = [pytest.mark.process, pytest.mark.extended("renewals"), pytest.mark.timeout(6 * 3_600)]

LINES = int(os.environ.get("LOG_LINES", "1000000"))
PATIENCE_S = 1_800
GROWTH_MIB_MAX = 48
"""How much a node's own memory may grow while it fetches. A million lines are 300 MB, and 90 MB in packs."""


async def test_four_members_replace_their_disks_in_turn(tmp_path):
    cluster, lengths = cluster_with_many_lines(tmp_path / "cluster", 4, LINES // 20, LINES)
    with reserved(addresses_of(cluster)), cluster:
        await replace_all_disks(cluster, lengths, tmp_path)


async def replace_all_disks(cluster, lengths, folder):
    user = Terminal(cluster, folder)
    await cluster.start()
    await cluster.wait_ready(timeout_s=PATIENCE_S)
    for name, following in zip(cluster.names, (*cluster.names[1:], cluster.names[0]), strict=True):
        home = ("--home", cluster.homes[name])
        await user.types("node", "lines", "status", "--wait", *home)
        await user.types("node", "lines", "can-wipe", *home)
        await cluster.stop(name, timeout_s=PATIENCE_S)
        shutil.rmtree(cluster.homes[name] / "data")
        await cluster.start(name, arguments=["--accept-resign-risk"])
        await fetches(cluster, name, user, following, lengths.total())
        assert (await user.types("node", "lines", "status", "--wait", *home))["holds_all"]
        await doctor_passes(user, home)
    longest, *others = (pid for pid, _ in lengths.most_common())
    for name in cluster.names:
        await metric_becomes(cluster, name, "p2pledger_lines_complete_copies", 4)
        checked = await user.types("node", "lines", "check", "--home", cluster.homes[name])
        assert (checked["missing"], checked["lost"]) == (0, 0)
        async with open_ledger(cluster.founding, cluster.addresses([name]), cluster.wallet(name).account) as ledger:
            for pid in (longest, *Random(name).sample(others, 200)):
                assert len((await ledger.log(pid)).lines) == lengths[pid]
        events = {event.get("event") for event in cluster.events(name)}
        assert {"state_taken", "lines_fetched"} <= events and not events & {"lines_refused", "peer_disconnected"}


async def doctor_passes(user, home):
    with trio.fail_after(120):
        while (done := await user.run("doctor", *home)).returncode:
            print(done.stdout.decode())
            await trio.sleep(2)


async def fetches(cluster, name, user, following, total):
    """Watch a node fetch all lines. The next member must be told to wait meanwhile."""
    pid, sizes = cluster.pids()[name], []

    async def missing():
        try:
            return await cluster.metric(name, "p2pledger_lines_missing")
        except Unavailable:  # It restarts at the end of its state sync.
            return 0

    with trio.fail_after(PATIENCE_S):
        while not await missing():
            await trio.sleep(0.25)  # Asking more often would slow the state sync down.
    began_s, before = time.monotonic(), {one: cpu_s(process) for one, process in cluster.pids().items()}
    async with trio.open_nursery() as nursery:
        nursery.start_soon(
            lambda: user.types("node", "lines", "can-wipe", "--home", cluster.homes[following], expect=75)
        )
        while not any(event.get("event") == "lines_fetched" for event in cluster.events(name)):
            sizes.append(own_mib(pid))
            await trio.sleep(0.5)
        took_s = time.monotonic() - began_s
        spent = {one: 1e6 * (cpu_s(process) - before[one]) / total for one, process in cluster.pids().items()}
    print(
        f"{name}: {total / took_s:,.0f} lines a second; CPU time per line {spent.pop(name):.0f} µs, and "
        f"{sum(spent.values()):.0f} µs at all others; memory from {sizes[0]} to at most {max(sizes)} MiB"
    )
    assert max(sizes) - sizes[0] <= GROWTH_MIB_MAX


def cpu_s(pid):
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def own_mib(pid):
    """Return a process's memory without the mapped stores."""
    return int(Path(f"/proc/{pid}/status").read_text().partition("RssAnon:")[2].split()[0]) >> 10
