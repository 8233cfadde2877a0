"""Confidence intervals, and the verdicts of `compare` on changes and on noise."""

from random import Random

import msgspec
import pytest

from bench.__main__ import main
from bench.compare import changed_conditions, compare
from bench.confidence import difference, estimate, t_critical
from bench.floor import Floor
from bench.goals import judge_all
from bench.run import RESULTS, Results
from bench.simulation.costs import COSTS, CostModel
from p2pledger.sim.wan import Wan
from tests.unit.bench.points import point, validator


def throughput_verdict(before, after, **fields):
    lines, _ = compare(*([point(throughput=rate, **fields) for rate in rates] for rates in (before, after)))
    return lines[0].verdict()


@pytest.mark.parametrize(("freedom", "factor"), [(1, 12.706), (2, 4.303), (4, 2.776), (9, 2.262), (120, 1.980)])
def test_the_critical_values_are_those_of_the_tables(freedom, factor):
    assert t_critical(freedom) == pytest.approx(factor, abs=0.001)


def test_an_estimate_has_an_interval_from_two_rounds_on():
    found = estimate([10, 12, 14])
    assert (found.mean, found.error) == (12, pytest.approx(4.303 * 2 / 3**0.5, abs=0.001))
    assert estimate([10]).error is None
    assert estimate([]) is None


def test_welchs_test_on_students_sleep_data():
    """R's t.test gives t = -1.8608, df = 17.776 and the two-sided p = 0.07939."""
    one = [0.7, -1.6, -0.2, -1.2, -0.1, 3.4, 3.7, 0.8, 0.0, 2.0]
    other = [1.9, 0.8, 1.1, 0.1, -0.1, 4.4, 5.5, 1.6, 4.6, 3.4]
    found = difference(one, other)
    assert found.degrees_of_freedom == pytest.approx(17.776, abs=0.001)
    assert 2 * found.p_value == pytest.approx(0.07939, abs=0.00001)


@pytest.mark.parametrize(
    ("before", "after", "word"),
    [
        ([5000] * 5, [2500, 2500, 2500, 2500, 5000], "worse"),
        ([5000] * 5, [5000, 2500, 2500, 2500, 2500], "worse"),
        ([5000] * 5, [5000, 5000, 5000, 5000, 2500], "unclear"),
        ([5000, 5100, 4900], [4000, 4100, 3900], "worse"),
        ([4000, 4100, 3900], [5000, 5100, 4900], "better"),
        ([5000, 5100, 4900], [4950, 5050, 5020], "same"),
        ([3000, 7000, 5000], [2500, 6000, 4000], "unclear"),
        ([5000, 5100, 4900], [0, 0, 0], "worse"),
        ([5000, 5100, 4900], [2500], "worse"),
        ([5000], [4000], "worse"),
    ],
)
def test_the_verdict_follows_from_all_rounds(before, after, word):
    assert throughput_verdict(before, after) == word


@pytest.mark.slow
def test_noise_in_many_points_is_rarely_called_a_change():
    """Judged one by one, some of twenty points would look worse in most comparisons."""
    chance = Random(1)

    def run():
        return [point(point=f"p{k}", throughput=chance.lognormvariate(8, 0.2)) for k in range(20) for _ in range(5)]

    def has_finding(lines):
        return any(line.is_significant and line.ratio < 1 for line in lines)

    assert sum(has_finding(compare(run(), run())[0]) for _ in range(10)) <= 1


def test_new_failures_are_worse():
    lines, _ = compare([point()], [point(succ=35_000, fail=35_000)])
    assert {line.figure for line in lines if line.verdict() == "worse"} == {"share of successes"}


@pytest.mark.parametrize("fields", [{"wan": Wan(preset="europe")}, {"loop": "open", "wanted_rate": 7000.0}])
def test_a_faster_machine_is_not_worse_where_its_speed_does_not_matter(fields):
    fast = Floor(4, 80_000, 25, 0.75)
    lines, _ = compare([point(**fields)], [point(floor_before=fast, floor_after=fast, **fields)])
    assert lines[0].verdict() == "same"


def test_a_changed_setup_is_named():
    (note,) = changed_conditions([point()], [point(wan=Wan(preset="europe"))])
    assert "network none -> europe" in note


@pytest.mark.parametrize(("vote_us", "is_named"), [(300, False), (600, True)])
def test_a_changed_cost_model_is_named(tmp_path, monkeypatch, capsys, vote_us, is_named):
    monkeypatch.chdir(tmp_path)
    for name, cost in (("first", 300), ("second", vote_us)):
        costs = CostModel(transaction_us={}, byte_us=None, vote_us=cost, commit_us=500, sync_ms=1, verify_share=0.15)
        (tmp_path / name).mkdir()
        (tmp_path / name / COSTS).write_bytes(msgspec.json.encode(costs))
        (tmp_path / name / RESULTS).write_bytes(msgspec.json.encode(Results("one", "One", [point(is_simulated=True)])))
    monkeypatch.setattr("sys.argv", ["bench", "compare", "first", "second"])
    assert main() == 0
    assert ("different costs; repeat the second with --calibration first" in capsys.readouterr().out) == is_named


def test_simulated_results_are_neither_compared_with_measured_ones_nor_judged():
    assert compare([point()], [point(is_simulated=True)])[0] == []
    assert all(verdict.value is None for verdict in judge_all([point(is_simulated=True)]))


def test_a_goal_takes_the_median_of_the_rounds():
    rounds = [point(round=k, rss_idle_bytes=mib * 1024**2) for k, mib in enumerate((500, 80, 90))]
    rounds.append(point(round=3, validators=[validator(checks_per_signature=2.0)]))
    values = {verdict.goal.id: verdict.value for verdict in judge_all(rounds)}
    assert (values["B9-idle"], values["B1-once"]) == (90, 2.0)
