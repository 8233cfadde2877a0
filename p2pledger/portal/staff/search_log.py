"""Record who looked up patients in the staff consoles, for the privacy officers.

A search shows names and dates of birth without opening a record, so it never reaches the chain.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

import structlog
import trio

from p2pledger.custodian.access_log.staff_searches import StaffSearch, StaffSearches
from p2pledger.portal.staff.organisation import Employer
from p2pledger.portal.staff.sign_in import SignedIn
from p2pledger.primitives.errors import InvalidInput, StoreError

_log = structlog.get_logger()
PAGE = 50
EMERGENCY_SEARCHES_PER_HOUR = 60
"""For one person. Picking a match counts too, so this is enough for 30 casualties, and too few to browse or guess."""
_COUNTING_S = 2.0


@dataclass(frozen=True, slots=True)
class SearchLog:
    """Records and lists the searches of one organisation's staff. Its methods may raise StoreError."""

    employer: Employer

    @property
    def _searches(self) -> StaffSearches:
        return StaffSearches(self.employer.tables)

    async def add(self, person: SignedIn, text: str, pids: Sequence[bytes], *, is_emergency: bool = False) -> None:
        """Record a search durably, before its result is shown. If that fails, only an emergency search may continue.

        While the database is down or locked, an emergency search goes into this machine's spool.
        """
        now_ms = self.employer.ledger().time.now_ms()
        search = StaffSearch(now_ms, person.subject, person.name, text, is_emergency, tuple(pids))
        if not is_emergency:
            await trio.to_thread.run_sync(self._searches.append, search)
            return
        try:
            await trio.to_thread.run_sync(self._searches.append_or_spool, search)
        except StoreError as error:
            _log.error("store_failed", error=str(error))

    async def count_emergency(self, person: SignedIn, text: str) -> bool:
        """Count an emergency search at all staff servers together, and return whether it is within the limit.

        A database that is down or slow must not stop an emergency, so the search is then only recorded.
        """
        with trio.move_on_after(_COUNTING_S), suppress(StoreError):  # `add` reports the failure.
            return await trio.to_thread.run_sync(self._count, person.subject, text, abandon_on_cancel=True)
        return True

    async def require_within_limit(self, person: SignedIn, text: str) -> None:
        """Count an emergency search. Past the limit, record the attempt and raise InvalidInput."""
        if not await self.count_emergency(person, text):
            await self.add(person, text, [], is_emergency=True)
            raise InvalidInput(
                f"you have made {EMERGENCY_SEARCHES_PER_HOUR} emergency searches within an hour; "
                "enter the patient's number at this hospital, scan her emergency card, or ask a colleague"
            )

    def _count(self, subject: str, text: str) -> bool:
        now_ms = self.employer.ledger().time.now_ms()
        return self._searches.count(subject, text, now_ms, EMERGENCY_SEARCHES_PER_HOUR)

    async def page(self, subject: str, patient: str, start: int) -> dict[str, object]:
        """Return matching searches, newest first. An empty filter matches all. Raises Rejected(E_NOT_FOUND)."""
        pid = (await self.employer.patient(patient)).did if patient.strip() else b""

        def read() -> dict[str, object]:
            total, searches = self._searches.page(subject.strip(), pid, slice(start, start + PAGE))
            numbers = self.employer.directory.references(pid for one in searches for pid in one.pids)
            return {"total": total, "rows": [self._search_json(numbers, one) for one in searches]}

        return await trio.to_thread.run_sync(read)

    def _search_json(self, numbers: dict[bytes, str], search: StaffSearch) -> dict[str, object]:
        return {
            "timeMs": search.time_ms,
            "subject": search.subject,
            "name": search.name,
            "text": search.text,
            "isEmergency": search.is_emergency,
            "patients": [numbers[pid] for pid in search.pids],
        }
