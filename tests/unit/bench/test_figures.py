"""What goes into the CSV files and onto the curves of the plots, and that older results keep opening."""

import csv
import json

import msgspec
import pytest

from bench.csv_files import write_all
from bench.curves import labels, load_curves, sweeps
from bench.gateway.charts import copies
from bench.run import load_results
from p2pledger.primitives.errors import InvalidInput
from p2pledger.sim.wan import Wan
from tests.unit.bench.points import point

NEW_FIELDS = ("round", "seed", "payload_bytes", "transaction_bytes", "in_flight", "wan", "is_simulated")


def open_loop(rate, **fields):
    return point(**{"point": f"r{rate}", "loop": "open", "wanted_rate": float(rate), "throughput": rate} | fields)


def test_the_csv_files_have_every_round_and_the_interval(tmp_path):
    rounds = [point(round=k, throughput=rate, is_simulated=True) for k, rate in enumerate((10.0, 12.0, 14.0))]
    files = {
        name: [*csv.DictReader((tmp_path / name).read_text().splitlines())] for name in write_all(rounds, tmp_path)
    }
    (summary,) = files["summary.csv"]
    found = [float(summary[f"throughput_tps{end}"]) for end in ("_low", "", "_high")]
    assert found == pytest.approx([7.03, 12, 16.97], abs=0.01)
    assert summary["proof_p50_ms"] == ""
    assert [row["throughput_tps"] for row in files["rounds.csv"]] == ["10.0", "12.0", "14.0"]
    assert {row["method"] for rows in files.values() for row in rows} == {"simulated"}


def test_a_large_payload_does_not_join_the_curve_of_small_transactions():
    points = [open_loop(80), open_loop(20), open_loop(40, payload_bytes=4096), open_loop(20), point()]
    small, large = curves = load_curves(points)
    assert [(one.first.point, len(one.rounds)) for one in small.points] == [("r20", 2), ("r80", 1)]
    assert [one.first.point for one in large.points] == ["r40"]
    assert labels(curves) == ("p2pledger, n=4, minimal", ["no payload", "4,096 B payload"])


def test_a_single_open_loop_starts_the_curve_of_the_closed_loops():
    closed = [point(point=f"c{size}", in_flight=size) for size in (6_000, 500)]
    assert [[one.first.point for one in curve.points] for curve in load_curves([*closed, open_loop(800)])] == [
        ["r800", "c500", "c6000"]
    ]
    assert labels(load_curves([*closed, open_loop(800), open_loop(20)]))[1] == ["steady", "closed loops"]


def test_each_network_has_its_own_scaling_curve():
    far = [point(stage="far", n=n, wan=Wan(preset="europe")) for n in (7, 4)]
    near = [point(stage="long", executed_before=2_000_000), point(), *(point(stage="more", n=n) for n in (7, 10))]
    curves = list(sweeps([*far, *near], "n", lambda one: one.n))
    found = [[(one.first.stage, one.first.n) for one in curve.points] for curve in curves]
    assert found == [[("far", 4), ("far", 7)], [("steady", 4), ("more", 7), ("more", 10)]]


def test_older_results_get_their_rounds_and_payloads(tmp_path):
    old = {key: value for key, value in msgspec.to_builtins(point()).items() if key not in NEW_FIELDS}
    (tmp_path / "results.json").write_text(json.dumps({"scenario": "x", "title": "", "points": [old, old]}))
    stage = {"name": "steady", "points": [{"name": "peak", "payload_bytes": 1024}]}
    (tmp_path / "scenario.json").write_text(json.dumps({"name": "x", "stages": [stage]}))
    assert [(one.round, one.payload_bytes) for one in load_results(tmp_path).points] == [(0, 1024), (1, 1024)]


def test_damaged_results_are_refused_by_name(tmp_path):
    (tmp_path / "results.json").write_text('{"scenario": ')
    with pytest.raises(InvalidInput, match=r"results\.json"):
        load_results(tmp_path)


@pytest.mark.slow
def test_the_gateway_benchmark_has_more_charts_than_there_are_samples():
    assert len(dict(copies(7))) == 7
