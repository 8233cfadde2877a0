"""No test is lost between the tiers: the make targets run each test, and CI runs none of them twice."""

import argparse
import os
import re
import shlex
import subprocess
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.support.tiers import COLLECTED, GROUPS, SLICES, Place, is_marked_for_later, places, slice_for

ROOT = Path(__file__).parents[2]
GATE = ("test", "test-full", "test-system")


def marked(*marks: pytest.MarkDecorator) -> SimpleNamespace:
    """Return as much of a pytest item as `places` looks at."""
    return SimpleNamespace(nodeid="test_it", iter_markers=lambda: [mark.mark for mark in marks])


def pytest_runs(*make_arguments: str) -> Iterator[argparse.Namespace]:
    """Yield the options of each pytest command that make would run, except those that filter by name or marker."""
    parser = argparse.ArgumentParser(exit_on_error=False)
    parser.add_argument("paths", nargs="+")
    parser.add_argument("-q", action="store_true")
    parser.add_argument("-s", action="store_true")
    parser.add_argument("--ignore", action="append", default=[])
    for option in ("--tier", "--group", "--slice", "-k", "-m", "-n", "--dist", "--durations", "--timeout"):
        parser.add_argument(option)
    environ = {name: value for name, value in os.environ.items() if not name.startswith(("MAKE", "MFLAGS"))}
    command = ["make", "--dry-run", *make_arguments]
    printed = subprocess.run(command, cwd=ROOT, env=environ, capture_output=True, text=True, check=True).stdout
    for arguments in re.findall(r"python -m pytest (.+)", printed):
        run = parser.parse_intermixed_args(shlex.split(arguments))
        if run.k is None and run.m is None:
            yield run


def is_selected(run: argparse.Namespace, item: pytest.Item, place: Place) -> bool:
    is_collected = item.nodeid.startswith(tuple(run.paths)) and not item.nodeid.startswith(tuple(run.ignore))
    return is_collected and place.matches(run.tier, run.group, run.slice)


@pytest.fixture(scope="module")
def collected(pytestconfig: pytest.Config) -> list[tuple[pytest.Item, Place]]:
    """Every test that this run collected, in whichever tier. `make test-full` collects all but
    tests/processes/browser.
    """
    items = pytestconfig.stash[COLLECTED]
    return list(zip(items, places(items), strict=True))


@pytest.fixture(scope="module")
def fast_files(collected) -> set[Path]:
    return {item.path for item, place in collected if place.tier == "fast"}


def is_searched(path: Path, config: pytest.Config) -> bool:
    """Return whether this run looked for tests at `path`, as the make targets do everywhere."""
    return any(path.is_relative_to(config.invocation_params.dir / argument) for argument in config.args)


def test_the_fast_tier_covers_every_package(fast_files, pytestconfig) -> None:
    """Fast tests import each package by name, and each package's folder of unit tests has some of them."""
    unit = ROOT / "tests" / "unit"
    if is_searched(unit, pytestconfig):
        packages = {path.parent.name for path in ROOT.glob("p2pledger/*/*.py")}
        imported = {name for file in fast_files for name in re.findall(r"from p2pledger\.(\w+)", file.read_text())}
        assert packages and packages - imported == set()
        folders = {path.parent for path in unit.glob("*/__init__.py")}
        assert folders - {folder for file in fast_files for folder in file.parents} == set()


def test_the_fast_tier_has_tests_of_every_guarantee(fast_files, pytestconfig) -> None:
    paragraphs = re.findall(r"\*\*Shown by\*\*(?:.+\n)+", (ROOT / "docs" / "guarantees.md").read_text())
    assert len(paragraphs) == 7
    if is_searched(ROOT / "tests", pytestconfig):
        for paragraph in paragraphs:
            assert fast_files & {ROOT / link for link in re.findall(r"\(\.\./(tests/\S+\.py)\)", paragraph)}, paragraph


@pytest.mark.slow  # This and the next two need the files that the fast tier does not collect.
def test_no_fast_test_is_in_a_file_that_the_fast_tier_ignores(fast_files) -> None:
    assert [file for file in fast_files if is_marked_for_later(file.read_text())] == []


@pytest.mark.slow
def test_the_gate_runs_each_of_its_tests_once_and_no_extended_test(collected) -> None:
    runs = list(pytest_runs(*GATE))
    times = [(item, place, sum(is_selected(run, item, place) for run in runs)) for item, place in collected]
    assert [item.nodeid for item, place, count in times if count != (0 if place.tier == "extended" else 1)] == []


@pytest.mark.slow
def test_make_test_extended_runs_every_extended_test(collected) -> None:
    runs = list(pytest_runs("test-extended"))
    extended = [(item, place) for item, place in collected if place.tier == "extended"]
    assert [item.nodeid for item, place in extended if not any(is_selected(run, item, place) for run in runs)] == []
    assert any(run.paths == ["tests/processes/browser"] and run.group is run.tier is None for run in runs)


@pytest.mark.parametrize("name", SLICES)
def test_make_runs_a_slice_by_name(name: str) -> None:
    assert [(run.paths, run.slice) for run in pytest_runs("test-slice", f"SLICE={name}")] == [(["tests"], name)]


@pytest.mark.parametrize(
    ("source", "is_later"),
    [
        ("pytestmark = pytest.mark.slow", True),
        ("pytestmark = [pytest.mark.timeout(9), pytest.mark.extended('peers')]", True),
        ("pytestmark = pytest.mark.timeout(9)\n@pytest.mark.slow", False),
        ("pytestmark = pytest.mark.slow\n@pytest.mark.smoke", False),
        ("class TestOne:\n    pytestmark = pytest.mark.slow", False),
    ],
)
def test_the_fast_tier_ignores_only_files_that_are_marked_as_a_whole(source: str, is_later: bool) -> None:
    assert is_marked_for_later(source) == is_later


def test_ci_runs_the_gate_and_one_slice() -> None:
    targets = re.findall(r"^make ([\w-]+)$", (ROOT / ".ci" / "run").read_text(), re.MULTILINE)
    assert targets == [*GATE, "test-slice"]


@pytest.mark.parametrize(
    ("marks", "place"),
    [
        ((), Place("fast")),
        ((pytest.mark.slow,), Place("full")),
        ((pytest.mark.process,), Place("full")),
        ((pytest.mark.process, pytest.mark.smoke), Place("fast")),
        ((pytest.mark.slow, pytest.mark.system), Place("system")),
        ((pytest.mark.slow, pytest.mark.long), Place("extended", "seeds", "seeds-1")),
        ((pytest.mark.pages,), Place("extended", "browser")),
        ((pytest.mark.system, pytest.mark.extended("peers")), Place("extended", "peers")),
    ],
)
def test_markers_decide_the_tier(marks: tuple[pytest.MarkDecorator, ...], place: Place) -> None:
    assert places([marked(*marks)]) == [place]


@pytest.mark.parametrize("mark", [pytest.mark.extended, pytest.mark.extended("nightly")])
def test_an_extended_test_without_a_known_group_is_refused(mark: pytest.MarkDecorator) -> None:
    with pytest.raises(pytest.UsageError, match="test_it: no make target would run this test"):
        places([marked(mark)])


def test_the_slices_of_a_group_share_its_tests_evenly() -> None:
    dealt = Counter(place.slice for place in places([marked(pytest.mark.long)] * 3 * GROUPS["seeds"]))
    assert dealt == {name: 3 for name in SLICES if name.startswith("seeds-")}


def test_every_slice_is_chosen_by_some_commit() -> None:
    assert {slice_for(f"{number:040x}") for number in range(len(SLICES))} == set(SLICES)
