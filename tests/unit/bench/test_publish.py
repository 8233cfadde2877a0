"""The figures in bench/NEWEST.md: what stands around them stays, what stands between the marks is a run's."""

import json
from pathlib import Path

import msgspec
import pytest

from bench.publish import BEGIN as ANY_BEGIN
from bench.publish import END, PAGE, publish
from bench.run import ENVIRONMENT, RESULTS, Results
from p2pledger.primitives.errors import InvalidInput
from tests.unit.bench.points import point

BEGIN = ANY_BEGIN.format("steady")


def run_in(folder: Path, scenario: str = "steady") -> Path:
    results = Results(
        scenario,
        "Peak",
        [point(ran_dry=True, fail_reasons={"refused": 9})],
        ["etcd: not there"],
        False,
        ["stage far n=4: gone"],
    )
    folder.mkdir()
    (folder / RESULTS).write_bytes(msgspec.json.encode(results))
    environment = {"cpu": "A processor", "commit": "c" * 40, "commit_is_clean": False, "seed": 7, "started": "today"}
    environment |= {"time_scale": 0.5, "native_code": False}
    (folder / ENVIRONMENT).write_text(json.dumps(environment))
    return folder


def checkout(root: Path, page: str) -> Path:
    (root / PAGE).parent.mkdir()
    (root / PAGE).write_text(page)
    return root


def test_a_run_replaces_the_one_before_and_keeps_the_rest_of_the_page(tmp_path: Path) -> None:
    """With the command, the commit and its state, the machine, and what is missing."""
    root = checkout(tmp_path, f"# Method\n\n{BEGIN}\nold figures\n{END}\nHow to read them.\n")
    text = publish(run_in(tmp_path / "run"), root).read_text()
    assert text.startswith(f"# Method\n\n{BEGIN}")
    assert text.endswith(f"\n{END}\nHow to read them.\n")
    assert "old figures" not in text
    for words in (
        "P2PLEDGER_NATIVE=off python -m bench run steady --seed 7 --time-scale 0.5",
        "cccccccccccc",
        "not committed",
        "A processor",
        "today",
    ):
        assert words in text
    for words in ("etcd: not there", "stage far n=4: gone", "| B1-once |", "| steady n=4 peak |"):
        assert words in text
    assert "ran out of signed transactions" in text and "9 refused" in text
    assert publish(tmp_path / "run", root).read_text() == text


@pytest.mark.parametrize("page", ["# Method\n", f"# Method\n{BEGIN}", f"# Method\n{END}"])
def test_a_page_without_the_marks_is_left_alone(tmp_path: Path, page: str) -> None:
    """Somebody has rewritten it: nothing of theirs is lost."""
    root = checkout(tmp_path, page)
    with pytest.raises(InvalidInput, match="lacks the lines"):
        publish(run_in(tmp_path / "run"), root)
    assert (root / PAGE).read_text() == page


def test_a_checkout_without_the_page_gets_one_that_keeps_each_scenario(tmp_path: Path) -> None:
    (tmp_path / PAGE).parent.mkdir()
    scenarios = ("standard", "pairs", "release")
    for scenario in scenarios:
        publish(run_in(tmp_path / scenario, scenario), tmp_path)
    assert all(f"bench run {scenario} --seed 7" in (tmp_path / PAGE).read_text() for scenario in scenarios)
