"""The runner starts and stops services in order, keeps failures apart, and publishes how jobs are doing."""

import signal
from functools import partial

import pytest
import trio
from structlog.testing import capture_logs

from p2pledger.demo.ports import reserve_any
from p2pledger.primitives.errors import ConfigError, Unavailable
from p2pledger.service import jobs
from p2pledger.service.register import Listing, read_listings, with_listing
from p2pledger.service.runner import RESTART_S, Runner


async def idle(service):
    await service.until_stopped()


async def test_further_services_drain_while_the_main_one_still_serves(autojump_clock):
    runner, events = Runner(signals=()), []

    async def serve(name, service):
        async def listener(task_status):
            task_status.started()
            await service.stopping.wait()
            events.append(f"{name} drains")
            await trio.sleep(2)

        async with service.tasks():
            await service.start_listener(listener)
            events.append(f"{name} starts")
            await service.until_stopped()
            events.append(f"{name} ends")

    async with trio.open_nursery() as nursery:
        await nursery.start(runner.run, partial(serve, "vault"), {"staff": partial(serve, "staff")})
        runner.stop()
    assert events == ["vault starts", "staff starts", "staff drains", "staff ends", "vault drains", "vault ends"]


@pytest.mark.parametrize(
    ("error", "said"), [(ConfigError("no such file"), "no such file"), (KeyError("Erika"), "an unexpected KeyError")]
)
async def test_a_further_service_that_fails_is_named_and_started_again(autojump_clock, nursery, error, said):
    runner, errors = Runner(signals=()), [error, error]

    async def failing(service):
        async with service.tasks():
            if errors:
                raise errors.pop()
            await service.until_stopped()

    with capture_logs():
        await nursery.start(runner.run, idle, {"notices": failing})
        facts, _ = runner.board.read()
        assert facts.is_ready and facts.troubles == [f"notices: {said}"]
        await trio.sleep(2 * RESTART_S + 1)
    assert not errors and not runner.troubles


async def test_a_job_goes_on_after_failures_and_says_for_how_long_it_has_failed(autojump_clock, nursery, monkeypatch):
    monkeypatch.setattr(jobs, "time", type("Clock", (), {"time": lambda: 1000 + trio.current_time()}))
    runner, logged = Runner(signals=()), []

    async def work():
        if 10 <= trio.current_time() < 50:
            raise Unavailable("no node")

    async def serve(service):
        async with service.tasks() as tasks:
            tasks.start_soon(jobs.repeat, "sweep", 10, work, logged.append)
            await service.until_stopped()

    def metrics():
        names = ("p2pledger_job_success_timestamp_seconds", jobs.FAILING_METRIC)
        return [runner.registry.get_sample_value(name, {"task": "sweep"}) for name in names]

    await nursery.start(runner.run, serve)
    await trio.sleep(45)
    assert metrics() == [1000, 35] and logged == ["no node"]
    await trio.sleep(10)
    assert metrics() == [1050, 0]


@pytest.mark.parametrize(("number", "is_missed"), [(signal.SIGTERM, True), (signal.SIGINT, False)])
async def test_a_service_stays_listed_unless_it_moves_or_was_only_tried_out(tmp_path, number, is_missed):
    for stop in (signal.SIGTERM, number):
        listing = Listing("staff", f"127.0.0.1:{reserve_any()}")
        async with trio.open_nursery() as nursery:
            await nursery.start(Runner().run, with_listing(idle, tmp_path, listing))
            assert read_listings(tmp_path) == [listing]
            signal.raise_signal(stop)
    assert read_listings(tmp_path) == [listing] * is_missed
