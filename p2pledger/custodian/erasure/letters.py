"""Keep the letters that list the records of erasure requests, until the requests are decided."""

from dataclasses import dataclass

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.erasure.steps import EraseLetter
from p2pledger.custodian.service.database import Tables
from p2pledger.health import state_keys
from p2pledger.health.records.erasure import Erasure, decode_erasure
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.wallet.keyring import Custodian

_TABLE = "erasure letters"


async def erasure_of(ledger: LedgerClient, erase_id: bytes) -> Erasure:
    """Return an erasure request as the organisation's own node has it. Raises Rejected(E_NOT_FOUND)."""
    data = await ledger.current(state_keys.erasure(erase_id))
    if data is None:
        raise Rejected(Code.E_NOT_FOUND, "there is no such erasure request")
    return decode_erasure(data)


@dataclass(frozen=True, slots=True)
class ErasureLetters:
    """Stores the letters of one custodian's erasure requests. All calls block, and may raise StoreError."""

    tables: Tables
    custodian: Custodian

    def keep(self, erasure: Erasure, sealed: bytes) -> None:
        """Store a letter if it matches an undecided request. Raises Rejected(E_STATE or E_COMMIT_MISMATCH)."""
        if erasure.decided is not None:
            raise Rejected(Code.E_STATE, "this request has already been decided")
        try:
            EraseLetter.opened(sealed, self.custodian.box, erasure.request)
        except InvalidInput as error:
            raise Rejected(Code.E_COMMIT_MISMATCH, "this is not the letter of this request") from error
        self.tables.put(_TABLE, {erasure.request.erase_id: sealed})

    def of(self, erasure: Erasure) -> EraseLetter | None:
        """Return a request's letter, or None if it has not been handed over."""
        sealed = self.tables.get(_TABLE, erasure.request.erase_id)
        return None if sealed is None else EraseLetter.opened(sealed, self.custodian.box, erasure.request)

    def forget(self, erase_id: bytes) -> None:
        """Delete a request's letter."""
        with self.tables.transaction() as rows:
            rows.delete(_TABLE, [erase_id])
