"""Open a patient's emergency summary while the chain cannot decide, or the vault service or the database is down.

The reader's browser signs a journal entry, which is durable before anything is decrypted. The vault service later puts
it into the patient's log, where it is reviewed like any emergency access (`records/emergency.py`).
"""

from dataclasses import dataclass
from functools import partial
from typing import Annotated

import structlog
import trio
from msgspec import Meta

from p2pledger.custodian.emergency.store import EmergencyStore
from p2pledger.portal.staff.browser_signing import BrowserConnection
from p2pledger.portal.staff.chart_lookup import ChartCall, ChartLookup, covers_any
from p2pledger.portal.staff.record_requests import REASON_CHARACTERS_MAX
from p2pledger.portal.staff.sign_in import SignedIn
from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.ids import AccountKey, Bytes16, Signature
from p2pledger.records.emergency import OpenedSummary

_ATTEMPTS = 3
"""An entry must be signed again if somebody else has taken its number, or if the database has just failed."""

log = structlog.get_logger()


class OfflineNoteForm(Record, frozen=True):
    """A practitioner's request for an emergency summary, as the browser sends it."""

    account: AccountKey
    pid: Bytes16
    reason: Annotated[str, Meta(max_length=REASON_CHARACTERS_MAX)]


@dataclass(frozen=True, slots=True)
class OfflineNotes:
    """Opens the organisation's emergency summaries for its practitioners."""

    charts: ChartLookup

    async def serve(self, person: SignedIn, browser: BrowserConnection) -> None:
        """Handle one request from start to end. Raises InvalidInput, Unavailable and StoreError."""
        form = await browser.receive(OfflineNoteForm)
        store = await self.charts.requests.employer.tables.despite_outage(partial(self._require_allowed, person, form))
        opened = await self._open(store, form, browser)
        log.warning("emergency_summary_opened", number=opened.entry.number)
        await browser.send("note", opened.content, opened.made_ms)

    async def _require_allowed(self, person: SignedIn, form: OfflineNoteForm) -> EmergencyStore:
        requests = self.charts.requests
        await requests.require_entitled(person, form.account, "BTG", form.reason)
        store, call = requests.notes.store, ChartCall(account=form.account.hex(), purpose="BTG", reason=form.reason)
        linked = await requests.employer.follow_links(form.pid)
        # Our node's last state still says whether the patient forbids breaking the glass.
        if store is None or not covers_any(await self.charts.query(call).of(form.pid, linked)):
            raise Rejected(Code.E_ROLE, "the patient has not allowed you emergency access")
        return store

    async def _open(
        self, store: EmergencyStore, form: OfflineNoteForm, browser: BrowserConnection, attempts: int = _ATTEMPTS
    ) -> OpenedSummary:
        now_ms = self.charts.requests.employer.ledger().time.now_ms()
        prepared = await trio.to_thread.run_sync(store.prepare, form.pid, form.account, form.reason, now_ms)
        await browser.send("opening", prepared.opening)
        signature = await browser.receive(Signature)
        try:
            return await trio.to_thread.run_sync(store.open_signed, prepared, signature)
        except InvalidInput:
            if attempts == 1:
                raise
        return await self._open(store, form, browser, attempts - 1)
