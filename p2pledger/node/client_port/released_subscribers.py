"""Find out whether a subscriber that has declared no version is of release 0.2.0 or 0.3.0.

Both ask for the same topics with the same bytes. 0.3.0 must get the events of protocol version 3, and 0.2.0 must not:
it hangs up at such an event, and subscribes again from the same position. A `Fork` cannot help, because a subscriber
acts on every reply. So the node first assumes 0.3.0, and revises that only on this evidence:

1. A subscriber hangs up at once when it is sent such an event.
2. The same subscription comes back. It stays while the node is silent, and hangs up at once after `PROBE`, which gives
   a program of release 0.3.0 no reason to do so.
3. It comes back again, and is served as release 0.2.0 for as long as its connection lasts.
"""

from collections import OrderedDict
from collections.abc import Hashable
from dataclasses import dataclass, field

import trio

from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.health.event_versions import events_for
from p2pledger.health.wire.feed_api import Cursor, FeedReply, Subscribe
from p2pledger.network.client_version import UNDECLARED_MAX, ClientProgram
from p2pledger.network.fork import PROBE
from p2pledger.network.port import Session
from p2pledger.network.trace_api import TraceReply
from p2pledger.node.client_port import second_release
from p2pledger.node.client_port.feed import Feed
from p2pledger.node.client_port.receipts import remember

AT_ONCE_S = 1.0
"""A subscriber that hangs up within this time has done so because of the last reply."""
RETURN_S = 600.0
"""How long a subscriber may take to come back. It tries all its other nodes first, for up to six seconds each."""
_ATTEMPTS_MAX = 4_096


@dataclass(frozen=True, slots=True)
class _Attempt:
    """The last time that a subscription was sent something that release 0.2.0 cannot read."""

    program: ClientProgram
    sent_s: float
    is_probe: bool

    @property
    def has_failed(self) -> bool:
        left_s = self.program.left_s
        return left_s is not None and left_s - self.sent_s < AT_ONCE_S and trio.current_time() - left_s < RETURN_S


@dataclass(eq=False)
class ReleasedSubscribers:
    """Serves the feed in the protocol version that each subscriber can read."""

    feed: Feed
    charters: EpochConfigs
    _attempts: OrderedDict[Hashable, _Attempt] = field(default_factory=OrderedDict)

    async def next_page(self, session: Session, request: Subscribe, place: Cursor) -> FeedReply | TraceReply:
        """Return a subscription's next page, or `PROBE`. Raises what `Feed.next_page` raises."""
        program = session.program
        page = await self.feed.next_page(session.account, request, place, program.reads)
        if not second_release.may_be(session, self.charters.founding):
            return page
        obstacle = page.anchor and second_release.in_anchor(page.anchor, self.charters)
        if program.is_known:
            if obstacle:
                raise second_release.refusal(obstacle)
            return page
        if not obstacle and not _has_newer_events(page):
            return page
        subscription = (session.account, session.address, request.topics, request.pid, place)
        last = self._attempts.pop(subscription, None)
        if last is not None and last.program is program and last.is_probe:
            remember(self._attempts, subscription, last, _ATTEMPTS_MAX)
            await trio.sleep(AT_ONCE_S)  # Release 0.2.0 hangs up now.
        elif last is not None and last.has_failed and place == request.start:
            if last.is_probe:
                program.inferred = second_release.VERSION
                return await self.next_page(session, request, place)
            await trio.sleep(AT_ONCE_S)
            self._note(subscription, program, is_probe=True)
            return PROBE
        self._note(subscription, program, is_probe=False)
        program.inferred = UNDECLARED_MAX  # A connection of release 0.2.0 does not survive this page.
        return page

    def _note(self, subscription: Hashable, program: ClientProgram, *, is_probe: bool) -> None:
        remember(self._attempts, subscription, _Attempt(program, trio.current_time(), is_probe), _ATTEMPTS_MAX)


def _has_newer_events(page: FeedReply) -> bool:
    return any(events_for(second_release.VERSION, one.executed.known) != one.executed.known for one in page.items)
