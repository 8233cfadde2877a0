"""The files of a simulated node besides its stores: the sign floor, backups and archives."""

from collections.abc import Sequence
from dataclasses import dataclass

from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.consensus.recovery import FirstStart, HighWaterMark
from p2pledger.consensus.replica import Replica
from p2pledger.engine.archive import ArchivePart, StoredOutcomes, archive_head, archived, keys_of
from p2pledger.engine.events import Archive
from p2pledger.engine.messages import PastReply
from p2pledger.moved import names_of
from p2pledger.node.storage.memory import MemoryLedgerStore, MemoryStateStore
from p2pledger.node.storage.sign_floor import Floor
from p2pledger.primitives.ids import Bytes16, Epoch, Height, View
from p2pledger.sim.checker.ledgers import CheckedNode

FLOOR_EVERY_HEIGHTS = 64
"""The number of heights after which a real node's driver raises the sign floor."""


@dataclass(frozen=True, slots=True)
class SignFloorState:
    """The simulated files beside the consensus key.

    They hold the sign floor and, until the peers have replied to it, the marker of the key's first start.
    """

    floor: Floor
    first_start: FirstStart | None = None

    @classmethod
    def of(cls, ledger: MemoryLedgerStore) -> "SignFloorState":
        """Return the initial sign floor state, for a key that has never signed."""
        nothing = HighWaterMark(Height(0), Epoch(0), View(0))
        return cls(Floor(Bytes16(ledger.identity), nothing, nothing))

    def adopting(self, ledger: MemoryLedgerStore) -> "SignFloorState":
        """Return the sign floor bound to a new, empty vote journal, as after `--accept-resign-risk`.

        The record of how far the key has signed is kept.
        """
        nothing = HighWaterMark(Height(0), Epoch(0), View(0))
        return SignFloorState(self.floor.adopting(ledger.identity, nothing), self.first_start)

    def noting(self, replica: Replica) -> "SignFloorState":
        """Return the sign floor updated with any rollback that the replica has found, and its first-start marker.

        The real driver does the same before each write.
        """
        recovery, floor = replica.recovery, self.floor
        if recovery.found is not None:
            height, view = recovery.found
            floor = floor.forgetting(HighWaterMark(height, replica.epoch, view))
        return SignFloorState(floor, recovery.first_start)

    def raised(self, height: Height, replica: Replica) -> "SignFloorState":
        """Return a copy with the sign floor raised to this height and to the replica's view."""
        return SignFloorState(self.floor.raised(HighWaterMark(height, replica.epoch, replica.view)), self.first_start)


@dataclass(frozen=True, slots=True)
class Copy:
    """A backup of a simulated node's stores and sign floor, taken while the node is between events."""

    ledger: MemoryLedgerStore
    state: MemoryStateStore
    memory: SignFloorState
    life: CheckedNode | None
    """What the checker knew about the node when the backup was taken, or None for a Byzantine node."""


def make_archive(
    founding: VerifiedGenesis, ledger: MemoryLedgerStore, state: MemoryStateStore, asked: Archive
) -> tuple[list[ArchivePart], list[tuple[int, int]]]:
    """Return an archive and the lookup keys of its receipts. The archive is empty if no block can be proven yet."""
    with state.snapshot() as snapshot:
        outcomes = StoredOutcomes(founding.header.height, snapshot)
        head, parts = archive_head(founding, ledger, asked.first), list[PastReply]()
        if head is not None:
            parts = list(archived(ledger, outcomes, asked.first, asked.last))
        keys = [key for part in parts for key in keys_of(part, snapshot)]
    return ([] if head is None or not parts else [head, *parts]), keys


def last_in(archive: Sequence[ArchivePart]) -> Height:
    """Return the height of an archive's last block."""
    last = archive[-1]
    assert isinstance(last, PastReply), "an archive ends with blocks, not with its head"
    return last.blocks[-1].header.height


__getattr__ = names_of(__name__)
