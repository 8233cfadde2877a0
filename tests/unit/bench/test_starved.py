"""A process that gets no CPU time for a while must delay a measurement, and not falsify it."""

from itertools import count
from pathlib import Path
from types import SimpleNamespace

from msgspec.structs import replace

from bench import floor
from bench.procfs import Usage
from bench.stage_runner import StageRunner
from bench.validators import parse_counters


async def test_counters_are_read_again_until_the_validator_has_refreshed_them() -> None:
    stale = replace(parse_counters("", Usage(2.0, 100, None)), executed=1_000, engine_thread_s=1.0)
    fresh = replace(stale, signatures={"transaction": 1_000}, engine_thread_s=1.2)
    readings = iter([stale, stale, stale, fresh])

    async def counters(seat):
        return next(readings)

    async def all_counters():
        return [next(readings)]

    runner = StageRunner(None, 1, Path(), Path(), 1, 0.1, None)
    runner._validators = SimpleNamespace(counters=counters, all_counters=all_counters)
    assert await runner._quiet_counters() == [fresh]


def test_the_floor_has_a_sample_even_if_its_time_is_over_before_it_begins(monkeypatch) -> None:
    monkeypatch.setattr(floor, "time", SimpleNamespace(monotonic=count().__next__))
    assert floor.loop(0.15)[0] == 64
