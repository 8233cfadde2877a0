"""Waiting for the state store of a home's node, which another process writes."""

from contextlib import closing
from types import SimpleNamespace

import pytest
import trio

from p2pledger.client.fresh import Stale
from p2pledger.custodian.backup.restore_comparison import wait_for_fresh_state
from p2pledger.custodian.home_state import stored_height
from p2pledger.engine.ports import StateFlush
from p2pledger.node.storage.state_store import LmdbStateStore

CHECKPOINT = 2


@pytest.fixture
def home(tmp_path, monkeypatch):
    async def fresh_checkpoint(_ledger):
        return CHECKPOINT

    monkeypatch.setattr("p2pledger.custodian.backup.restore_comparison.fresh_checkpoint", fresh_checkpoint)
    home = SimpleNamespace(state=tmp_path / "state", founding=SimpleNamespace(chain=bytes(32)), map_size=2**24)
    store(home, 0)
    return home


def store(home, height):
    with closing(LmdbStateStore(home.state, home.founding.chain, home.map_size)) as state:
        state.flush(StateFlush(height, {b"key": bytes([height])}, [], [], {}, []))


async def test_the_wait_ends_when_the_node_has_stored_the_checkpoint(home, monkeypatch):
    heights = iter(range(1, CHECKPOINT + 1))

    async def store_the_next_height(_seconds):
        store(home, next(heights))

    monkeypatch.setattr(trio, "sleep", store_the_next_height)
    assert await wait_for_fresh_state(None, home) == CHECKPOINT


async def test_a_state_that_stays_behind_is_refused(home, monkeypatch):
    monkeypatch.setattr("p2pledger.custodian.backup.restore_comparison._CATCH_UP_S", 0)
    with pytest.raises(Stale, match="of height 0, and the chain has changed up to height 2"):
        await wait_for_fresh_state(None, home)


def test_polling_the_height_does_not_rebuild_the_write_buffer(home, monkeypatch):
    store(home, 1)
    monkeypatch.delattr("p2pledger.node.storage.state_log.replayed")
    assert stored_height(home) == 1
