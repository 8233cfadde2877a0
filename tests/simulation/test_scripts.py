"""Scripts do what they say, and a plan that could not happen as it is written is refused."""

import pytest

from p2pledger.chain.genesis import Parameters
from p2pledger.primitives.errors import InvalidInput
from p2pledger.sim import Faults, Plan, World, run_plan
from p2pledger.sim.application import Put
from p2pledger.sim.script import (
    AfterCommit,
    AfterSending,
    AtHeight,
    AtTime,
    Crash,
    Drop,
    Pause,
    Reconnect,
    Restart,
    Split,
    Submit,
    Wait,
)
from tests.simulation.counters import Count, Counter, Counting


def log_of(script, seed=1, **changes):
    log = []
    run_plan(Plan(seed, **{"heights": 0, **changes}, script=script), log=log)
    return log


def position(log, text):
    return next(at for at, line in enumerate(log) if text in line)


def time_of(log, text):
    return int(log[position(log, text)].split()[0])


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_a_split_at_a_height_and_a_crash_after_a_prepare(seed):
    log = log_of([AtHeight(5), Split({0, 1}, {2, 3}), AfterSending(2, "PREPARE", 5), Crash(2), Wait(1_000)], seed)
    split, crash, healing = (position(log, text) for text in ("split {0, 1} from {2, 3}", "node 2 crashes", "heals"))
    assert "sends PRE-PREPARE for block 5" in log[split - 1]
    assert all("node 2 sends PREPARE for block 5" in line for line in log[crash - 3 : crash])
    assert not any("node 2 sends" in line or "executes block 5" in line for line in log[crash:healing])
    across = [line for line in log[split:healing] if "node 0 sends" in line and "to node 3" in line]
    assert across
    assert all(line.endswith("(lost)") for line in across)
    assert any("node 2 executes block 5" in line for line in log[healing:])


@pytest.mark.slow
def test_temporary_faults_end_and_dropped_messages_are_of_one_kind():
    script = [AtTime(100), Drop("COMMIT", target=3), Submit(0, Put(b"k", b"v")), AfterCommit(1), Reconnect()]
    script += [Crash(1, for_ms=300), Pause(2, 50), Wait(400), Crash(0), Restart(0)]
    log = log_of(script, rounds=0)
    lost = [line for line in log[: position(log, "reconnect")] if line.endswith("(lost)")]
    assert lost
    assert all("sends COMMIT" in line and "to node 3" in line for line in lost)
    assert time_of(log, "a client submits Put(key=b'k', value=b'v') to node 0") == 100
    assert time_of(log, "node 1 restarts") == time_of(log, "node 1 crashes") + 300
    assert time_of(log, "heals") == time_of(log, "node 0 restarts") == time_of(log, "node 1 crashes") + 400
    plan = Plan(1, script=[*script, Split([1], {3, 2}, 5, one_way=True), AtHeight(2), AfterSending(0, "STATUS")])
    assert Plan.from_json(plan.to_json()) == plan


@pytest.mark.slow
def test_a_script_that_waits_in_vain_is_an_error():
    with pytest.raises(InvalidInput, match=r"stuck at instruction 2, AfterCommit\(height=3"):
        log_of([Split({0, 1}, {2, 3}), AfterCommit(3), Crash(0)], rounds=2)


@pytest.mark.parametrize(
    ("instruction", "said"),
    [
        (Crash(4), "no node 4"),
        (Crash(-1), ">= 0"),
        (Split({0, 1}, {1, 2}), "both sides"),
        (Split({0}, set()), "length >= 1"),
        (Split(0, {1}), "array"),
        (AfterSending(0, "PREPAR"), "did you mean 'PREPARE'"),
        (Drop("Commit"), "did you mean 'COMMIT'"),
        (AtHeight(0), ">= 1"),
        (Submit(0, []), "one or more"),
        (Submit(0, Count(1)), "does not know these operations"),
        ("crash 2", "not an instruction"),
    ],
)
def test_a_malformed_instruction_is_refused(instruction, said):
    with pytest.raises(InvalidInput, match=said):
        log_of([instruction])


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ('"faults": {"los": 0.2}', "did you mean 'loss'"),
        ('"faults": {"loss": 20}', "from 0 to 1"),
        ('"faults": {"delay_ms": [9, 1]}', "delay_ms"),
        ('"faults": {"stall_ms": 0}', "stall_ms"),
        ('"faults": {"wan": {"jiter_ms": 1}}', "did you mean 'jitter_ms'"),
        ('"faults": {"crash_at": "prepare", "crash_aimed": 1.0}', "did you mean 'Prepare'"),
        ('"faults": {"isolate": 0.5}', "needs isolate_at"),
        ('"parameters": {"windw": 8}', "did you mean 'window'"),
        ('"parameters": {"window": 0}', "window cannot be 0"),
        ('"liars": {"7": "Equivocator"}', "no node 7"),
        ('"cut": [[0, 4]]', "no node 4"),
        ('"tidy": [-1]', "no node -1"),
        ('"mishaps": [{"kind": "paws", "nodes": [0]}]', "machine fault 'paws'"),
        ('"mishaps": [{"kind": "pause", "nodes": [0], "mss": 5}]', "did you mean 'ms'"),
        ('"script": [{"do": "Crush", "node": 0}]', "Crush"),
        ('"script": [{"do": "Crash", "node": 0, "for": 5}]', "unknown key 'for'"),
        ('"rounds": -1', "rounds"),
        ('"rules": 99', "version 99"),
    ],
)
def test_a_misspelt_or_impossible_scenario_is_refused(text, said):
    with pytest.raises(InvalidInput, match=said):
        Plan.from_json(f'{{"seed": 1, {text}}}')


@pytest.mark.parametrize("name", ["faults", "parameters"])
def test_a_dictionary_of_faults_or_parameters_is_refused(name):
    with pytest.raises(InvalidInput, match=rf"{name} must be given as {name.title()}\(...\), not as {{'los': 1}}"):
        run_plan(Plan(1, **{name: {"los": 1}}))


def test_the_same_mistakes_are_refused_in_python():
    for mistake in (
        lambda: Faults(crash_at="prepare"),
        lambda: run_plan(Plan(1, liars={7: "Silent"})),
        lambda: run_plan(Plan(1, parameters=Parameters(window=0))),
        lambda: run_plan(Plan(1, candidates=1, changes=((0, 1, 2, 4),)), Counting(Counter())),
        lambda: World(1, amnesiacs=frozenset({4})),
    ):
        with pytest.raises(InvalidInput):
            mistake()
