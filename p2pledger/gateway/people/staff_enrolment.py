"""Decide whether a reader's earlier enrolment still holds, or the custodian service must enrol them anew.

A change in the staff list takes a full enrolment, because only that can be deferred while there is no quorum. The
journal then holds the reader's accesses back until the chain has the change.
"""

import math
from collections.abc import Awaitable, Callable
from contextlib import nullcontext, suppress
from typing import TypeAlias, TypeVar

import trio

from p2pledger.custodian.client import CustodianClient
from p2pledger.gateway.people.cached_directory import REPLY_TIMEOUT_S
from p2pledger.gateway.people.reader_groups import GroupLookup
from p2pledger.primitives.errors import Code, P2PLedgerError, PeerFault, Rejected, Unavailable
from p2pledger.vault.custodian_wire import EnrolledReply
from p2pledger.vault.links import CONNECTIONS_MAX
from p2pledger.vault.staff_wire import StaffEntry

T = TypeVar("T")
Enrol: TypeAlias = Callable[[], Awaitable[EnrolledReply]]
CHANGES_AT_ONCE = CONNECTIONS_MAX - 4
"""Without a quorum, an enrolment that changes the chain holds its connection for seconds. Some must stay free."""
_QUEUE_WAIT_S = 1.5
"""How long a known reader waits behind other people's changes. They may need to break the glass."""
_PRIVILEGED_ROLES = ("auditor", "clerk")
"""These roles see logs and consents without a decision by the chain, so a stale reply is never used for them."""


class EnrolmentCheck:
    """Compares readers with the staff list, and has those enrolled who are new or whose entry has changed."""

    def __init__(self, custodian: CustodianClient, groups: GroupLookup) -> None:
        self._custodian, self._groups = custodian, groups
        self._changing = trio.Semaphore(CHANGES_AT_ONCE)
        self.outdated: set[str] = set()
        """The people whose entry in the staff list has changed, and who could not be enrolled anew yet."""

    async def current(
        self, subject: str, did: bytes, earlier: EnrolledReply | None, enrol: Enrol, now_ms: int
    ) -> EnrolledReply:
        """Return a person's enrolment, or `earlier` itself if the service cannot confirm or replace it.

        Raises Rejected(E_ROLE) if the person is not on the staff list, or Unavailable.
        """
        entry = None if self._groups.is_service_down else await _ask_briefly(self._custodian.staff_entry, subject)
        has_moved = entry is not None and self._groups.forget_unless_in(did, entry.emergency_group)
        if earlier is None or earlier.until_ms <= now_ms or earlier.role in _PRIVILEGED_ROLES:
            async with self._changing if entry is not None and entry.is_pending else nullcontext():
                return await self._enrol(subject, enrol)
        if subject in self.outdated or has_moved or (entry is not None and _differs(entry, earlier)):
            return await self._try_to_replace(subject, enrol) or earlier
        found = await _ask_briefly(self._custodian.enrolled, subject) or earlier
        return found if found.did == did else await self._enrol(subject, enrol)

    async def _try_to_replace(self, subject: str, enrol: Enrol) -> EnrolledReply | None:
        self.outdated.add(subject)
        with trio.move_on_after(_QUEUE_WAIT_S) as queueing, suppress(Unavailable, PeerFault):
            async with self._changing:
                queueing.deadline = math.inf
                return await self._enrol(subject, enrol)
        return None

    async def _enrol(self, subject: str, enrol: Enrol) -> EnrolledReply:
        found = await enrol()
        self.outdated.discard(subject)
        return found


def _differs(entry: StaffEntry, earlier: EnrolledReply) -> bool:
    """Return whether an entry in the staff list differs from the chain, or from an earlier enrolment."""
    may_break_glass = entry.emergency_group is not None
    return entry.is_pending or (entry.role, may_break_glass) != (earlier.role, earlier.may_break_glass)


async def _ask_briefly(ask: Callable[[str], Awaitable[T]], subject: str) -> T | None:
    """Ask the custodian service about a person, and return None if it cannot say. Raises Rejected(E_ROLE)."""
    with trio.move_on_after(REPLY_TIMEOUT_S):
        try:
            return await ask(subject)
        except P2PLedgerError as error:
            if isinstance(error, Rejected) and error.code is Code.E_ROLE:
                raise
    return None
