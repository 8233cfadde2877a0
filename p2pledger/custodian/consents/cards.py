"""Store the consent cards that patients give to the organisation. A reader needs a card to use a consent."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass

import trio

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables
from p2pledger.health.consent.contracts import ActorOpening
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.records.wire.custodian_wire import CARDS_MAX
from p2pledger.wallet.consents import ConsentCard

TABLE = "cards"


@dataclass(frozen=True, slots=True)
class Cards:
    """The consent cards of all patients."""

    tables: Tables
    ledger: Callable[[], LedgerClient]
    """Returns a client of the organisation's own node."""

    async def keep(self, text: str) -> None:
        """Check a consent card against the chain and store it durably, dropping the cards of consents that have ended.

        Raises InvalidInput, or Rejected if the chain has no such consent.
        """
        card = ConsentCard.load(text)
        async with self.tables.locks.hold(TABLE, card.pid):
            await self._add(card)

    async def _add(self, card: ConsentCard) -> None:
        consents = {one.terms.consent_id: one for one in await self.ledger().consents(card.pid)}
        if card.consent_id not in consents:
            raise Rejected(Code.E_NOT_FOUND, f"the chain has no consent {card.consent_id.hex()} of this patient")
        card.check(consents[card.consent_id].terms)
        kept = {(one.consent_id, one.actor): one for one in await self.of(card.pid)}  # one for each reader
        now_ms = self.ledger().time.now_ms()
        unexpired = [
            one.dump()
            for (consent_id, _), one in {**kept, (card.consent_id, card.actor): card}.items()
            if consent_id in consents and not consents[consent_id].revoked and now_ms < one.valid_to_ms
        ]
        if len(unexpired) > CARDS_MAX:
            raise Rejected(
                Code.E_TOO_LARGE,
                f"cannot store {len(unexpired)} consent cards of one patient, the limit is {CARDS_MAX}",
            )
        rows = {card.pid: encode(tuple(unexpired))}
        await trio.to_thread.run_sync(self.tables.put, TABLE, rows)

    async def of(self, pid: bytes) -> tuple[ConsentCard, ...]:
        """Return a patient's consent cards. Raises StoreError."""
        return await trio.to_thread.run_sync(self.stored, self.tables, pid)

    @staticmethod
    def stored(tables: Tables, pid: bytes) -> tuple[ConsentCard, ...]:
        """Like `of`, but blocking."""
        data = tables.get(TABLE, pid)
        return () if data is None else tuple(map(ConsentCard.load, decode(tuple[str, ...], data, ROW_BYTES_MAX)))

    async def names(self, pids: Iterable[bytes]) -> tuple[ActorOpening, ...]:
        """Return the readers' names on the consent cards of these identities. Raises StoreError."""
        return names_on([card for pid in pids for card in await self.of(pid)])


def names_on(cards: Iterable[ConsentCard]) -> tuple[ActorOpening, ...]:
    """Return the readers' names on these consent cards."""
    return tuple(card.actor for card in cards if card.actor is not None)
