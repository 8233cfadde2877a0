"""Send a failover replica what it needs to serve our readers: our terms, consent cards, duplicates and manifest keys.

The replica (see `failover.py`) reports which keys it lacks, so it does not matter which process sent it a batch.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import dataclass, field

import structlog
import trio

from p2pledger.custodian.consents.cards import TABLE as CARDS
from p2pledger.custodian.patients.merges import TABLE as MERGES
from p2pledger.custodian.patients.merges import UNSENT
from p2pledger.custodian.patients.reviews import INHERITED
from p2pledger.custodian.service.database import Tables
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code, InvalidInput, P2PLedgerError, Rejected
from p2pledger.primitives.ids import AccountKey
from p2pledger.records.vault import Vault
from p2pledger.records.wire.connection import VaultConnection
from p2pledger.records.wire.wire import (
    BriefCards,
    BriefIdentities,
    BriefKeys,
    Done,
    NamesReply,
    StandInTerms,
    TermsReply,
)

TERM_MS = 7 * 24 * 3_600_000
"""How long a failover replica keeps serving readers after its last update from the custodian.

After that, its list of withheld records is too stale to rely on.
"""
_PAUSE_S_MIN, _PAUSE_S_MAX = 5.0, 300.0
_PAUSE_PER_WORK = 10
"""The pause as a multiple of a round's duration. Each round reads all cards, so large hospitals pause longer."""
_CARDS_BYTES = 1024 * 1024
"""No more rows are added to a request once it reaches this size."""
_OLD_RELEASE_MS = 600_000
"""How long to wait before asking again whether a replica has been upgraded from release 0.4.0."""
_log = structlog.get_logger(__name__)


@dataclass(slots=True)
class FailoverUpdater:
    """Keeps one failover replica up to date."""

    vault: Vault
    tables: Tables
    gateways: Collection[AccountKey]
    now_ms: Callable[[], int]
    _until_ms: int = 0
    """The expiry of the last terms that the replica confirmed."""
    _sent: dict[tuple[str, bytes], bytes] = field(default_factory=dict)
    """The hashes of the rows that the replica has, by table and name. An empty name stands for a whole table."""
    _old_until_ms: int = 0
    """Until when the replica is taken to be too old for `BriefIdentities`."""

    async def brief_always(self, connect: Callable[[], AbstractAsyncContextManager[VaultConnection]]) -> None:
        """Update the replica periodically, until cancelled."""
        while True:
            began = trio.current_time()
            try:
                async with connect() as connection:
                    await self.brief(connection)
            except P2PLedgerError as error:
                _log.warning("stand_in_not_briefed", reason=str(error))
            await trio.sleep(min(max(_PAUSE_S_MIN, _PAUSE_PER_WORK * (trio.current_time() - began)), _PAUSE_S_MAX))

    async def brief(self, connection: VaultConnection) -> None:
        """Send the failover replica the data that it lacks, starting with the list of withheld records.

        Raises StoreError and connection errors.
        """
        withheld = await trio.to_thread.run_sync(self.vault.withheld)
        terms = StandInTerms(self.now_ms() + TERM_MS, tuple(sorted(self.gateways)), tuple(sorted(withheld)))
        if (await connection.ask(terms, TermsReply)).earlier_until_ms != self._until_ms:
            self._sent.clear()  # The replica has lost its tables, or has restored older ones.
        self._until_ms = terms.until_ms
        for rows in _portions(await trio.to_thread.run_sync(self._changed, CARDS)):
            await connection.ask(BriefCards(rows), Done)
            self._sent.update(((CARDS, pid), sha256(row)) for pid, row in rows)
        try:
            if self._old_until_ms <= self.now_ms():
                await self._send_identities(connection)  # Before the keys, with which it starts to serve a batch.
        except Rejected as error:
            if error.code is not Code.E_FORMAT:
                raise
            self._old_until_ms = self.now_ms() + _OLD_RELEASE_MS
            _log.warning("stand_in_too_old_for_duplicates", vault=connection.address.name)
            return  # It has closed the connection. The next round sends the keys.
        update, keys = BriefKeys((), b""), 0
        while (locked := (await connection.ask(update, NamesReply)).names) and locked[-1] > update.after:
            update = BriefKeys(await trio.to_thread.run_sync(self._keys, locked), locked[-1])
            keys += len(update.keys)
        if keys:
            _log.info("stand_in_briefed", vault=connection.address.name, batches=keys)

    async def _send_identities(self, connection: VaultConnection) -> None:
        """Send the rows by which a restriction binds another chart, although the chain has not merged the two."""
        for rows in _portions(await trio.to_thread.run_sync(self._changed, MERGES)):
            await connection.ask(BriefIdentities(MERGES, rows, is_whole=False), Done)
            self._sent.update(((MERGES, pid), sha256(row)) for pid, row in rows)
        for table in (UNSENT, INHERITED):  # These are short, and lose rows too.
            update = BriefIdentities(table, await trio.to_thread.run_sync(self._all, table), is_whole=True)
            if self._sent.get((table, b"")) != (digest := sha256(encode(update))):
                await connection.ask(update, Done)
                self._sent[table, b""] = digest

    def _all(self, table: str) -> tuple[tuple[bytes, bytes], ...]:
        return tuple(self.tables.all(table))

    def _changed(self, table: str) -> list[tuple[bytes, bytes]]:
        return [(pid, row) for pid, row in self.tables.all(table) if self._sent.get((table, pid)) != sha256(row)]

    def _keys(self, batches: Sequence[bytes]) -> tuple[tuple[bytes, bytes], ...]:
        found = []
        for batch_id in batches:
            with suppress(Rejected, InvalidInput):  # we deleted it, or it is not a manifest
                found.append((batch_id, self.vault.manifest_key(batch_id)))
        return tuple(found)


def _portions(rows: Sequence[tuple[bytes, bytes]]) -> Iterator[tuple[tuple[bytes, bytes], ...]]:
    start = size = 0
    for end, (pid, row) in enumerate(rows, start=1):
        size += len(pid) + len(row)
        if size >= _CARDS_BYTES or end == len(rows):
            yield tuple(rows[start:end])
            start, size = end, 0
