"""The measurement of lasting growth really moves the clock."""

from pathlib import Path

import pytest

from bench.micro import growth


@pytest.mark.slow
def test_the_chain_outlives_a_transactions_expiry_and_packs_its_lines(tmp_path: Path, monkeypatch) -> None:
    packed, pack_step = [], growth.pack_step
    monkeypatch.setattr(growth, "pack_step", lambda *given: packed.append(pack_step(*given)) or packed[-1])
    days = list(growth.grow(tmp_path, "regional", 16, 4, 100))
    assert [one["transactions"] // 100 for one in days] == [1, 2, 3, 4]
    assert packed[-1][0]


def test_the_slope_leaves_out_the_first_half() -> None:
    days = [{"transactions": 1e6 * day, "log": 1e6 * min(day, 2) * 900, "state": 300e6 * day} for day in range(4)]
    assert growth.slopes(days)[1] == [("log", "1,800", "1,800", "0"), ("state", "600", "900", "300")]
