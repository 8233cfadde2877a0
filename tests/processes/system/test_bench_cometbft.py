"""The baseline `cometbft`: four validators where Go is there, one line that says what is missing elsewhere."""

import shutil
import subprocess
import sys
import time
from pathlib import Path

import pytest
import trio
from msgspec import msgpack
from msgspec.structs import replace

from bench import tables
from bench.baselines import COMETBFT_PROGRAM, _build_cometbft
from bench.history import History
from bench.population import Population
from bench.progress import ProgressDisplay
from bench.run import load_results
from bench.series import counterparts
from p2pledger.demo.cluster import Cluster
from p2pledger.execution.execute import execute_block
from p2pledger.execution.keys import ORIGIN
from p2pledger.health.state_keys import REFUSALS
from p2pledger.primitives.codec import encode

pytestmark = pytest.mark.extended("cometbft")

NAMES = ("cometbft-latency", "cometbft")
SCENARIO = """
name = "one"
baselines = ["cometbft-latency", "cometbft"]
baseline_seconds = 5
"""
EQUAL = """
name = "equal"
floor_seconds = 0.1
[[stages]]
name = "s"
patients = 16
compare_with = ["cometbft", "release-0.3.0"]
points = [
    { name = "peak", in_flight = 100, warm_up_s = 0, duration_s = 2, drain_s = 60, pool_tps = 500 },
    { name = "light", loop = "open", rate = 20, warm_up_s = 0, duration_s = 1, drain_s = 60 },
]
"""


@pytest.mark.timeout(1_200)  # The first run compiles CometBFT.
def test_cometbft_commits_our_transactions_or_is_named_as_left_out(tmp_path: Path) -> None:
    """Signed by p2pledger, checked and stored by it: all that are sent are done, at the peak and at a quarter."""
    scenario, out = tmp_path / "one.toml", tmp_path / "out"
    scenario.write_text(SCENARIO)
    command = [sys.executable, "-m", "bench", "run", str(scenario), "--out", str(out)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    results = load_results(out)
    if shutil.which("go") is None:
        assert results.missing == [f"{name}: go is not installed: https://go.dev/dl, 1.27 or newer" for name in NAMES]
        return
    assert results.missing == []
    assert [one.name for one in results.points] == [f"{name} {load}" for name in NAMES for load in ("peak", "quarter")]
    assert {one.wanted_rate for one in results.points[1::2]} == {results.points[0].throughput / 4}
    assert all(one.clients_us_per_tx and one.servers_us_per_tx for one in results.points)
    assert all(one.succ > 0 and one.fail == 0 for one in results.points)


@pytest.mark.timeout(1_200)
def test_the_systems_of_a_stage_get_the_same_loads(tmp_path: Path) -> None:
    scenario, out = tmp_path / "equal.toml", tmp_path / "out"
    scenario.write_text(EQUAL)
    subprocess.run([sys.executable, "-m", "bench", "run", str(scenario), "--out", str(out)], check=True)
    results = load_results(out)
    expected = ["cometbft", "0.3.0 s"] if shutil.which("go") else ["0.3.0 s"]
    ours = [one for one in results.points if one.stage == "s"]
    assert [[other.stage for other in counterparts(one, results.points)] for one in ours] == [expected] * 2
    assert all(one.succ > 0 and one.fail == 0 for one in results.points)
    assert len({one.succ for one in results.points if one.loop == "open"}) == 1, "the same due times"


ALTERNATING = """
name = "turns"
floor_seconds = 0.1
rounds = 2
[[stages]]
name = "s"
workload = "consents"
patients = 64
compare_with = ["cometbft-consents", "cometbft"]
alternate = true
points = [{ name = "light", loop = "open", rate = 50, warm_up_s = 0, duration_s = 2, drain_s = 60 }]
"""


@pytest.mark.timeout(1_200)
def test_chains_that_stay_up_take_turns_in_an_order_that_reverses(tmp_path: Path) -> None:
    scenario, out = tmp_path / "turns.toml", tmp_path / "out"
    scenario.write_text(ALTERNATING)
    subprocess.run([sys.executable, "-m", "bench", "run", str(scenario), "--out", str(out)], check=True)
    points, order = load_results(out).points, ["cometbft-consents", "s", "cometbft"]
    assert [one.stage for one in points] == [*order, *reversed(order)]
    assert all(one.succ == points[3 * one.round].succ > 0 and one.fail == 0 for one in points)
    assert points[4].executed_before == points[1].executed_before + points[1].succ
    assert [row[1:3] for row in tables.ratios(points)[1]] == [("cometbft-consents", "2"), ("cometbft", "2")]


@pytest.mark.timeout(1_200)
def test_its_consent_contract_refuses_and_writes_what_ours_does(tmp_path: Path) -> None:
    trio.run(_build_cometbft, ProgressDisplay())
    cluster, now_ms = Cluster.create(tmp_path / "chain", 1), time.time_ns() // 10**6
    people = Population(cluster.founding, [cluster.wallet(cluster.names[0])], 1, 8, 1, now_ms)
    she, other = people.patients[:2]
    faults = [{"pid": other.persona.did}, {"consent_id": other.basis.consent_id}, {"purposes": ("BTG",)}]
    faults += [{"purposes": ()}, {"doc_commit": bytes(32)}, {"valid_to_ms": 1}, {"btg": "named"}]
    with History(list(cluster.homes.values())) as history:
        list(history.extend(one.data for one in people.registrations()))
        executor = history.executor
        (tmp_path / "rows").write_bytes(encode(list(executor.state.scan(b""))))
        sent = [one.data for one in people.plan("consents", 60, 0.0)][::-2]  # Nonces out of order, and with gaps.
        wrong = [replace(people._grant(she.persona, she.opening), **fault) for fault in faults]
        sent += [people._signed("consent", 0, she.sender, [one]).data for one in wrong]
        batch, header = history._batch(sent), replace(executor.last, height=executor.executed + 1)
        bodies = [(batch.batch, batch.transactions)]
        ours = execute_block(executor.application, header.chain, header, bodies, executor.state)
    command, block = [COMETBFT_PROGRAM, "-state", tmp_path / "rows", "apply"], encode((header.height, [*sent, sent[0]]))
    succeeded, rows = msgpack.decode(subprocess.run(command, input=block, capture_output=True, check=True).stdout)
    assert succeeded == [*(not one.receipt.code for one in ours.receipts), False] == [True] * 30 + [False] * 8
    assert dict(rows) == {key: row for key, row in ours.writes.items() if key[:1] not in (ORIGIN, REFUSALS)}
