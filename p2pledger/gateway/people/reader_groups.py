"""Look up the groups by which consents and restrictions can name a member of staff.

A reader whose groups are unknown may be in one that a patient has excluded. So if the chain cannot tell, the custodian
service works them out from the staff list, and without that the reader is refused (`RecordQuery.as_requester`).
"""

from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Literal

import trio
from cachetools import LRUCache

from p2pledger.custodian.client import CustodianClient
from p2pledger.primitives.errors import Code, P2PLedgerError, Rejected
from p2pledger.vault.custodian_wire import EnrolledReply
from p2pledger.wallet.keyring import PersonKeys


@dataclass(frozen=True, slots=True)
class ReaderGroups:
    """What is known about a reader's groups."""

    source: Literal["chain", "staff list", "nowhere"]
    """With "staff list", the groups of credentials that were issued by hand may be missing."""
    handles: tuple[bytes, ...] = ()
    is_suspended: bool = False
    """Whether the chain was last seen to have suspended the reader or the organisation."""


class GroupLookup:
    """Asks the custodian service, and remembers the last answer for when it is down."""

    def __init__(self, custodian: CustodianClient, people_max: int, timeout_s: float) -> None:
        self._custodian, self._timeout_s = custodian, timeout_s
        self._known = LRUCache[bytes, ReaderGroups](people_max)

    async def of(
        self, subject: str, keys: PersonKeys, found: EnrolledReply, earlier: EnrolledReply | None
    ) -> ReaderGroups:
        """Return a person's groups. `found` is their enrolment, which is `earlier` itself if the service is down."""
        known = self._known.get(keys.did, ReaderGroups("nowhere"))
        if earlier is not None and earlier.may_break_glass != found.may_break_glass:
            known = ReaderGroups("nowhere", is_suspended=known.is_suspended)
        if found is not earlier or known.source == "nowhere":
            known = self._known[keys.did] = await self._fetch(subject, keys, found, known)
        return known

    async def _fetch(self, subject: str, keys: PersonKeys, found: EnrolledReply, known: ReaderGroups) -> ReaderGroups:
        if not found.is_waiting:
            with trio.move_on_after(self._timeout_s), suppress(P2PLedgerError):
                try:
                    described = await self._custodian.reader(keys.account)
                    if found.role in described.roles:  # Our node may not show a new credential yet.
                        return ReaderGroups("chain", described.groups)
                except Rejected as error:
                    known = replace(known, is_suspended=known.is_suspended or error.code is Code.E_SUSPENDED)
        wait_s = self._timeout_s * (3 if known.source == "nowhere" else 1)  # Without an answer, the reader is refused.
        with trio.move_on_after(wait_s), suppress(P2PLedgerError):
            if (listed := await self._custodian.staff_groups(subject)) is not None:
                return ReaderGroups("staff list", listed, known.is_suspended)
        return known
