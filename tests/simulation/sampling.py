"""Which worlds of a large campaign `make test` runs. `make simulate-all` runs all of them."""

from collections.abc import Iterable

import pytest


def one_in(count: int, cases: Iterable[object]) -> list[object]:
    """These cases for `parametrize`; all but each `count`th one, from the first on, are marked `long`."""
    return [
        pytest.param(*(case if isinstance(case, tuple) else (case,)), marks=[pytest.mark.long] if place % count else [])
        for place, case in enumerate(cases)
    ]
