"""Store the double-sign guard's journal durably before the signer signs. A sign floor detects old copies (P19)."""

from collections.abc import Mapping
from pathlib import Path
from secrets import token_bytes

from p2pledger.consensus.journal import JournalRecord, KeyJournal, ViewRecord
from p2pledger.consensus.messages import Certificate
from p2pledger.consensus.recovery import FLOOR_LAG_HEIGHTS
from p2pledger.node.signer.double_sign_guard import DoubleSignGuard
from p2pledger.node.storage.environment import META, Environment, decoded, sealed_record, unseal
from p2pledger.node.storage.ledger import journal_record
from p2pledger.node.storage.rules import FORMAT, VIEW_KEY
from p2pledger.node.storage.sign_floor import SignFloor
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import ChainId, Height, ValidatorId

_JOURNAL = "journal"
_HEAD = "head"
_MAP_SIZE = 1024**3
"""Far more than the journal of a few heights needs."""


class RegisterHead(Record, frozen=True):
    """The guard's state apart from the journal rows: the active run, and the settled height with its certificate."""

    speaker: bytes
    settled: Height
    certificate: Certificate | None


class SignerStore:
    """The signer's store for one key, in a folder of its own."""

    def __init__(self, path: Path, floor: Path, chain: ChainId, validator: ValidatorId, accepts_risk: bool) -> None:
        """Open the store. It is created only if the key has never signed, or the operator accepts the risk.

        Raises ConfigError if the store is missing, outdated, or belongs to another key or chain, and UnusableStore if
        it is damaged.
        """
        self.floor = SignFloor(floor)
        labels = {"kind": b"register", "format": str(FORMAT).encode(), "chain": chain, "validator": validator}
        birthmarks, may_create = {"identity": token_bytes(16)}, accepts_risk or not self.floor.exists
        self._environment = Environment(path, labels, (_JOURNAL,), birthmarks, _MAP_SIZE, may_create)
        try:
            self.notary = self._load(chain, validator)
            identity, at = self._environment.meta("identity") or b"", (self.notary.facts.tip, self._view())
            if accepts_risk or (not self.floor.exists and not at[0]):
                self.floor.adopt(identity, *at)
            else:
                self.floor.check(identity, *at)
        except BaseException:
            self._environment.close()
            raise
        self._floor_at = self.notary.facts.tip

    def keep(self, changed: Mapping[bytes, JournalRecord | None]) -> None:
        """Write the changed rows and the guard's state durably. Raises StoreError."""
        notary, table = self.notary, self._environment.tables
        settled = notary.facts.tip
        head = RegisterHead(notary.speaker, settled, notary.certificate)
        with self._environment.writing() as txn:
            txn.put(_HEAD.encode(), sealed_record(head), db=table[META])
            for key, record in changed.items():
                if record is None:
                    txn.delete(key, db=table[_JOURNAL])
                else:
                    txn.put(key, sealed_record(record), db=table[_JOURNAL])
        view = self._view()
        if settled >= self._floor_at + FLOOR_LAG_HEIGHTS and view is not None:
            self._floor_at = settled
            self.floor.raise_to(settled, view.view, view.epoch)

    def close(self) -> None:
        """Close the store."""
        self._environment.close()

    def _view(self) -> ViewRecord | None:
        found = self.notary.facts.records.get(VIEW_KEY)
        return found if isinstance(found, ViewRecord) else None

    def _load(self, chain: ChainId, validator: ValidatorId) -> DoubleSignGuard:
        kept = self._environment.meta(_HEAD)
        if kept is None:
            return DoubleSignGuard(chain, validator)
        head = decoded(RegisterHead, unseal(kept, _HEAD), _HEAD)
        with self._environment.reading() as txn:
            records = tuple(journal_record(*row) for row in txn.cursor(db=self._environment.tables[_JOURNAL]))
        journal = KeyJournal(head.settled, head.certificate, records)
        return DoubleSignGuard.of(chain, validator, head.speaker, journal)
