"""Whole nodes in virtual time, one of which is put back to an older copy and brought up to date from a file."""

import io
import shutil
from pathlib import Path

import pytest
import trio

from p2pledger.node.maintenance import snapshot
from tests.simulation.test_watch import Ward, running

pytestmark = pytest.mark.slow


def test_an_old_copy_is_found_out_after_a_snapshot_as_well(tmp_path: Path) -> None:
    """P20: the blocks of others lift its height above what it had signed, and say nothing of that."""
    ward = Ward(tmp_path, seed=4, checkpoint_interval=2)
    (machine,) = ward.losers
    other = next(one for one in ward.machines if one is not machine)
    root, backup, file = machine.home.layout.root, tmp_path / "backup", io.BytesIO()

    async def story() -> None:
        await ward.is_well()
        ward.loses(machine, for_s=1)
        await trio.sleep(0.5)
        shutil.copytree(root, backup)
        await ward.is_well()
        ward.loses(machine, other, for_s=20)
        await trio.sleep(0.5)
        shutil.rmtree(root)
        shutil.copytree(backup, root)
        snapshot.save(other.home, file)
        snapshot.install(machine.home, io.BytesIO(file.getvalue()))
        await trio.sleep(20)
        assert running(machine).engine.replica.recovery.is_silent

    ward.lives(story)
