"""The locks of two services on one home directory exclude each other."""

from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from p2pledger.custodian.service.locks import ServiceLocks
from p2pledger.primitives.errors import Unavailable


async def test_no_update_is_lost_and_no_file_is_left(tmp_path: Path, autojump_clock: MockClock) -> None:
    services, count = [ServiceLocks(tmp_path / "office.db") for _ in range(3)], 0

    async def add(locks: ServiceLocks) -> None:
        nonlocal count
        async with locks.hold("cards", b"ann"):
            before = count
            await trio.sleep(0.01)
            count = before + 1

    async with trio.open_nursery() as nursery:
        for locks in services * 10:
            nursery.start_soon(add, locks)
    assert count == 30
    assert list((tmp_path / "office.db-locks").iterdir()) == []


async def test_a_hung_holder_blocks_only_its_own_name_and_not_for_ever(
    tmp_path: Path, autojump_clock: MockClock
) -> None:
    hung, other = ServiceLocks(tmp_path / "office.db"), ServiceLocks(tmp_path / "office.db")
    async with hung.hold("cards", b"ann"), other.hold("cards", b"ben"), other.hold("staff", b"ann"):
        with pytest.raises(Unavailable, match="cards"):
            async with other.hold("cards", b"ann"):
                pytest.fail("both hold the lock")
