"""The console's server forwards a vault's intact records beside a lost or altered one."""

from types import SimpleNamespace
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from p2pledger.health.records.commitments import RecordRef
from p2pledger.portal.staff.record_requests import _RequestInProgress
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from p2pledger.records.objects.objects import CorruptObject, missing
from p2pledger.records.wire.wire import FetchRecords, RecordsReply

_SCOPE = tuple(RecordRef(bytes(16), index) for index in range(7))
_FAILING = (0, 4)


async def _forwarded(error: Exception) -> list[int]:
    """Return the records that the browser gets from a vault which sends two at a time, and fails for some."""
    sent = list[bytes]()

    async def ask(request: FetchRecords, *_: Any) -> RecordsReply:
        if any(ref.index in _FAILING for ref in request.wanted):
            raise error
        return RecordsReply(tuple(bytes([ref.index]) for ref in request.wanted[:2]))

    async def send(_: str, sealed: tuple[bytes, ...]) -> None:
        sent.extend(sealed)

    signer, vault = SimpleNamespace(browser=SimpleNamespace(send=send)), SimpleNamespace(ask=ask)
    request = _RequestInProgress(None, signer, vault, None, None, None)
    await request._forward_records(SimpleNamespace(access_id=bytes(16), salt=bytes(32), scope=_SCOPE))
    return [one[0] for one in sent]


@pytest.mark.parametrize("damage", [missing(bytes(32)), CorruptObject(bytes(32), bytes(32), "changed")])
async def test_the_intact_records_are_forwarded_at_once(damage: Exception, autojump_clock: MockClock) -> None:
    assert await _forwarded(damage) == [1, 2, 3, 5, 6]
    assert trio.current_time() == 0


@pytest.mark.parametrize(
    "error", [Rejected(Code.E_REVOKED, "no"), Rejected(Code.E_NOT_FOUND, "no"), Unavailable("down")]
)
async def test_any_other_failure_ends_the_request(error: Exception, autojump_clock: MockClock) -> None:
    with pytest.raises(type(error)):
        await _forwarded(error)
