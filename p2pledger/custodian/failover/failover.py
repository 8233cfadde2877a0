"""Serve another custodian's readers from our replica of its vault while that custodian is down.

It uses the same code that lists and serves our own records, and our own node checks each request. Records stay
encrypted: validators release the keys to the reader, never to us. The custodian's side is in `replica_handover.py`.
"""

from collections.abc import Callable
from functools import partial
from typing import assert_never

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.consents.cards import TABLE as CARDS
from p2pledger.custodian.consents.cards import Cards
from p2pledger.custodian.failover.replica_vault import CopiedVault
from p2pledger.custodian.reads.chart_lists import ChartLists
from p2pledger.custodian.reads.release_judge import ReleaseJudge
from p2pledger.custodian.service.database import Tables
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import AccountKey
from p2pledger.records.objects.objects import ObjectStore
from p2pledger.records.vault_service import Judge, hand_out
from p2pledger.records.wire.custodian_wire import (
    ChangedReply,
    FindSharedIds,
    ListAllowed,
    ListChanged,
    ListCosigned,
    ListVersions,
    SharedIdsReply,
)
from p2pledger.records.wire.search_wire import AskListProgress
from p2pledger.records.wire.service import Caller
from p2pledger.records.wire.wire import (
    Answer,
    BriefCards,
    BriefIdentities,
    Briefing,
    BriefKeys,
    Done,
    FetchRecords,
    NamesReply,
    ReaderQuestion,
    StandInTerms,
    TermsReply,
)


class FailoverReplica:
    """The failover replica for one custodian. Every call may raise StoreError."""

    def __init__(self, copies: ObjectStore, tables: Tables, ledger: Callable[[], LedgerClient], judge: Judge) -> None:
        """Serve `copies`, using `tables` for this custodian only. `ledger` and `judge` query our own node."""
        self.vault = CopiedVault(copies, tables)
        self._tables, self._ledger, cards = tables, ledger, Cards(tables, ledger)
        self._lists = ChartLists(ledger, self.vault, cards, unreadable=self.vault.unreadable_batches)
        self._judge = ReleaseJudge(judge, ledger, cards, self.vault, self._lists.wholes)

    async def learn(self, update: Briefing) -> Answer:
        """Store the failover settings (`StandInTerms`), cards, duplicates or manifest keys that the custodian sends."""
        async with self._tables.locks.hold("briefings"):
            return await trio.to_thread.run_sync(self._apply_update, update)

    def _apply_update(self, update: Briefing) -> Answer:
        match update:
            case StandInTerms():
                return TermsReply(self.vault.renew(update).until_ms)
            case BriefCards():
                self._tables.put(CARDS, dict(update.rows))
                return Done()
            case BriefIdentities():
                self._store_identities(update)
                return Done()
            case BriefKeys():
                self.vault.unlock(update.keys)
                return NamesReply(self.vault.locked(update.after))
        assert_never(update)

    def _store_identities(self, update: BriefIdentities) -> None:
        new = dict(update.rows)
        gone = [name for name, _ in self._tables.all(update.table) if name not in new] if update.is_whole else []
        with self._tables.transaction() as rows:
            rows.delete(update.table, gone)
            rows.put(update.table, new)

    async def answer(self, caller: Caller, request: ReaderQuestion) -> Answer:
        """Answer a reader as the custodian would, if both the custodian and we allow the reader's gateway.

        Raises Rejected or Unavailable.
        """
        terms = await trio.to_thread.run_sync(self.vault.terms)
        if terms.until_ms <= self._ledger().time.now_ms():
            raise Rejected(Code.E_UNAVAILABLE, "that custodian has not recently listed this vault in vault.stand_ins")
        if caller.gateway not in terms.gateways:
            raise Rejected(Code.E_UNAVAILABLE, "the failover replica and the custodian must both list this gateway")
        if isinstance(request, FetchRecords):
            sealed = self.vault.sealed_records
            return await hand_out(caller.key, request, lambda refs: trio.to_thread.run_sync(sealed, refs), self._judge)
        if isinstance(request, ListAllowed):
            return await self._lists.allowed(caller.key, request)
        if isinstance(request, AskListProgress):
            return self._lists.progress.of(caller.key, request.pid)
        if isinstance(request, FindSharedIds):
            return SharedIdsReply(None)  # A replica can lack batches, so it cannot confirm that an id is unique.
        question, colleague = (
            (request.question, request.colleague) if isinstance(request, ListCosigned) else (request, None)
        )
        if isinstance(question, ListChanged):
            return await self._changed(caller.key, question, colleague)
        if isinstance(question, ListVersions):
            return await self._lists.versions(caller.key, question, colleague)
        raise Rejected(Code.E_UNAVAILABLE, "a failover replica does not list pages")

    async def _changed(self, reader: AccountKey, request: ListChanged, colleague: AccountKey | None) -> ChangedReply:
        """List a chart, and list it again if that finds a damaged manifest, so that the stamp tells of the loss."""
        unreadable = partial(trio.to_thread.run_sync, self.vault.unreadable_batches, [request.question.pid])
        known = await unreadable()
        reply = await self._lists.changed(reader, request, colleague)
        return reply if await unreadable() == known else await self._lists.changed(reader, request, colleague)
