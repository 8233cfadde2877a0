"""Split a large campaign between `make test-full`, which runs a sample, and the extended tier, which runs the rest."""

from collections.abc import Iterable

import pytest


def one_in(count: int, cases: Iterable[object]) -> list[object]:
    """Return the cases for `parametrize`, marking all as `long` except every `count`th, starting with the first."""
    return [
        pytest.param(*(case if isinstance(case, tuple) else (case,)), marks=[pytest.mark.long] if place % count else [])
        for place, case in enumerate(cases)
    ]
