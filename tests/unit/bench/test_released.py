"""Earlier releases come from the Git history, and the advice fits the reason why that history is missing."""

from pathlib import Path

import pytest
import trio

from bench.baselines import released
from p2pledger.primitives.errors import Unavailable


async def test_a_source_archive_is_told_to_clone_and_a_clone_to_fetch(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(released, "CHECKOUT", tmp_path)
    monkeypatch.delenv("GIT_DIR", raising=False)  # A Git hook sets it.
    with pytest.raises(Unavailable, match=r"no Git history, so clone the repository$"):
        await released.unpack(tmp_path, "0.3.0", "0" * 40)
    await trio.run_process(["git", "init", "--quiet", str(tmp_path)])
    with pytest.raises(Unavailable, match=r"run git fetch --unshallow$"):
        await released.unpack(tmp_path, "0.3.0", "0" * 40)
