"""A sender is told which of its lines are safe and which were refused, whatever other senders do."""

import json
from contextlib import suppress
from pathlib import Path

import pytest
import trio
import trio.testing

from p2pledger.applications.vitals.samples import LINE_BYTES_MAX
from p2pledger.applications.vitals.senders import AllowedSenders
from p2pledger.applications.vitals.server import VitalsService
from tests.unit.applications.vitals.test_collector import START
from tests.unit.applications.vitals.test_minutes import folder_in

LINE = b'{"device":"bed-%d","code":"8867-4","time":"2026-09-21T14:13:%02dZ","value":72}\n'


async def test_monitors_that_do_not_read_keep_nobody_waiting(
    tmp_path: Path, autojump_clock: trio.testing.MockClock
) -> None:
    """They are disconnected, with all that they have sent; the others hear every second what is safe."""
    folder = folder_in(tmp_path)

    async def anchor() -> None:
        pass

    with folder.taking() as collector:
        service = VitalsService(folder, lambda: START, anchor, print, collector)
        async with trio.open_nursery() as nursery:
            deaf, reader = [], trio.testing.lockstep_stream_pair()
            for bed in range(20):
                ours, theirs = trio.testing.lockstep_stream_pair()
                nursery.start_soon(service._receive, theirs)
                await ours.send_all(LINE % (bed, 0))
                deaf.append(ours)
            nursery.start_soon(service._receive, reader[1])
            nursery.start_soon(service._confirm)
            begun = trio.current_time()
            for second in range(3):
                await reader[0].send_all(LINE % (99, second))
                assert await reader[0].receive_some() == b'{"safe": %d}\n' % (second + 1)
            assert trio.current_time() - begun < 10, "by this test's own clock"
            for one in deaf:
                assert [await one.receive_some(), await one.receive_some()] == [b'{"safe": 1}\n', b""]
            nursery.cancel_scope.cancel()
    assert sum(map(len, folder.noted())) == 23


async def test_no_line_is_dropped_without_a_word(tmp_path: Path, autojump_clock: trio.testing.MockClock) -> None:
    """An overlong line is refused by its number, and the last line needs no newline."""
    folder, logged = folder_in(tmp_path), []
    with folder.taking() as collector:
        service = VitalsService(folder, lambda: START, trio.lowlevel.checkpoint, logged.append, collector)
        ours, theirs = trio.testing.memory_stream_pair()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(service._receive, theirs)
            nursery.start_soon(service._confirm)
            nursery.start_soon(service._fix_minutes)
            await ours.send_all(LINE % (1, 0) + b"x" * 2 * LINE_BYTES_MAX + b"\n" + LINE % (1, 1))
            reply = json.loads(await ours.receive_some())
            await ours.send_all(LINE.rstrip() % (1, 2))
            await ours.aclose()
            await trio.sleep(60)  # Virtual time.
            nursery.cancel_scope.cancel()
    assert (reply["safe"], reply["refused"], reply["why"][:26]) == (3, 1, "line 2: the line is longer")
    assert folder.minute(1).anchor.samples == 3
    assert any(text.startswith("refused 1 line") for text in logged)


@pytest.mark.parametrize(("senders", "kept"), [("192.0.2.0/24, ::1", 0), ("192.0.2.1, 127.0.0.0/8", 1)])
async def test_only_the_listed_senders_add_samples(tmp_path: Path, senders: str, kept: int) -> None:
    folder, logged, allowed = folder_in(tmp_path), [], AllowedSenders.parse(senders)
    with folder.taking() as collector:
        service = VitalsService(
            folder, lambda: START, trio.lowlevel.checkpoint, logged.append, collector, allowed=allowed
        )
        async with trio.open_nursery() as nursery:
            nursery.start_soon(service.run, listeners := await trio.open_tcp_listeners(0, host="127.0.0.1"))
            async with await trio.testing.open_stream_to_socket_listener(listeners[0]) as stream:
                with suppress(trio.BrokenResourceError):
                    await stream.send_all(LINE % (1, 0))
                    await stream.send_eof()
                    await stream.receive_some()
            nursery.cancel_scope.cancel()
    assert sum(map(len, folder.noted())) == kept
    assert logged == ["refused 1 connection, the last one because 127.0.0.1 is not in --senders"][kept:]
