"""What we claim to hold is tested, and what is not tested is not claimed."""

import pytest

from tests.lint.claims.promises import citations, promises, report

pytestmark = pytest.mark.slow


def test_every_row_that_is_said_to_hold_has_a_test() -> None:
    assert [row for row, promise in promises().items() if promise.state == "holds" and row not in citations()] == []


def test_what_does_not_hold_says_what_is_missing() -> None:
    assert [row for row, promise in promises().items() if (promise.state == "holds") == bool(promise.missing)] == []


def test_no_test_cites_a_row_that_is_not_there() -> None:
    assert citations().keys() - promises().keys() == set()


def test_the_report_has_every_promise_with_its_tests() -> None:
    """`python -m tests.lint.claims.promises` prints it."""
    lines = {line.split(" | ")[0]: line for line in report().splitlines()}
    for row, promise in promises().items():
        line = lines[f"| {row}"]
        assert promise.promise in line
        assert promise.missing in line
        assert [test for test in citations().get(row, ()) if test not in line] == []
