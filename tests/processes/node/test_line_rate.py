"""A node that has lost its line store gets all lines from the only other node. `pytest -s` shows the rate."""

import os
from contextlib import closing
from datetime import datetime

import pytest
import trio

from p2pledger.home.home import Home
from p2pledger.node.storage.state_store import LmdbStateStore
from tests.processes.node.long_history import cluster_with_many_lines
from tests.processes.node.ports import addresses_of, reserved
from tests.processes.node.terminal import Terminal
from tests.processes.node.test_disks_in_turn import cpu_s

pytestmark = [pytest.mark.process, pytest.mark.extended("renewals"), pytest.mark.timeout(3_600)]

LINES = int(os.environ.get("LOG_LINES", "100000"))


async def test_a_node_fetches_all_lines_from_one_other(tmp_path):
    cluster, lengths = cluster_with_many_lines(tmp_path / "cluster", 2, LINES // 20, LINES)
    source, name = cluster.names
    delete_lines(Home.load(cluster.homes[name], {}))
    with reserved(addresses_of(cluster)), cluster:
        await cluster.start(source)
        await time_of(cluster, source, "node_started")
        await cluster.start(name)
        began = await time_of(cluster, name, "node_started")
        before = {one: cpu_s(pid) for one, pid in cluster.pids().items()}
        took = await time_of(cluster, name, "lines_fetched") - began
        spent = {one: 1e6 * (cpu_s(pid) - before[one]) / lengths.total() for one, pid in cluster.pids().items()}
        print(
            f"{lengths.total() / took.total_seconds():,.0f} lines a second; CPU time per line {spent[name]:.0f} µs, "
            f"and {spent[source]:.0f} µs at the source"
        )
        checked = await Terminal(cluster, tmp_path).types("node", "lines", "check", "--home", cluster.homes[name])
        assert (checked["missing"], checked["lost"]) == (0, 0)


async def time_of(cluster, name, event):
    with trio.fail_after(1_800):
        while not (found := [one for one in cluster.events(name) if one.get("event") == event]):
            await trio.sleep(0.05)
    return datetime.fromisoformat(found[0]["timestamp"])


def delete_lines(home):
    with closing(LmdbStateStore(home.state, home.founding.chain)) as store:
        with store.snapshot() as snapshot:
            keys = [key for key, _ in snapshot.lines.scan(b"")]
        store.write_lines(dict.fromkeys(keys))
