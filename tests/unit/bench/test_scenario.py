"""Scenario files: those that come with the source are good, and mistakes are named."""

import json
from pathlib import Path

import msgspec
import pytest

from bench.baselines.released import plan_for, stage_plan
from bench.scenario import SCENARIOS, load, parse, scaled
from bench.validators import verify_threads
from p2pledger.primitives.errors import InvalidInput

STAGE = 'name = "x"\n[[stages]]\nname = "s"\n[[stages.points]]\nname = "p"\n'
COMPARED = STAGE.replace('"s"', '"s"\ncompare_with = ["cometbft", "release-0.3.0"]')


@pytest.mark.parametrize("path", sorted(SCENARIOS.glob("*.toml")), ids=lambda path: path.stem)
def test_each_shipped_scenario_is_good_and_has_its_files_name(path: Path) -> None:
    """So `python -m bench run NAME` finds it, and so does a path from any folder that ends with it."""
    assert load(Path(path.stem)).name == load(Path("scenarios", path.name)).name == path.stem


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ('name = "x"', "at least one"),
        (STAGE + "colour = 1\n", "colour"),
        (STAGE + 'loop = "open"\n', "either rate or load"),
        (STAGE + 'loop = "open"\nrate = 1\nload = 1\n', "either rate or load"),
        (STAGE + "rate = 5\n", "closed loop"),
        (STAGE + 'loop = "open"\nload = 0.5\n', "must come earlier"),
        (STAGE + '[[stages.points]]\nname = "p"\n', "names must be unique"),
        (STAGE + 'faults = [{ at_s = 1, do = "cut" }]\n', "relays"),
        (STAGE + 'faults = [{ at_s = 1, do = "crash", who = "everybody" }]\n', "everybody"),
        (STAGE + 'warm_up_s = 2\nfaults = [{ at_s = -3, do = "crash" }]\n', "before the load"),
        (STAGE.replace('"s"', '"s"\nn = [51]'), "<= 50"),
        (STAGE.replace('"s"', '"s"\nwan = { los = 0.1 }'), "wan has no key 'los'"),
        (STAGE.replace('"s"', '"s"\nwan = { preset = "mars" }'), "x.toml: .*unknown preset 'mars'"),
        ("name = ", "x.toml"),
        (COMPARED.replace('"s"', '"s"\nworkload = "health"'), "one signature per transaction"),
        (COMPARED + 'workload = "health"\n', "one signature per transaction"),
        (COMPARED.replace('"s"', '"s"\nworkload = "consents"'), "0.3.0 has no workload consents"),
        (COMPARED + 'proofs = 0.1\nfaults = [{ at_s = 1, do = "crash" }]\n', "cannot run with faults, proofs"),
        ('baselines = ["cometbft"]\n' + COMPARED, "both baselines and compare_with"),
        (COMPARED + COMPARED.replace('name = "x"', "").replace('"s"', '"t"'), "compared with cometbft, p, p"),
    ],
)
def test_a_mistake_is_refused_with_its_place(text: str, words: str) -> None:
    """The rule and the value, as everywhere."""
    with pytest.raises(InvalidInput, match=words):
        parse(text, "x.toml")


def test_a_missing_file_is_named() -> None:
    """Neither a path nor a shipped name."""
    with pytest.raises(InvalidInput, match="no-such"):
        load(Path("no-such"))


def test_scaling_shortens_everything_that_takes_time() -> None:
    """Durations, prefill and the moments of faults, in proportion."""
    fault = 'faults = [{ at_s = 4, do = "crash" }]\nduration_s = 8\n'
    scenario = scaled(parse(STAGE.replace('"s"', '"s"\nprefill = 100') + fault, "x"), 0.5)
    (stage,) = scenario.stages
    (point,) = stage.points
    assert (point.warm_up_s, point.duration_s, stage.prefill, point.faults[0].at_s) == (1.5, 4, 50, 2)
    assert scenario.floor_seconds == 1
    with pytest.raises(InvalidInput, match="above 0"):
        scaled(scenario, 0)


@pytest.mark.parametrize(("n", "processors", "threads"), [(4, 2, 0), (1, 2, 1), (2, 4, 1), (4, 16, 3)])
def test_validators_get_verify_threads_for_their_share(n: int, processors: int, threads: int) -> None:
    """A thread for each processor beyond a validator's first, and none where several share one."""
    cores = list(range(processors))
    (stage,) = parse(STAGE.replace('"s"', f'"s"\nvalidator_cores = {cores}'), "x").stages
    assert verify_threads(stage, n) == threads


def test_an_earlier_release_gets_the_peaks_and_quarters_of_the_same_stages() -> None:
    """It refuses keys that it does not know, so it gets a file of its own."""
    pairs = load(SCENARIOS / "release.toml")
    stages = parse(plan_for(pairs), "plan").stages
    assert [(one.name, one.workload) for one in stages] == [(one.name, one.workload) for one in pairs.stages]
    loads = [[(point.name, point.load) for point in one.points] for one in stages]
    assert loads == [[("peak", None), ("quarter", 0.25)], [("peak", None)]]
    assert {point.duration_s for one in stages for point in one.points} == {pairs.baseline_seconds}


def test_release_three_gets_the_same_stage_with_the_rates_that_were_found() -> None:
    stage = load(SCENARIOS / "pairs.toml").stages[0]
    peak, quarter, *_ = stage.points
    stage = msgspec.structs.replace(stage, n=(4, 7), points=(peak, msgspec.structs.replace(quarter, rate=800.0)))
    plan = stage_plan(stage, 7, 3, 0.3).decode()
    assert "compare_with" not in json.loads(plan)["stages"][0]
    scenario = parse(plan, "plan.json")
    assert (scenario.seed, scenario.stages[0].n, scenario.stages[0].points[0]) == (3, (7,), peak)
    assert scenario.stages[0].points[1].rate == 800


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_scenario_may_be_saved_as_windows_editors_do(tmp_path: Path, encoding: str) -> None:
    shipped = min(SCENARIOS.glob("*.toml"))
    (tmp_path / "own.toml").write_text(shipped.read_text(), encoding)
    assert load(tmp_path / "own.toml") == load(shipped)
