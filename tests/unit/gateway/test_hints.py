"""Hints reach other gateways before the response leaves, and a store that hangs delays only the first request."""

import threading

import pytest
import trio

from p2pledger.gateway import hints as hints_module
from p2pledger.gateway.hints import Hints, HintTable, sharing_hints
from p2pledger.gateway.sources.locator import _RECENT_CHARTS
from p2pledger.home.store_settings import Location
from p2pledger.service.database.keys import StoreKeys
from p2pledger.service.database.store import Store
from p2pledger.service.http.errors import RequestError

TABLE, KEY = HintTable("places", 60, texts_max=10), ("ann", "\ud800")


@pytest.fixture
def clock():
    return [1_000.0]


@pytest.fixture
async def gateways(each_database, shared_hints, tmp_path, nursery, clock):
    store = Store(Location(tmp_path / "gateway.db"), StoreKeys.derive(bytes(32), "gateway"), lambda: clock[0])
    found = [Hints.beside(store, 100) for _ in range(3)]
    for one in found:
        nursery.start_soon(one.save_always)
    return found


async def note(hints, table, *hint):
    async with sharing_hints():
        hints.note(table, {KEY: hint})


async def test_the_latest_hint_counts_everywhere_until_it_expires(gateways, clock):
    first, second, third = gateways
    await note(first, TABLE, "here")
    await note(second, TABLE, "there")
    assert await first.find(TABLE, [KEY, ("other",)]) == {KEY: ("there",)}
    await note(first, TABLE, "here")
    assert await second.find(TABLE, [KEY]) == {KEY: ("here",)}
    clock[0] += 71
    assert await third.find(TABLE, [KEY]) == {}


async def test_a_repeated_hint_is_written_once_and_an_oversized_one_never(gateways, monkeypatch):
    writes, write = [], hints_module._write
    monkeypatch.setattr(hints_module, "_write", lambda *arguments: writes.append(write(*arguments)))
    for hint in (["here"], ["here"], ["long"] * 11):
        await note(gateways[0], TABLE, *hint)
    assert len(writes) == 1


async def test_nobody_waits_for_an_embedded_store_which_keeps_the_hints_for_the_next_start(
    tmp_path, nursery, mock_clock
):
    store = Store(Location(tmp_path / "gateway.db"), StoreKeys.derive(bytes(32), "gateway"))
    before, after = Hints.beside(store, 100), Hints.beside(store, 100)
    nursery.start_soon(before.save_always)
    await note(before, TABLE, "here")
    assert await after.find(TABLE, [KEY]) == {}
    mock_clock.jump(hints_module._GATHER_S)
    await before.wait_until_saved(1)
    assert await after.find(TABLE, [KEY]) == {KEY: ("here",)}


async def test_a_combined_hint_that_is_not_saved_yet_does_not_hide_the_stored_one(gateways):
    await note(gateways[0], _RECENT_CHARTS, "1 ann")
    gateways[1].note(_RECENT_CHARTS, {KEY: ("2 ben",)})
    assert await gateways[1].find(_RECENT_CHARTS, [KEY]) == {KEY: ("2 ben", "1 ann")}


async def test_the_recent_charts_of_all_gateways_are_joined(gateways):
    for number in range(20):
        await note(gateways[number % 2], _RECENT_CHARTS, f"{number} patient {number % 18}")
    found = (await gateways[2].find(_RECENT_CHARTS, [KEY]))[KEY]
    assert [int(one.rpartition(" ")[2]) for one in found] == [1, 0, *range(17, 3, -1)]


async def test_while_the_store_hangs_a_gateway_knows_its_own_hints_and_shares_them_later(gateways, monkeypatch):
    first, second, _ = gateways
    is_thawed, write = threading.Event(), hints_module._write
    monkeypatch.setattr(hints_module, "_write", lambda *arguments: is_thawed.wait(100) and write(*arguments))
    first._wait_s = 0.001
    await note(first, TABLE, "here")
    first._wait_s = float("inf")
    await note(first, TABLE, "there")
    assert await first.find(TABLE, [KEY]) == {KEY: ("there",)}
    with pytest.raises(RequestError, match="503"):
        await first.find(TABLE, [("unknown",)])
    is_thawed.set()
    with trio.fail_after(100):
        while await second.find(TABLE, [KEY]) != {KEY: ("there",)}:
            await trio.lowlevel.checkpoint()
