"""Keep spare copies of guardian cards, for patients who have lost all others (see `wallet/guardian_cards.py`)."""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from p2pledger.custodian.file_import import import_files, put_missing
from p2pledger.service.database.rows import Rows
from p2pledger.service.database.store import Store
from p2pledger.wallet.guardian_cards import patients_at
from p2pledger.wallet.guardians import GuardianCard

TABLE = "guardian cards"


@dataclass(frozen=True, slots=True)
class GuardianCopies:
    """One custodian's copies. All calls block, and raise StoreError."""

    store: Store
    old_folder: Path
    """Where earlier releases keep them. Its files are imported."""

    def keep(self, card: GuardianCard, organisation: bytes) -> list[bytes]:
        """Store a card under each of its patient ids at this custodian, and return those. Raises InvalidInput."""
        pids = patients_at(card, organisation)
        self.import_folder()
        self.store.put(TABLE, dict.fromkeys(pids, card.dump().encode()))
        return pids

    def of(self, pid: bytes) -> bytes | None:
        """Return the copy of a patient's card as a file's content, or None if there is none."""
        self.import_folder()
        return self.store.get(TABLE, pid)

    def delete(self, pid: bytes) -> None:
        """Delete the copy of a patient's card."""
        self.import_folder()
        self.store.delete(TABLE, [pid])

    def import_folder(self) -> None:
        """Move the files of earlier releases into the store."""
        import_files(self.old_folder, r"[0-9a-f]{32}\.card", self.store, _keep_files)


def _keep_files(rows: Rows, files: Mapping[str, bytes]) -> None:
    put_missing(rows, TABLE, {bytes.fromhex(name.removesuffix(".card")): data for name, data in files.items()})
