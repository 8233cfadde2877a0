"""A service keeps the index from patients to batches up to date in the background."""

import os
from pathlib import Path

import pytest
import trio
from structlog.testing import capture_logs

from p2pledger.custodian.reads.index_keeper import LIST_EVERY_S, QUIET_S, IndexKeeper
from p2pledger.records import batch_index
from tests.unit.records.indexing import ANN, BEA, Storage, chart


@pytest.fixture
def storage(tmp_path: Path) -> Storage:
    return Storage(tmp_path, "bucket")


async def test_lookups_find_nothing_left_to_do(storage: Storage, mock_clock) -> None:
    vault, batches = storage.open(), {storage.put_unlogged(ANN)}
    keeper = IndexKeeper(vault.index)
    await keeper.take_turn()
    batches.add(storage.put_logged(ANN))
    await keeper.take_turn()
    assert storage.counts["store batches"] == 1
    batches.add(storage.put_unlogged(ANN))
    mock_clock.jump(LIST_EVERY_S[0])
    await keeper.take_turn()
    await keeper.take_turn()
    storage.counts.clear()
    assert (chart(vault, ANN), storage.counts) == (batches, {"rows get": 2, "store get": 3, "bucket get": 5})


async def test_the_file_charts_is_deleted_once_no_earlier_release_changes_it(storage: Storage, mock_clock) -> None:
    keeper = IndexKeeper(storage.open().index)
    for pid in (ANN, BEA):
        storage.note(storage.put_unlogged(pid), pid)
        os.utime(storage.charts, (0, pid[0]))
        await keeper.take_turn()
        assert storage.charts.exists()
        mock_clock.jump(QUIET_S)
    await keeper.take_turn()
    assert not storage.charts.exists()


async def test_a_service_can_stop_while_it_builds_the_index(storage: Storage, monkeypatch) -> None:
    monkeypatch.setattr(batch_index, "MANIFESTS_AT_ONCE", 1)
    for _ in range(4):
        storage.put_unlogged(ANN)
    vault, scope = storage.open(), trio.CancelScope()
    get = vault.store.get

    def stopping(name: bytes) -> bytes:
        if storage.counts["store get"]:
            trio.from_thread.run_sync(scope.cancel)
        return get(name)

    vault.store.get = stopping
    with scope, capture_logs() as logged:
        await IndexKeeper(vault.index).run()
    assert (storage.counts["store get"], [(one["done"], one["batches"]) for one in logged]) == (2, [(1, 4)])
