"""Send a failover replica what it needs to serve our readers: our terms, consent cards and manifest keys.

The replica (see `failover.py`) reports which keys it lacks, so it does not matter which process sent it a batch.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import dataclass, field

import structlog
import trio

from p2pledger.custodian.consents.cards import TABLE as CARDS
from p2pledger.custodian.service.database import Tables
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import InvalidInput, P2PLedgerError, Rejected
from p2pledger.primitives.ids import AccountKey
from p2pledger.records.vault import Vault
from p2pledger.records.wire.connection import VaultConnection
from p2pledger.records.wire.wire import BriefCards, BriefKeys, Done, NamesReply, StandInTerms, TermsReply

TERM_MS = 7 * 24 * 3_600_000
"""How long a failover replica keeps serving readers after its last update from the custodian.

After that, its list of withheld records is too stale to rely on.
"""
_PAUSE_S_MIN, _PAUSE_S_MAX = 5.0, 300.0
_PAUSE_PER_WORK = 10
"""The pause as a multiple of a round's duration. Each round reads all cards, so large hospitals pause longer."""
_CARDS_BYTES = 1024 * 1024
"""No more rows are added to a request once it reaches this size."""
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
    _sent: dict[bytes, bytes] = field(default_factory=dict)
    """The hash of the cards that the replica has, by patient."""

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
        for rows in _portions(await trio.to_thread.run_sync(self._changed_cards)):
            await connection.ask(BriefCards(rows), Done)
            self._sent.update((pid, sha256(row)) for pid, row in rows)
        update, keys = BriefKeys((), b""), 0
        while (locked := (await connection.ask(update, NamesReply)).names) and locked[-1] > update.after:
            update = BriefKeys(await trio.to_thread.run_sync(self._keys, locked), locked[-1])
            keys += len(update.keys)
        if keys:
            _log.info("stand_in_briefed", vault=connection.address.name, batches=keys)

    def _changed_cards(self) -> list[tuple[bytes, bytes]]:
        return [(pid, row) for pid, row in self.tables.all(CARDS) if self._sent.get(pid) != sha256(row)]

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
