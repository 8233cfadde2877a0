"""A request gets more time for a long chart, but not without end."""

import pytest
import trio

from p2pledger.gateway.time_limits import ExtraTimeLock, allow_time_for, time_limit, wait_while_busy


@pytest.mark.parametrize(("records", "limit_s"), [(0, 10), (10_000, 30), (1_000_000, 70)])
async def test_the_limit_grows_with_the_records_searched(autojump_clock, records, limit_s):
    with time_limit(10):
        allow_time_for(records)
        allow_time_for(records)
        await trio.sleep_forever()
    assert trio.current_time() == pytest.approx(limit_s)


@pytest.mark.parametrize(("alive_s", "limit_s"), [(0, 10), (20.2, 40), (999, 70)])
async def test_the_limit_grows_only_while_a_busy_service_answers(autojump_clock, alive_s, limit_s):
    async def is_alive():
        return trio.current_time() < alive_s or await trio.sleep_forever()

    with time_limit(10):
        await wait_while_busy(trio.sleep_forever, is_alive)
    assert trio.current_time() == pytest.approx(limit_s)


async def test_requests_that_wait_for_a_long_list_get_its_time_but_later_ones_do_not(autojump_clock):
    lock, limits_s = ExtraTimeLock(), []

    async def request(arrival_s, records):
        await trio.sleep(arrival_s)
        with time_limit(10) as scope:
            async with lock.held():
                await trio.sleep(2)
                allow_time_for(records)
                await trio.sleep(records / 1_000)
            limits_s.append(scope.deadline - arrival_s)

    async with trio.open_nursery() as nursery:
        for given in (0, 20_000), (1, 0), (3, 0), (99, 0):
            nursery.start_soon(request, *given)
    assert limits_s == [30, 30, 30, 10]


async def test_parallel_searches_extend_their_request_once(autojump_clock):
    lock = ExtraTimeLock()

    async def search(arrival_s, records):
        await trio.sleep(arrival_s)
        async with lock.held():
            await trio.sleep(2)
            allow_time_for(records)
            await trio.sleep(records / 1_000)

    with time_limit(10) as scope:
        async with trio.open_nursery() as nursery:
            for given in (0, 5_000), (1, 0), (3, 0):
                nursery.start_soon(search, *given)
    assert scope.deadline == 15
