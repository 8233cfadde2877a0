"""F-42: what a sender hears, whatever others do."""

from pathlib import Path

import trio
import trio.testing

from p2pledger.vitals.server import VitalsService
from tests.unit.vitals.test_collector import START
from tests.unit.vitals.test_minutes import folder_in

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
