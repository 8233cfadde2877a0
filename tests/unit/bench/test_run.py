"""A run of many parts: one that breaks off is named and leaves the others, and nothing else is swallowed."""

import io
from types import SimpleNamespace

import pytest
import trio
from rich.console import Console

from bench import baselines
from bench.progress import ProgressDisplay
from bench.run import recording_failure, run_scenario
from bench.scenario import parse
from p2pledger.primitives.errors import Unavailable


def quiet() -> ProgressDisplay:
    return ProgressDisplay(Console(file=io.StringIO()))


def run(error: BaseException) -> list[str]:
    """What is noted when one part raises this inside nurseries, as stages do."""
    failed: list[str] = []

    async def part() -> None:
        async with recording_failure("stage far n=4", failed, quiet()), trio.open_nursery():
            raise error

    trio.run(part)
    return failed


def test_a_part_that_breaks_off_is_named_with_its_reason() -> None:
    """The reason is what was raised, whatever groups it came in."""
    assert run(Unavailable("no primary")) == ["stage far n=4: no primary"]
    assert run(OSError("no space"))[0].endswith("no space")
    assert run(ExceptionGroup("two", [Unavailable("first"), Unavailable("second")])) == ["stage far n=4: first"]


@pytest.mark.parametrize("error", [AssertionError("wrong"), KeyboardInterrupt()])
def test_mistakes_of_the_harness_and_interruptions_end_the_run(error: BaseException) -> None:
    """They are not the system's that is measured."""
    with pytest.raises(BaseExceptionGroup) as caught:
        run(error)
    assert caught.value.subgroup(type(error)) is not None


@pytest.mark.parametrize(("broken", "is_complete"), [("prepare_rival", True), ("run_stage", False)])
def test_a_system_that_breaks_off_has_failed_and_one_that_is_absent_is_skipped(
    broken, is_complete, tmp_path, monkeypatch
):
    async def nothing(*_):
        return []

    async def fail(*_):
        raise Unavailable("gone")

    monkeypatch.setattr(baselines, "prepare_rival", nothing)
    monkeypatch.setattr(baselines, broken, fail)
    monkeypatch.setattr("bench.run.describe", lambda *_: {})
    monkeypatch.setattr("bench.run.uncommitted_changes", bytes)
    text = 'name = "s"\nstages = [{ name = "s", compare_with = ["release-0.3.0"], points = [{ name = "peak" }] }]'
    arguments = parse(text, "s.toml"), tmp_path / "out", quiet(), (), 1, lambda *_: SimpleNamespace(run=nothing)
    results = trio.run(run_scenario, *arguments)
    assert (results.is_complete, len(results.missing + results.failed)) == (is_complete, 1)
