"""`p2pledger.sim` as others use it: plans as data, smaller failing plans, many runs, the command."""

import json
import multiprocessing
import os
import re
import signal
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner
from hypothesis import HealthCheck, given, settings

from p2pledger.cli.main import root
from p2pledger.primitives.errors import InvalidInput
from p2pledger.sim import Faults, InvariantBroken, Kind, Plan, Registers, draw, run_many, run_plan
from p2pledger.sim.faults import Chance
from p2pledger.sim.plan import PROFILES
from p2pledger.sim.references import BUILT_IN
from p2pledger.sim.runs import LAYERS
from p2pledger.sim.shrink import shrunk
from p2pledger.sim.steps import ReplayableRandom, Step
from p2pledger.sim.strategies import fault_plans
from p2pledger.state.view import StateView

pytestmark = pytest.mark.slow

QUICK = settings(max_examples=25, deadline=None, derandomize=True, suppress_health_check=list(HealthCheck))


class Forbidden(Registers):
    """Claims that a register is never set: wrong as soon as anything is executed."""

    def check(self, state: StateView) -> None:
        assert not list(state.scan(b"\x7f")), "a register was set"


# Plans


@pytest.mark.parametrize("profile", PROFILES)
def test_a_plan_survives_being_saved(profile: str) -> None:
    for seed in range(8):
        plan = draw(seed, 7, profile)
        assert Plan.from_json(plan.to_json()) == plan


@QUICK
@given(fault_plans(nodes=7))
def test_any_plan_survives_being_saved(plan: Plan) -> None:
    assert Plan.from_json(plan.to_json()) == plan
    assert len(plan.liars) <= 2


def test_the_widest_recorded_numbers_survive_being_saved() -> None:
    random, drawn = ReplayableRandom(), []
    random.record(lambda: (random.randbytes(32), random.randbytes(33), random.random()), drawn.append)
    assert drawn[0][0] > 2**200
    plan = Plan(1, steps=(Step(0, 0, drawn[0]), Step(1, 1, (2**256 - 1,))), probes=(drawn[0],))
    assert Plan.from_json(plan.to_json()) == plan
    for too_wide in (Plan(2**64), Plan(1, steps=(Step(2**64, 0),))):
        with pytest.raises(InvalidInput, match="must fit in 64 bits"):
            Plan.from_json(too_wide.to_json())


def test_equal_plans_are_equal_runs_and_a_log_changes_nothing() -> None:
    plan = replace(draw(3, 4), heights=5, rounds=20)
    log: list[str] = []
    first, second = run_plan(plan, log=log), run_plan(Plan.from_json(plan.to_json()))
    assert first.trace == second.trace
    assert len(log) > 100


def test_a_draw_of_one_kind_moves_none_of_another() -> None:
    """Streams by name: whatever one gives, the others give the same; and they are not the same stream."""
    undisturbed, disturbed = Chance(5), Chance(5)
    for _ in range(3):
        disturbed["clients"].random()
    assert disturbed["network"].random() == undisturbed["network"].random()
    assert Chance(5)["network"].random() != Chance(5)["clients"].random()
    assert Chance(5)["network"].random() != Chance(6)["network"].random()


@pytest.mark.parametrize(
    ("text", "named"),
    [
        ("{", "not a scenario: .*line 1"),
        ('{"seed": "x"}', "seed"),
        ('{"seed": 1, "liars": {"0": "Judas"}}', "Judas"),
        ('{"seed": 1, "nodes": 99}', "99"),
        ('{"seed": 1, "node": 4}', "'node'"),
        ("[]", "not a scenario"),
    ],
)
def test_a_bad_scenario_is_refused_by_name(text: str, named: str) -> None:
    with pytest.raises(InvalidInput, match=named):
        Plan.from_json(text).world()


@pytest.mark.parametrize(("nodes", "byzantine"), [(4, 2), (3, 1), (7, 3)])
def test_more_liars_than_f_are_refused(nodes: int, byzantine: int) -> None:
    with pytest.raises(InvalidInput, match="at most"):
        draw(1, nodes, "nasty", byzantine=byzantine)


def test_options_that_a_layer_has_not_are_refused() -> None:
    for option in (["--byzantine", "1"], ["--profile", "nasty"]):
        done = CliRunner().invoke(root, ["sim", "run", "--layer", "core", "--seeds", "1", *option])
        assert isinstance(done.exception, InvalidInput)
        assert option[0] in str(done.exception)


# Shrinking


def test_a_failing_plan_is_made_smaller() -> None:
    """Nothing but one submission is needed to set a register: all faults and liars go."""
    plan = draw(11, 4, "nasty")
    with pytest.raises(InvariantBroken, match="a register was set"):
        run_plan(plan, Forbidden())
    small = shrunk(plan, 40, _breaks)
    assert small.faults == Faults()
    assert not small.liars
    assert small.rounds <= 2


def _breaks(plan: Plan) -> bool:
    try:
        run_plan(plan, Forbidden())
    except InvariantBroken:
        return True
    return False


def test_what_does_not_fail_is_not_shrunk() -> None:
    with pytest.raises(InvalidInput, match="nothing to shrink"):
        shrunk(Plan(1, heights=1, rounds=2), 5)


# Many runs


@pytest.fixture
def small_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Three seeds per chunk instead of 25, so that a few worlds are enough to fill several chunks."""
    monkeypatch.setattr("p2pledger.sim.runs.SLOW_CHUNK", 3)


@pytest.mark.usefixtures("small_chunks")
def test_a_long_run_goes_on_where_it_stopped(tmp_path: Path) -> None:
    journal = tmp_path / "journal.jsonl"
    kind = Kind(4, "calm", None, 1, workload="registers")
    whole = run_many(kind, range(8))
    part = run_many(kind, range(8), journal=journal, until=lambda total: total.seeds >= 3)
    assert part.seeds == 3
    with journal.open("a") as file:
        file.write('{"kind": "4 no')  # killed while writing
    ran: list[int] = []
    resumed = run_many(kind, range(8), journal=journal, progress=lambda tally: ran.append(tally.seeds))
    assert resumed.seeds == 8
    assert (resumed.messages, resumed.traces, resumed.reached) == (whole.messages, whole.traces, whole.reached)
    written = journal.read_text()
    assert run_many(kind, range(8), journal=journal).traces == whole.traces
    assert journal.read_text() == written


def test_another_kind_of_run_does_not_use_the_journal(tmp_path: Path) -> None:
    journal = tmp_path / "journal.jsonl"
    run_many(Kind(4, "calm", None, 2, workload="registers"), range(5), journal=journal)
    assert run_many(Kind(4, "calm", None, 1, workload="registers"), range(5), journal=journal).messages > 0
    assert len(journal.read_text().splitlines()) == 10


@pytest.mark.usefixtures("small_chunks")
def test_workers_find_what_one_process_finds() -> None:
    kind = Kind(4, "swarm", None, 1, workload="registers")
    assert run_many(kind, range(8), jobs=2).traces == run_many(kind, range(8)).traces


@pytest.mark.usefixtures("small_chunks")
def test_a_run_that_ends_early_leaves_no_worker_behind() -> None:
    """What was not begun is dropped."""
    ended = run_many(Kind(4, "calm", None, 1, workload="registers"), range(12_000), jobs=2, until=lambda total: True)
    assert ended.seeds < 12_000
    assert multiprocessing.active_children() == []


KILLED_RUN = """
import os, signal
from p2pledger.sim import Kind, run_many, runs

def reporting(kind, chunk, run_chunk=runs.run_chunk):
    os.write(1, b"(")
    tally = run_chunk(kind, chunk)
    os.write(1, b")")
    return tally

runs.run_chunk = reporting
kind = Kind(4, "calm", None, 1, workload="registers")
run_many(kind, range(100), jobs=2, progress=lambda _: os.kill(os.getpid(), signal.SIGKILL))
"""


def test_a_killed_run_leaves_no_worker_behind() -> None:
    """The workers inherit the pipe, so it ends only when all of them have exited."""
    with subprocess.Popen([sys.executable, "-c", KILLED_RUN], stdout=subprocess.PIPE, start_new_session=True) as run:
        try:
            output, _ = run.communicate(timeout=60)
        except subprocess.TimeoutExpired:
            os.killpg(run.pid, signal.SIGKILL)
            raise
    assert run.returncode == -signal.SIGKILL
    assert output.count(b"(") == output.count(b")") > 0, "a chunk that is cut short leaves its nodes' folders behind"


def test_a_script_without_a_main_guard_can_use_several_jobs(tmp_path) -> None:
    script = tmp_path / "script.py"
    script.write_text("from p2pledger.sim import *\nprint(run_many(Kind(layer='twins'), range(2), jobs=2).seeds)")
    assert subprocess.run([sys.executable, script], capture_output=True, text=True, check=True).stdout == "2\n"


# The command


def test_the_help_names_every_workload_and_layer() -> None:
    shown = CliRunner().invoke(root, ["sim", "run", "--help"]).stdout
    assert [name for name in (*BUILT_IN, *LAYERS) if not re.search(rf"^ +{name}  +\w", shown, re.MULTILINE)] == []


def test_a_plain_run_checks_the_health_rules_without_the_gateways_extra() -> None:
    hidden = "import sys; sys.modules.update(dict.fromkeys(['anycorn', 'httptools', 'httpx2', 'starlette', 'tomlkit']))"
    command = [sys.executable, "-c", f"{hidden}; from p2pledger.cli.main import main; main()", "sim", "run"]
    options = ["--seeds", "1", "--nodes", "1", "--profile", "calm", "--heights", "8", "--output", "json"]
    done = subprocess.run([*command, *options], check=True, capture_output=True, text=True)
    assert any(name.startswith("lease") for name in json.loads(done.stdout)["situations"])


@pytest.mark.parametrize(
    "options",
    [
        ("node", "--profile", "nasty"),
        ("node", "--byzantine", "1"),
        ("core", "--rules", "3"),
        ("twins", "--workload", "clinic"),
    ],
)
def test_an_option_that_a_layer_would_ignore_is_refused(options: tuple[str, ...]) -> None:
    refused = CliRunner().invoke(root, ["sim", "run", "--layer", *options]).exception
    assert isinstance(refused, InvalidInput) and options[1] in str(refused)


def test_the_command_runs_reports_replays_and_names_bad_values(tmp_path: Path) -> None:
    report = tmp_path / "report.json"
    arguments = ["sim", "run", "--seeds", "2", "--heights", "3", "--profile", "nasty", "--report", str(report)]
    done = CliRunner().invoke(root, [*arguments, "--first", "5"])  # These seeds have the cheapest health workloads.
    assert done.exit_code == 0, done.output
    assert "distinct schedules" in done.stdout
    assert json.loads(report.read_text())["seeds"] == 2
    scenario = tmp_path / "scenario.json"
    scenario.write_text(replace(draw(2, 4), heights=2, rounds=3).to_json())
    traced = CliRunner().invoke(root, ["sim", "replay", str(scenario), "--trace"])
    assert traced.exit_code == 0
    assert "heals" in traced.stdout
    missing = subprocess.run(
        [sys.executable, "-m", "p2pledger", "sim", "replay", "nowhere.json"],
        check=False,
        capture_output=True,
        text=True,
    )
    assert missing.returncode == 2
    assert "nowhere.json" in missing.stderr
