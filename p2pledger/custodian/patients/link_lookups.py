"""Look for a patient's merge links on the FHIR servers before a reader of her vault records or her note is judged.

Whoever takes a request chooses the lookup with `following`, and `ReaderJudge` runs it. The lookup goes through our own
gateways, so their own requests must get none.
"""

from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from typing import NamedTuple, TypeAlias
from weakref import WeakValueDictionary

import structlog
import trio
from cachetools import LRUCache

from p2pledger.records.judge.chain_judge import CURRENT_S

NOTE_WAIT_S = 5.0
"""How long an emergency note waits to learn of a merge that only the FHIR server knows."""
_RECORDS_WAIT_S = 2.0
"""The same for records. By default, a partner's gateway gives us seven seconds for all of a patient's identities."""
_SLOW_KEPT_S = 15.0
"""How long the result of a slow lookup is used, so that a server that hangs does not delay every page of a chart."""
_SEEN_S = 3_600.0
"""How long a duplicate still counts while lookups fail. This ends, because the link may have been removed since."""
_PATIENTS_MAX = 10_000
_log = structlog.get_logger()


class FoundLinks(NamedTuple):
    """What the FHIR servers have said about a patient's duplicates."""

    linked: Sequence[bytes] = ()
    """The identities whose restrictions hold for her, whether or not the database could record that."""
    failure: str = ""
    """Why a server could not be asked. The read goes on all the same."""


FollowLinks: TypeAlias = Callable[[bytes, float], Awaitable[FoundLinks]]
"""Has the gateways look for the merges of a pid, for at most this many seconds."""
Lookup: TypeAlias = Callable[[bytes], Awaitable[Sequence[bytes]]]
_lookup: ContextVar[Lookup | None] = ContextVar("link_lookup", default=None)


@contextmanager
def following(lookup: Lookup | None) -> Iterator[None]:
    """Use this lookup for every reader who is judged within the block. With None, only recorded merges count."""
    outer = _lookup.set(lookup)
    try:
        yield
    finally:
        _lookup.reset(outer)


async def linked_with(pid: bytes) -> Sequence[bytes]:
    """Return the duplicates that the current request's lookup finds. Raises StoreError or Unavailable."""
    return () if (lookup := _lookup.get()) is None else await lookup(pid)


def _log_failure(reason: str) -> None:
    _log.warning("links_not_followed", reason=reason)


class LinkLookups:
    """The lookups of one service or command. `warn` is told why a server could not be asked."""

    def __init__(self, follow: FollowLinks, warn: Callable[[str], None] = _log_failure) -> None:
        self._follow, self._warn = follow, warn
        self._recent = LRUCache[bytes, tuple[float, Sequence[bytes]]](_PATIENTS_MAX)
        self._seen_s = LRUCache[bytes, dict[bytes, float]](_PATIENTS_MAX)
        self._turns = WeakValueDictionary[bytes, trio.Lock]()

    async def for_note(self, pid: bytes) -> Sequence[bytes]:
        """Look for a patient's duplicates now."""
        return await self._ask(pid, NOTE_WAIT_S)

    async def for_records(self, pid: bytes) -> Sequence[bytes]:
        """Look for a patient's duplicates, sharing one result among the many requests that open her chart."""
        async with self._turns.setdefault(pid, trio.Lock()):
            began_s = trio.current_time()
            until_s, linked = self._recent.get(pid, (began_s, ()))
            if until_s <= began_s:
                linked = await self._ask(pid, _RECORDS_WAIT_S)
                now_s = trio.current_time()
                self._recent[pid] = now_s + (_SLOW_KEPT_S if now_s - began_s > CURRENT_S else CURRENT_S), linked
            return linked

    async def _ask(self, pid: bytes, wait_s: float) -> Sequence[bytes]:
        linked, failure = await self._follow(pid, wait_s)
        now_s, earlier = trio.current_time(), self._seen_s.pop(pid, {})
        seen_s = dict.fromkeys(linked, now_s)
        if failure:  # One slow reply must not reopen a chart whose link could not be recorded.
            self._warn(failure)
            seen_s = {one: at_s for one, at_s in earlier.items() if now_s < at_s + _SEEN_S} | seen_s
        if seen_s:
            self._seen_s[pid] = seen_s
        return [*seen_s]
