"""The ratios with which two checkouts or two systems are compared."""

from pathlib import Path

import pytest

from bench.confidence import ratio_interval
from bench.side_by_side import Checkout, Cost, table_of
from p2pledger.primitives.errors import InvalidInput


def test_a_ratio_is_a_geometric_mean_with_students_interval() -> None:
    found = ratio_interval([0.5, 1.0, 2.0])
    assert found is not None and found.mean == pytest.approx(1.0)
    assert found.interval == pytest.approx((2 ** (-4.303 / 3**0.5), 2 ** (4.303 / 3**0.5)), rel=1e-3)
    assert ratio_interval([]) is None


def test_the_machines_drift_and_the_primary_do_not_enter_the_ratio() -> None:
    seats = [("before", True, 900), ("after", False, 50), ("before", False, 100), ("after", False, 70)]
    costs = [
        Cost("mix", turn, side, seat, is_primary, cpu * drift, cpu * drift, cpu)
        for turn, drift in enumerate((1, 3))
        for seat, (side, is_primary, cpu) in enumerate(seats)
    ]
    assert table_of(costs)[1][0] == ("mix", "CPU µs/tx", "200", "120", "0.60 (0.60 to 0.60)", "2")


def test_a_checkout_needs_its_own_environment(tmp_path: Path) -> None:
    with pytest.raises(InvalidInput, match="not a checkout"):
        Checkout.at(tmp_path)
    (tmp_path / "p2pledger").mkdir()
    (tmp_path / "p2pledger/__main__.py").touch()
    with pytest.raises(InvalidInput, match="no virtual environment"):
        Checkout.at(tmp_path)
