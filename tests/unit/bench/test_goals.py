"""Goals, comparisons and tables: what is said about figures."""

import msgspec
import pytest

from bench import tables
from bench.compare import FigureComparison, compare
from bench.floor import Floor, mean_floor
from bench.goals import FIGURES, Goal, judge_all, load_goals
from bench.summary import CatchUp, FaultNote, PointResult, latency_of
from tests.unit.bench.points import FLOOR, point, validator


def changed(one: PointResult, **fields: object) -> PointResult:
    return msgspec.structs.replace(one, **fields)


def values(*points: PointResult) -> dict[str, float]:
    return {one.goal.id: one.value for one in judge_all(points) if one.value is not None}


def test_every_goal_names_a_figure_and_aims_beyond_what_it_must() -> None:
    """A wish below the gate would be met by what misses it."""
    goals = load_goals()
    assert {goal.figure for goal in goals} <= set(FIGURES)
    assert len({goal.id for goal in goals}) == len(goals)
    for goal in goals:
        assert (goal.must is None) == (goal.aim is None), goal.id
        if goal.must is not None and goal.aim is not None:
            assert goal.aim >= goal.must if goal.least else goal.aim <= goal.must


@pytest.mark.parametrize(
    ("least", "value", "word"),
    [
        (True, 0.9, "aim"),
        (True, 0.8, "met"),
        (True, 0.7, "met"),
        (True, 0.69, "missed"),
        (False, 0.7, "aim"),
        (False, 0.71, "missed"),
        (True, None, "not measured"),
    ],
)
def test_a_goal_is_met_at_its_bound(least: bool, value: float | None, word: str) -> None:
    """Lower bounds and upper ones; what was not measured is neither met nor missed."""
    must, aim = (0.7, 0.9) if least else (0.7, 0.7)
    assert Goal("B0", "x", "x", least, must, aim).judge(value) == word


def test_a_figure_without_a_gate_is_reported() -> None:
    """Milliseconds of one machine judge nothing."""
    assert Goal("B0", "x", "x", least=False).judge(0.5) == "reported"
    assert "reported" in tables.plain(tables.goals(judge_all([point(loop="open", load=0.5)])))


def test_a_proof_latency_that_lacks_the_slowest_proofs_is_not_measured() -> None:
    whole = point(loop="open", load=0.5, proof_latency=latency_of([0.4]))
    cut = changed(whole, missing_proofs=1)
    assert [FIGURES["p99_half_proof_ms"]([one]) for one in (whole, cut)] == [400.0, None]
    assert FIGURES["p50_half_ms"]([cut]) == 200.0


def test_the_main_goals_follow_from_one_peak() -> None:
    """7,000 tx/s over a floor of 10,000; 20 us outside verification by a verify of 50 us."""
    only = [point()]
    assert values(*only) == {"B1-once": 1.0}
    figures = {name: FIGURES[name](only) for name in ("verify_share", "outside_minimal")}
    assert figures == {"verify_share": 0.8, "outside_minimal": pytest.approx(0.4)}


def test_what_runs_in_turn_is_compared_round_by_round() -> None:
    """The median of the ratios: one round on a busy machine moves neither side alone."""
    rounds = []
    for speed in (1.0, 0.1, 1.0):  # the second round had a tenth of the machine
        ours = point(throughput=6_000.0 * speed)
        old = [validator(cpu_us_per_tx=200.0, written_bytes_per_tx=4_000.0)] * 4
        rounds += [
            changed(ours, stage="0.1.0 steady", release="0.1.0", validators=old),
            changed(ours, stage="0.1.0 health", release="0.1.0", validators=old, workload="health"),
            ours,
            changed(ours, workload="health", validators=[validator(cpu_us_per_tx=120.0)] * 4),
        ]
    found = values(*rounds)
    assert (found["B2"], found["B2-minimal"]) == (0.6, 0.5)
    assert found["B8-bytes-new"] == 0.25
    assert "B2-python" not in found


def test_each_figure_is_compared_with_the_better_cometbft_of_its_round() -> None:
    """Clients' CPU time counts on both sides, and latency only at the rate that CometBFT was given."""
    rounds = []
    for turn, speed in enumerate((1.0, 0.1, 1.0)):
        ours = point(throughput=6_000.0 * speed, clients_us_per_tx=50.0, round=turn)
        comet = changed(ours, n=0, validators=[], clients_us_per_tx=100.0)
        bulk = changed(comet, stage="cometbft", throughput=4_000.0 * speed, servers_us_per_tx=900.0)
        quick = changed(comet, stage="cometbft-latency", throughput=2_000.0 * speed, servers_us_per_tx=800.0)
        quarter = {"point": "quarter", "loop": "open", "load": 0.25, "wanted_rate": 500.0 * speed}
        quarter["send_rate"] = quarter["wanted_rate"]
        rounds += [
            quick,
            changed(quick, latency=latency_of([0.1, 0.1, 0.7]), **quarter),
            bulk,
            changed(bulk, latency=latency_of([0.14]), **quarter),
            ours,
            changed(ours, latency=latency_of([0.3]), **quarter | {"wanted_rate": 1_500.0 * speed}),
            changed(ours, latency=latency_of([0.07]), load_of="cometbft-latency/peak", **quarter),
        ]
    found = values(*rounds)
    assert [found[goal] for goal in ("B1", "B1-cpu", "B3", "B3-p99")] == pytest.approx([1.5, 2.0, 0.7, 0.5])
    assert values(*reversed(rounds))["B5-25-p50-ms"] == pytest.approx(300)
    assert "B3" not in values(*(one for one in rounds if not one.load_of))
    assert tables.systems(rounds)[1][2][:2] == ("cometbft peak", "4,000 (400 to 4,000)")


def closed(in_flight: int, throughput: float, system: str = "", **fields: object) -> PointResult:
    other = {"stage": system, "n": 0, "validators": []} if system else {}
    return point(point=f"flight-{in_flight}", in_flight=in_flight, throughput=throughput, **other | fields)


def test_peaks_are_compared_only_at_equal_numbers_in_flight() -> None:
    ours = [closed(6_000, 6_000.0), closed(12_000, 6_600.0)]
    quick = closed(6_000, 3_000.0, "cometbft-latency")
    equal, more = closed(6_000, 5_000.0, "cometbft"), closed(18_000, 6_000.0, "cometbft")
    assert [values(*ours, quick, equal, more)[goal] for goal in ("B1", "B1-best")] == [1.2, 1.1]
    assert "B1" not in values(*ours, quick, more), "only the weaker configuration had as many in flight"


def test_a_failure_of_the_stronger_cometbft_leaves_the_goal_unmeasured() -> None:
    ours, quick = closed(6_000, 6_000.0), closed(6_000, 3_000.0, "cometbft-latency")
    for failed in ([], [closed(6_000, 0.0, "cometbft")]):
        assert not {"B1", "B1-best", "B1-cpu"} & set(values(ours, quick, *failed))
    assert "B1" not in values(ours, quick, closed(6_000, 4_000.0, "cometbft", mean_in_flight=3_500.0))
    quarter = {"loop": "open", "load": 0.25, "wanted_rate": 500.0}
    assert "B3" not in values(point(**quarter), point(stage="cometbft", n=0, validators=[], **quarter))


def test_many_senders_have_a_figure_of_their_own() -> None:
    few = [closed(6_000, 6_000.0), closed(6_000, 5_000.0, "cometbft"), closed(6_000, 1.0, "cometbft-latency")]
    many = [closed(6_000, 3_000.0, workload="consents"), closed(6_000, 4_000.0, "cometbft", workload="consents")]
    assert [values(*many, *few)[goal] for goal in ("B1", "B1-best", "B1-senders")] == [1.2, 1.2, 0.75]


def test_release_three_is_compared_at_the_same_load_and_by_the_largest_validator() -> None:
    sizes = [validator(rss_max_bytes=100)] * 3
    ours = closed(6_000, 3_000.0, workload="health", validators=[*sizes, validator(rss_max_bytes=260)])
    old = changed(ours, release="0.3.0", point="peak", throughput=2_500.0)
    old = changed(old, validators=[*sizes, validator(rss_max_bytes=200)])
    assert values(old, ours) == {"B14-health": 1.2, "B14-memory": 1.3}
    assert values(changed(old, in_flight=2_000), ours) == {}


def test_the_systems_stand_side_by_side_from_the_lightest_load_to_the_heaviest() -> None:
    rounds = []
    for turn, speed in enumerate((1.0, 0.5, 2.0)):
        slow = {"round": turn, "latency": latency_of([0.4])}
        rounds += [closed(6_000, 4_000 * speed, "cometbft", **slow), closed(500, 1_000 * speed, "cometbft", **slow)]
        rounds += [closed(size, tps * speed, round=turn) for size, tps in ((6_000, 6_000), (500, 3_000), (9, 90))]
    rows = tables.side_by_side(rounds)[1]
    assert [(load.split()[2], system, tps.split()[0]) for load, system, tps, *_ in rows] == [
        ("500", "p2pledger", "3,000"),
        ("500", "cometbft", "1,000"),
        ("6,000", "p2pledger", "6,000"),
        ("6,000", "cometbft", "4,000"),
    ]
    assert rows[3][-2:] == ("1.50 (1.50 to 1.50)", "0.50 (0.50 to 0.50)")


def test_a_run_without_native_code_is_held_against_the_release_in_every_figure() -> None:
    """The release runs first; its quarter is neither its peak nor ours."""
    quarter = {"point": "quarter", "loop": "open", "load": 0.25}
    old = point(point="peak", stage="0.1.0", release="0.1.0", throughput=2_000.0)
    old = changed(old, validators=[validator(cpu_us_per_tx=200.0)] * 4)
    ours = point(throughput=2_200.0, validators=[validator(cpu_us_per_tx=180.0)] * 4, lacks_native_code=True)
    one_round = [
        old,
        changed(old, latency=latency_of([0.1]), validators=[validator(cpu_us_per_tx=20.0)] * 4, **quarter),
        changed(old, workload="health"),
        ours,
        changed(ours, latency=latency_of([0.06]), **quarter),
        changed(ours, workload="health", validators=[validator(cpu_us_per_tx=190.0)] * 4),
    ]
    found = values(*one_round, *one_round)
    assert (found["B1-release"], found["B2-minimal"], found["B2-python"]) == (1.1, 0.9, 0.95)
    assert (found["B3-python"], found["B5-25-p50-ms"]) == (pytest.approx(0.6), pytest.approx(60))
    assert "B2" not in found


def test_ten_operations_are_judged_however_many_transactions_the_peak_before_them_had() -> None:
    peak = point(throughput=5_000.0)
    ten = changed(peak, point="ten", operations=10, operations_per_s=15_000.0, executed_before=90_000)
    assert values(peak, ten)["B4"] == 3.0
    assert "B4" not in values(peak, changed(ten, stage="grown"))


def test_one_validator_that_checks_twice_misses_the_goal_of_once() -> None:
    """The worst counts, not the mean."""
    assert values(point(validators=[validator()] * 3 + [validator(checks_per_signature=1.2)]))["B1-once"] == 1.2


def test_goals_that_compare_points_find_both() -> None:
    """Each by what it is: operations, load, validators, settings, faults, length of the chain."""
    peak = point(rss_idle_bytes=64 * 1024**2)
    slow = latency_of([0.05, 0.06, 0.1])
    found = values(
        peak,
        changed(peak, point="ten", operations=10, operations_per_s=35_000.0),
        changed(peak, point="quarter", loop="open", load=0.25, latency=slow),
        changed(peak, point="overload", loop="open", load=2.0, throughput=6_300.0),
        changed(peak, n=7, validators=[validator(cpu_us_per_tx=110.0)] * 7),
        changed(peak, point="crashed", throughput=6_650.0, faults=[FaultNote(0.0, "crash backup: validator 1")]),
        changed(peak, point="killed", loop="open", longest_gap_s=1.4, faults=[FaultNote(2.0, "crash primary: x")]),
        changed(peak, stage="away", catch_up=CatchUp(15_000, 1.0, 1.0)),
        changed(
            peak, point="late-ten", operations=10, executed_before=50_000, validators=[validator(cpu_us_per_tx=900.0)]
        ),
        changed(peak, stage="long", executed_before=50_000),
        changed(peak, stage="long", executed_before=2_000_000, validators=[validator(cpu_us_per_tx=120.0)]),
        changed(peak, stage="pysyncobj", n=0, throughput=2_000.0),
    )
    assert found["B4"] == 5.0
    assert (found["B5-25-p50-ms"], found["B5-25-p99-ms"]) == (pytest.approx(60), pytest.approx(100))
    assert found["B6"] == 0.9
    assert found["B7-n7"] == pytest.approx(1.1)
    assert (found["B8"], found["B8-bytes"]) == (pytest.approx(1.2), 1_000)
    assert found["B8-bytes-old"] == pytest.approx(1_000 / 12_050)
    assert (found["B9-idle"], found["B9-2M"]) == (64, 60)
    assert found["B11"] == pytest.approx(0.75)
    assert (found["B12-backup"], found["B12-primary"]) == (0.95, 1.4)
    assert found["B13"] == 3.5


def test_the_same_run_on_a_machine_half_as_fast_is_the_same() -> None:
    """Throughput, latencies and processor time are judged by what each run's own machine could do."""
    slow_floor = Floor(4, 20_000, 100, 3.0)
    slow = point(
        throughput=3_500.0,
        latency=latency_of([0.2, 0.4, 0.6]),
        validators=[validator(cpu_us_per_tx=200.0)] * 4,
        floor_before=slow_floor,
        floor_after=slow_floor,
    )
    lines, single = compare([point()], [slow])
    assert [line.verdict() for line in lines] == ["same"] * 5
    assert single == []


def test_more_is_better_for_throughput_only() -> None:
    """The words follow what is good, not what is more."""
    better = point(throughput=8_000.0, latency=latency_of([0.05] * 3))
    words = {line.figure: line.verdict() for line in compare([point()], [better])[0]}
    assert words["throughput ÷ floor"] == "better"
    assert words["p50 ÷ (fsync + 10 verifies)"] == "better"
    assert words["bytes written per tx"] == "same"


@pytest.mark.parametrize(("after", "word"), [(1.09, "same"), (1.12, "better"), (0.92, "same"), (0.90, "worse")])
def test_a_margin_holds_alike_in_both_directions(after: float, word: str) -> None:
    """What A is to B, B is to A."""
    line = FigureComparison("p", "f", 1.0, after, True)
    assert line.verdict() == word
    opposite = {"same": "same", "better": "worse", "worse": "better"}[word]
    assert FigureComparison("p", "f", after, 1.0, True).verdict() == opposite
    assert line.text().startswith(word)


def test_points_of_one_run_only_are_named() -> None:
    """Nothing is silently left out."""
    lines, single = compare([point()], [point(point="other")])
    assert (lines, single) == ([], ["steady n=4 other", "steady n=4 peak"])


def test_calipers_table_has_calipers_columns() -> None:
    """So that results can stand beside published ones."""
    heads, rows = tables.caliper([point(latency=None), point()])
    assert heads[:4] == ("Name", "Succ", "Fail", "Send Rate (TPS)")
    assert rows[0][4:7] == ("–", "–", "–")
    assert rows[1] == ("steady n=4 peak", "70000", "0", "7,000.0", "0.30", "0.10", "0.20", "7,000.0")


def test_all_tables_are_written_for_results_without_validators() -> None:
    """Baselines have no floor, no phases and no goals of their own."""
    bare = point(n=0, validators=[], floor_before=None, floor_after=None, latency=None)
    every = [tables.caliper, tables.latencies, tables.resources, tables.phases]
    for text in [tables.markdown(table([bare, point()])) for table in every]:
        assert len({line.count("|") for line in text.splitlines()}) == 1
    assert "missed" in tables.plain(tables.goals(judge_all([point(validators=[validator(checks_per_signature=2.0)])])))


def test_the_floor_of_a_load_is_the_mean_around_it() -> None:
    """Transactions a second: each is verified by every process."""
    assert FLOOR.tps == 10_000
    assert mean_floor(FLOOR, Floor(4, 20_000, 70, 2.5)) == Floor(4, 30_000, 60, 2.0)


def test_results_come_back_from_json_as_they_were() -> None:
    """What `report` and `compare` read is what `run` has written."""
    one = point(validators=[validator(), None], faults=[FaultNote(1.0, "crash backup: validator 1")])
    assert msgspec.json.decode(msgspec.json.encode(one), type=PointResult) == one
