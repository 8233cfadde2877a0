"""A request gets more time for a long chart, but not without end."""

import pytest
import trio

from p2pledger.gateway.time_limits import allow_time_for, time_limit, wait_while_alive


@pytest.mark.parametrize(("records", "limit_s"), [(0, 10), (10_000, 30), (1_000_000, 70)])
async def test_the_limit_grows_with_the_records_searched(autojump_clock, records, limit_s):
    with time_limit(10):
        allow_time_for(records)
        allow_time_for(records)
        await trio.sleep_forever()
    assert trio.current_time() == pytest.approx(limit_s)


@pytest.mark.parametrize(("alive_s", "limit_s"), [(0, 10), (21, 30), (999, 70)])
async def test_the_limit_grows_only_while_a_busy_service_answers(autojump_clock, alive_s, limit_s):
    async def is_alive():
        return trio.current_time() < alive_s or await trio.sleep_forever()

    with time_limit(10):
        await wait_while_alive(trio.sleep_forever, is_alive)
    assert trio.current_time() == pytest.approx(limit_s)
