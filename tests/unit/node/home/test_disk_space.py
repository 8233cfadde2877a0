"""Little room is told before a node stops for it."""

from pathlib import Path

import pytest

from p2pledger.node.home import disk_space
from tests.support.node.lone import home_of_one


@pytest.mark.parametrize(("free_mib", "told"), [(2_047, 2_047), (2_048, None)])
def test_little_room_is_told_at_eight_times_what_a_start_needs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, free_mib: int, told: int | None
) -> None:
    home = home_of_one(tmp_path / "consortium")
    monkeypatch.setattr(disk_space, "free_bytes", lambda folder: free_mib << 20)
    assert disk_space.scarce_mib(home) == told
