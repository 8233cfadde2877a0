"""What counts while the custodian service is silent."""

import pytest
import trio
from trio.testing import MockClock

from p2pledger.custodian.client import CustodianClient
from p2pledger.gateway.people.cached_directory import (
    REPLY_LIFETIME_S,
    REPLY_TIMEOUT_S,
    SKIP_SERVICE_S,
    CachingCustodianClient,
    ReplyCache,
)
from p2pledger.primitives.errors import Unavailable


class FakeService:
    """Answers with how often it was asked, fails or hangs."""

    asked = 0
    state = "well"

    async def say(self) -> int:
        self.asked += 1
        if self.state == "gone":
            raise Unavailable("nobody listens")
        if self.state == "hanging":
            await trio.sleep_forever()
        return self.asked


async def test_the_last_word_counts_for_an_hour(autojump_clock: MockClock) -> None:
    """A question that was never answered has none, and a service that is back is heard again."""
    service, words = FakeService(), ReplyCache()
    assert [await words.ask("chart", service.say) for _ in range(2)] == [1, 2]
    service.state = "gone"
    assert await words.ask("chart", service.say) == 2
    with pytest.raises(Unavailable):
        await words.ask("another", service.say)
    await trio.sleep(SKIP_SERVICE_S)
    service.state = "well"
    assert await words.ask("chart", service.say) == 5
    service.state = "gone"
    await trio.sleep(REPLY_LIFETIME_S)
    with pytest.raises(Unavailable):
        await words.ask("chart", service.say)


async def test_a_custodian_service_that_hangs_holds_up_one_request(autojump_clock: MockClock) -> None:
    """The next ones do not wait for it again."""
    service, words = FakeService(), ReplyCache()
    await words.ask("chart", service.say)
    service.state, began = "hanging", trio.current_time()
    assert [await words.ask("chart", service.say) for _ in range(5)] == [1] * 5
    assert trio.current_time() - began == REPLY_TIMEOUT_S


async def test_a_hanging_service_soon_counts_as_down(autojump_clock, monkeypatch):
    service, client = FakeService(), CachingCustodianClient(None, None, bytes(16))
    monkeypatch.setattr(CustodianClient, "handles", lambda *_: service.say())
    await client.require_answering(0)
    service.state = "hanging"
    with trio.fail_after(60), pytest.raises(Unavailable):
        await client.require_answering(0)
    assert trio.current_time() == REPLY_TIMEOUT_S
