"""A request gets more time for a long chart, but not without end."""

import pytest
import trio

from p2pledger.gateway.time_limits import allow_time_for, time_limit


@pytest.mark.parametrize(("records", "limit_s"), [(0, 10), (10_000, 30), (1_000_000, 70)])
async def test_the_limit_grows_with_the_records_searched(autojump_clock, records, limit_s):
    with time_limit(10):
        allow_time_for(records)
        allow_time_for(records)
        await trio.sleep_forever()
    assert trio.current_time() == pytest.approx(limit_s)
