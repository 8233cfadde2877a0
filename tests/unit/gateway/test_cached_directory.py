"""What counts while the house's office is silent."""

import pytest
import trio
from trio.testing import MockClock

from p2pledger.gateway.people.cached_directory import REPLY_LIFETIME_S, REPLY_TIMEOUT_S, SKIP_SERVICE_S, ReplyCache
from p2pledger.primitives.errors import Unavailable


class Office:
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
    """A question that was never answered has none, and an office that is back is heard again."""
    office, words = Office(), ReplyCache()
    assert [await words.ask("chart", office.say) for _ in range(2)] == [1, 2]
    office.state = "gone"
    assert await words.ask("chart", office.say) == 2
    with pytest.raises(Unavailable):
        await words.ask("another", office.say)
    await trio.sleep(SKIP_SERVICE_S)
    office.state = "well"
    assert await words.ask("chart", office.say) == 5
    office.state = "gone"
    await trio.sleep(REPLY_LIFETIME_S)
    with pytest.raises(Unavailable):
        await words.ask("chart", office.say)


async def test_an_office_that_hangs_holds_up_one_question(autojump_clock: MockClock) -> None:
    """The next ones do not wait for it again."""
    office, words = Office(), ReplyCache()
    await words.ask("chart", office.say)
    office.state, began = "hanging", trio.current_time()
    assert [await words.ask("chart", office.say) for _ in range(5)] == [1] * 5
    assert trio.current_time() - began == REPLY_TIMEOUT_S
