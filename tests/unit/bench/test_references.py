"""Loads that are relative to a baseline or to another stage."""

from pathlib import Path

import pytest

from bench.run import RunRecord
from bench.scenario import offered_rate, parse
from p2pledger.primitives.errors import InvalidInput
from tests.unit.bench.points import point

SCENARIO = """
name = "x"
baselines = ["cometbft"]
[[stages]]
name = "ours"
points = [
    { name = "peak" },
    { name = "quarter", loop = "open", load = 0.25, of = "cometbft/peak" },
    { name = "half", loop = "open", load = 2, of = "quarter" },
]
"""


def test_the_rate_comes_from_the_same_round_and_size(tmp_path: Path) -> None:
    sizes = [(0, 4, 400.0), (1, 4, 800.0), (1, 7, 200.0)]
    peaks = [point(stage="cometbft", n=0, round=turn, servers=n, throughput=tps) for turn, n, tps in sizes]
    record = RunRecord(parse(SCENARIO, "x"), tmp_path, peaks)
    for turn, n, tps in sizes:
        stage = record.with_rates(record.scenario.stages[0], n, turn)
        assert offered_rate(stage, stage.points[1], {"peak": 9_000.0}) == tps / 4


def test_points_that_depend_on_a_missing_baseline_are_reported_as_skipped(tmp_path: Path) -> None:
    record = RunRecord(parse(SCENARIO, "x"), tmp_path)
    assert [one.name for one in record.with_rates(record.scenario.stages[0], 4, 0).points] == ["peak"]
    assert [text.partition(":")[0] for text in record.missing] == ["ours n=4 quarter", "ours n=4 half"]


@pytest.mark.parametrize("reference", ["etcd/peak", "cometbft/peek", "ours/peak"])
def test_an_unknown_reference_is_refused_before_the_run(reference: str) -> None:
    with pytest.raises(InvalidInput, match=f"relative to {reference}"):
        parse(SCENARIO.replace("cometbft/peak", reference), "x")
