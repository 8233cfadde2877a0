"""Look up the groups by which consents and restrictions can name a member of staff.

A reader whose groups are unknown may be in one that a patient has excluded. So either all of them are known, or the
reader is refused (`RecordQuery.as_requester`).
"""

from dataclasses import dataclass, replace

import structlog
import trio
from cachetools import LRUCache

from p2pledger.custodian.client import CustodianClient
from p2pledger.primitives.errors import Code, P2PLedgerError, Rejected
from p2pledger.vault.custodian_wire import EnrolledReply
from p2pledger.wallet.keyring import PersonKeys

KEPT_MS = 24 * 3_600_000
"""How long a reader's groups count if they cannot be looked up again."""
_log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class ReaderGroups:
    """What is known about a reader's groups."""

    handles: tuple[bytes, ...] | None = None
    """All of the groups, or None if they are unknown."""
    seen_ms: int = 0
    is_suspended: bool = False
    """Whether the chain was last seen to have suspended the reader."""


class GroupLookup:
    """Asks the custodian service, and remembers the last answer for when it or the nodes are down."""

    def __init__(self, custodian: CustodianClient, people_max: int, timeout_s: float) -> None:
        self._custodian, self._timeout_s = custodian, timeout_s
        self._known = LRUCache[bytes, ReaderGroups](people_max)
        self.is_service_down = False
        """Set while the service is known not to answer, so that readers whose groups are known do not wait for it."""

    async def of(
        self, subject: str, keys: PersonKeys, found: EnrolledReply, earlier: EnrolledReply | None, now_ms: int
    ) -> ReaderGroups:
        """Return a person's groups. `found` is their enrolment, which is `earlier` itself if it was not confirmed."""
        known = before = self._known.get(keys.did, ReaderGroups())
        if now_ms - known.seen_ms >= KEPT_MS or (earlier is not None and _may_change_groups(earlier, found)):
            known = replace(known, handles=None)
        may_keep = found is earlier and known.handles is not None
        if may_keep and self.is_service_down:
            return _fall_back_on(known, "the vault service does not answer")
        seen = None if found.is_waiting else await self._on_chain(keys, found, now_ms)
        if seen is None and may_keep:
            return _fall_back_on(known, "the vault service confirmed neither the reader's role nor their groups")
        if seen is not None and not seen.is_suspended:
            is_behind = found is earlier and await self._differs_from_list(subject, seen)
            known = replace(seen, handles=None) if is_behind else seen
        else:
            known = await self._by_list(subject, known, now_ms)
        latest = self._known.get(keys.did, before)
        is_overtaken = latest is not before and latest.is_suspended  # A concurrent lookup may have seen a later state.
        if is_overtaken or (seen is not None and seen.is_suspended):
            known = replace(known, is_suspended=True)
        self._known[keys.did] = known
        return known

    def forget_unless_in(self, did: bytes, group: bytes | None) -> bool:
        """Forget a person's last known groups if they lack this one, and return whether they did."""
        known = self._known.get(did, ReaderGroups())
        if group is None or known.handles is None or group in known.handles:
            return False
        self._known[did] = replace(known, handles=None)
        return True

    async def _differs_from_list(self, subject: str, on_chain: ReaderGroups) -> bool:
        """Return whether the list has other groups. A service of release 0.4.0 reports a change in no other way."""
        listed = await self._by_list(subject, on_chain, on_chain.seen_ms)
        return {*(listed.handles or ())} != {*(on_chain.handles or ())}

    async def _on_chain(self, keys: PersonKeys, found: EnrolledReply, now_ms: int) -> ReaderGroups | None:
        """Return a person's groups or their suspension, or None if the chain does not say."""
        with trio.move_on_after(self._timeout_s):
            try:
                described = await self._custodian.reader(keys.account)
                if found.role in described.roles:  # Our node may not show a new credential yet.
                    return ReaderGroups(described.groups, now_ms)
            except P2PLedgerError as error:
                if isinstance(error, Rejected) and error.code is Code.E_SUSPENDED:
                    return ReaderGroups(is_suspended=True)
        return None

    async def _by_list(self, subject: str, known: ReaderGroups, now_ms: int) -> ReaderGroups:
        """Return a person's groups as the staff list will make them, or `known` if the service does not say."""
        reason = "no answer in time"
        with trio.move_on_after(self._timeout_s * (3 if known.handles is None else 1)):  # Or else we must refuse.
            try:
                if (listed := await self._custodian.staff_groups(subject)) is not None:
                    return ReaderGroups(listed.groups, now_ms, listed.is_suspended)
                reason = "the vault service is too old to say; upgrade it"
            except P2PLedgerError as error:
                reason = str(error)
        return _fall_back_on(known, reason)


def _fall_back_on(known: ReaderGroups, reason: str) -> ReaderGroups:
    """Log why a person's groups could not be looked up, and return what was known before."""
    _log.warning("groups_not_looked_up", reason=reason, is_refused=known.handles is None)
    return known


def _may_change_groups(earlier: EnrolledReply, found: EnrolledReply) -> bool:
    """Return whether the staff list may now give a person other groups."""
    if (earlier.role, earlier.may_break_glass) != (found.role, found.may_break_glass):
        return True
    return found.may_break_glass and found.is_waiting and not earlier.is_waiting  # It may be another emergency group.
