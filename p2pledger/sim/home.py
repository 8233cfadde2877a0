"""What a node keeps on its machine, and copies of it: disks are renewed, and homes are put back to older copies."""

from collections.abc import Sequence
from dataclasses import dataclass

from p2pledger.chain.genesis import Founding
from p2pledger.consensus.recovery import FirstStart, Mark
from p2pledger.consensus.replica import Replica
from p2pledger.engine.archive import ArchivePart, StoredOutcomes, archive_head, archived, keys_of
from p2pledger.engine.events import Archive
from p2pledger.messages import PastReply
from p2pledger.primitives.ids import Bytes16, Epoch, Height, View
from p2pledger.sim.checker.ledgers import Life
from p2pledger.storage.memory import MemoryLedgerStore, MemoryStateStore
from p2pledger.storage.sign_floor import Floor

FLOOR_EVERY_HEIGHTS = 64
"""As often a driver raises the sign floor."""


@dataclass(frozen=True, slots=True)
class KeyMemory:
    """What stands beside the key: its sign floor, and the first start that nobody has answered yet."""

    floor: Floor
    first_start: FirstStart | None = None

    @classmethod
    def of(cls, ledger: MemoryLedgerStore) -> "KeyMemory":
        """Of a key that has never signed."""
        nothing = Mark(Height(0), Epoch(0), View(0))
        return cls(Floor(Bytes16(ledger.identity), nothing, nothing))

    def adopting(self, ledger: MemoryLedgerStore) -> "KeyMemory":
        """With an empty journal, as an operator who accepts the risk has it: what the key ever reached stays."""
        nothing = Mark(Height(0), Epoch(0), View(0))
        return KeyMemory(self.floor.adopting(ledger.identity, nothing), self.first_start)

    def noting(self, replica: Replica) -> "KeyMemory":
        """As a driver notes it before each write."""
        recovery, floor = replica.recovery, self.floor
        if recovery.found is not None:
            height, view = recovery.found
            floor = floor.forgetting(Mark(height, replica.epoch, view))
        return KeyMemory(floor, recovery.first_start)

    def raised(self, height: Height, replica: Replica) -> "KeyMemory":
        """The journal has reached this."""
        return KeyMemory(self.floor.raised(Mark(height, replica.epoch, replica.view)), self.first_start)


@dataclass(frozen=True, slots=True)
class Copy:
    """A home as it was between two turns."""

    ledger: MemoryLedgerStore
    state: MemoryStateStore
    memory: KeyMemory
    life: Life | None
    """What the observer knew of the node by then; None for a liar."""


def make_archive(
    founding: Founding, ledger: MemoryLedgerStore, state: MemoryStateStore, asked: Archive
) -> tuple[list[ArchivePart], list[tuple[int, int]]]:
    """An archive, and by which keys the receipts in it are looked up; empty where nothing is proven yet."""
    with state.snapshot() as snapshot:
        outcomes = StoredOutcomes(founding.header.height, snapshot)
        head, parts = archive_head(founding, ledger, asked.first), list[PastReply]()
        if head is not None:
            parts = list(archived(ledger, outcomes, asked.first, asked.last))
        keys = [key for part in parts for key in keys_of(part, snapshot)]
    return ([] if head is None or not parts else [head, *parts]), keys


def last_in(archive: Sequence[ArchivePart]) -> Height:
    """Its last block."""
    last = archive[-1]
    assert isinstance(last, PastReply), "a head comes first"
    return last.blocks[-1].header.height
