"""What a replica must not forget: the records of its vote journal (P19).

Each record has a key in the store's journal table. The store refuses a vote that differs from the one it has, so guard
and journal are one. Integers in keys are big-endian.

| record         | key                                                | a later one with this key                     |
|----------------|----------------------------------------------------|-----------------------------------------------|
| ViewRecord     | `view`                                             | replaces it; never with a lower (epoch, view) |
| VoteRecord     | `s` ‖ kind (1) ‖ epoch (8) ‖ view (8) ‖ height (8) | must say the same                             |
| LockRecord     | `lock`                                             | replaces it                                   |
| BlockRecord    | `b` ‖ height (8) ‖ block hash                      | is the same                                   |
| HaltRecord     | `halt`                                             | replaces it; a LiftHalt drops it (P22)        |
| EvidenceRecord | `f` ‖ validator                                    | is not written: the first pair stays (P14)    |
| ForkRecord     | `fork`                                             | replaces it                                   |
| ClosedRecord   | `closed`                                           | must be the same                              |

No ViewRecord, VoteRecord or LockRecord is taken after a ClosedRecord (L1).
"""

from typing import TypeAlias

from p2pledger.chain.block import Header
from p2pledger.consensus.messages import Certificate, Commit, NewView, Prepare, PrePrepare, Signed, ViewChange
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import BlockHash, Epoch, Height, View


class ViewRecord(Record, frozen=True, tag=1):
    """Where the replica stands."""

    epoch: Epoch
    view: View
    is_active: bool
    """False while changing to `view`."""
    base_height: Height
    base_hash: BlockHash
    new_view: Signed | None
    """The NEW-VIEW by which it entered; None in view 0 and while changing."""


class VoteRecord(Record, frozen=True, tag=2):
    """A message that it signed or is about to sign. Keyed by (kind, view, height); never replaced by another."""

    message: PrePrepare | Prepare | Commit | ViewChange | NewView


class LockRecord(Record, frozen=True, tag=3):
    """The highest certificate it acted on."""

    certificate: Certificate


class BlockRecord(Record, frozen=True, tag=4):
    """A header above the committed height that it prepared or must be able to serve."""

    header: Header


class HaltRecord(Record, frozen=True, tag=5):
    """It stopped itself and must not run again: diverged from the chain (P22), or saw more than f liars (P7, P12)."""

    reason: str
    disputed: Header | None = None
    """The committed header whose root is not its own; None where the halt is no divergence."""


class EvidenceRecord(Record, frozen=True, tag=6):
    """Two different signed statements of one author for one slot (P14). One pair an author; never pruned."""

    first: Signed
    second: Signed


class ForkRecord(Record, frozen=True, tag=7):
    """Why a replica halted that saw more than f liars: anybody can check it, with the validators' keys alone."""

    first: Certificate | None
    """The commit certificate of our block, or one of two with equal rank (P12); None for the genesis."""
    second: Certificate
    headers: tuple[Header, ...]
    """From the height above `first` up to the block of `second`: linked by hash, and not on the block of `first`."""
    new_view: NewView | None
    """By which `second` became a tip: if that is of a lower view than `first`, no claim that this quotes is as high."""


class ClosedRecord(Record, frozen=True, tag=8):
    """It never votes on this chain again, because too few members are left. Final: nothing replaces it."""

    certificate: Certificate
    """The highest that it has held: what it claims in its closing."""


JournalRecord: TypeAlias = (
    ViewRecord | VoteRecord | LockRecord | BlockRecord | HaltRecord | EvidenceRecord | ForkRecord | ClosedRecord
)


class KeyJournal(Record, frozen=True):
    """What a key has said that several copies of a node share, as its signer keeps it for them (P25)."""

    settled: Height
    """At and below this height the key says nothing more."""
    certificate: Certificate | None
    """Of that height, where it was at hand: with it a copy gets there, even if no other node has it."""
    records: tuple[JournalRecord, ...]
    """View, lock, votes and open blocks."""


class CommittedRecord(Record, frozen=True):
    """A committed block: appended to the ledger and the floor of the journal in one write."""

    header: Header
    certificate: Certificate | None
    """None where the block committed as an ancestor of a certified one."""
