"""Reports are compared by meaning: typography and number formats do not matter, but everything else does."""

from typing import Any

import pytest

from p2pledger.applications.trials.equivalence import means_the_same


@pytest.mark.parametrize(
    ("one", "other"),
    [
        ("12 weeks", " 12\u00a0\u202fweeks\n"),
        ("0-100, patient's first", "0\u2013100, patient\u2019s \ufb01rst"),
        ("M\u00e9ni\u00e8re, 5 \u00b5g", "Me\u0301nie\u0300re, 5 \u03bcg"),
        ("all randomised", "All random\u00adised"),
        ("12 weeks", "\uff11\uff12 weeks."),
        (-11, -11.0),
        (-11.5, "\u221211.50"),
        ({"p": 0.03, "ci": [-20, -2]}, {"ci ": [-20.0, -2.0], "p": 3e-2}),
    ],
)
def test_the_same_meaning(one: Any, other: Any) -> None:
    assert means_the_same(one, other) and means_the_same(other, one)


@pytest.mark.parametrize(
    ("one", "other"),
    [
        ("12 weeks", "1 2 weeks"),
        ("10\u00b3 cells", "103 cells"),
        ("5 mIU", "5 MIU"),
        ("mg per day", "Mg per day"),
        (-11, 11),
        (-11.24, -11.2),
        (2**53 + 1, float(2**53)),
        (0.001, "<0.001"),
        (1, True),
        (0, None),
        ("", None),
        ([1, 2], [2, 1]),
        ([1], [1, 1]),
        ([], {}),
        ({"n": 1}, {"N": 1}),
        ({"p": 1}, {"p": 1, "n": None}),
        ({"p": 1, "n": 1}, {"p": 1, "p ": 1}),
    ],
)
def test_a_different_meaning(one: Any, other: Any) -> None:
    assert not means_the_same(one, other) and not means_the_same(other, one)
