"""Real nodes that run an application of their own, and `bench load` against them."""

import re
import sys
from contextlib import suppress
from pathlib import Path

import pytest
import trio

from bench.run import load_results
from examples.application.counters import COUNTERS, TOKENS, Move, key
from p2pledger.client.ledger import LedgerClient, open_ledger
from p2pledger.demo.cluster import Cluster
from p2pledger.execution.plain import OpenAccount
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from p2pledger.sim.consortium import seeded_key
from tests.processes.node.health import until

pytestmark = pytest.mark.process
ROOT = Path(__file__).parents[3]
HEALTH_LAYER = "applications|custodian|gateway|health|hospital|portal|records|wallet"
SPY = """
import atexit, pathlib, sys
from examples.application.counters import Moves
if "start" in sys.argv:
    atexit.register(lambda: pathlib.Path(sys.argv[-1], "modules").write_text("\\n".join(sys.modules)))
"""


async def is_proven(member: LedgerClient) -> bool:
    with suppress(Unavailable):
        return (await member.state(key(0)))[1] == b"%d" % TOKENS
    return False


async def test_a_node_runs_its_own_application_and_loads_nothing_of_the_health_layer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "path", list(sys.path))
    (tmp_path / "spied_counters.py").write_text(SPY)
    workload = f"{tmp_path}/spied_counters.py:Moves"
    with Cluster.create(tmp_path / "net", 1, application=workload) as cluster:
        (name,), environ = cluster.names, {"PYTHONPATH": str(ROOT)}
        await cluster.start(environ=environ)
        await cluster.wait_ready(timeout_s=180)
        async with open_ledger(cluster.founding, cluster.addresses(), cluster.wallet(name).account) as member:
            await until(lambda: is_proven(member), "the first checkpoint of a chain that no client has used", 180)
            user_key = seeded_key("user")
            await member.submit(OpenAccount(user_key.public))
            user = member.as_account(user_key)
            assert (await user.submit(Move(0, 1, 7))).code == Code.OK
            assert await member.current(key(1)) == b"%d" % (TOKENS + 7)
            assert [(await one.whoami()).role for one in (member, user)] == ["organisation", "user"]
            with pytest.raises(Rejected, match="does not let key"):
                await user.current(key(1))
        await cluster.stop(timeout_s=120)
        modules = (cluster.homes[name] / "modules").read_text().split()
    assert "p2pledger.node.node" in modules and "sqlalchemy" not in modules
    assert [module for module in modules if re.match(rf"p2pledger\.({HEALTH_LAYER})\b", module)] == []


@pytest.mark.extended("remote")
async def test_bench_load_drives_a_running_node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "path", list(sys.path))
    workload, out = f"{ROOT}/examples/application/counters.py:Moves", tmp_path / "results"
    with Cluster.create(tmp_path / "net", 1, application=workload) as cluster:
        (name,) = cluster.names
        await cluster.start()
        await cluster.wait_ready(timeout_s=180)
        options = ["--home", str(cluster.homes[name]), "--workload", workload, "--rate", "50", "--seconds", "2"]
        await trio.run_process([sys.executable, "-m", "bench", "load", *options, "--yes", "--out", out], cwd=ROOT)
        (point,) = load_results(out).points
        assert (point.n, point.fail) == (1, 0) and point.succ > 0
        async with open_ledger(cluster.founding, cluster.addresses(), cluster.wallet(name).account) as member:
            assert sum([int(await member.current(key(one))) for one in range(COUNTERS)]) == COUNTERS * TOKENS
        await cluster.stop(timeout_s=120)
