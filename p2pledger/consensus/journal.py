"""The records of the vote journal: the state that a replica must not lose in a crash (P19).

Each record has a key in the store's journal table. The store refuses a vote that differs from the recorded one, so the
journal is also the double-sign guard. Integers in keys are big-endian.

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

No ViewRecord, VoteRecord or LockRecord is accepted after a ClosedRecord (L1).
"""

from typing import TypeAlias

from p2pledger.chain.block import Header
from p2pledger.consensus.messages import Certificate, Commit, NewView, Prepare, PrePrepare, Signed, ViewChange
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import BlockHash, Epoch, Height, View


class ViewRecord(Record, frozen=True, tag=1):
    """The replica's current view and the block on which that view builds."""

    epoch: Epoch
    view: View
    is_active: bool
    """False while changing to `view`."""
    base_height: Height
    base_hash: BlockHash
    new_view: Signed | None
    """The NEW-VIEW by which the replica entered the view. None in view 0 and during a view change."""


class VoteRecord(Record, frozen=True, tag=2):
    """A consensus message that we signed or are about to sign. It is never replaced by a conflicting message."""

    message: PrePrepare | Prepare | Commit | ViewChange | NewView


class LockRecord(Record, frozen=True, tag=3):
    """The replica's lock: the highest certificate on which it has acted."""

    certificate: Certificate


class BlockRecord(Record, frozen=True, tag=4):
    """A header above the committed height that the replica prepared or must be able to serve."""

    header: Header


class HaltRecord(Record, frozen=True, tag=5):
    """The node halted and must not restart: it diverged from the chain (P22) or detected a fork (P7, P12)."""

    reason: str
    disputed: Header | None = None
    """The committed header that lists a root different from the one we computed, or None if the cause was a fork."""


class EvidenceRecord(Record, frozen=True, tag=6):
    """Evidence of equivocation: two conflicting messages signed by one validator (P14).

    One pair per validator is kept for ever.
    """

    first: Signed
    second: Signed


class ForkRecord(Record, frozen=True, tag=7):
    """Proof that more than f validators are Byzantine. Anybody can verify it with the validators' public keys."""

    first: Certificate | None
    """The commit certificate of our block or of a descendant, or one of two certificates of equal rank (P12). None for
    the genesis, or if a crash during block sync has left our block without a certificate.
    """
    second: Certificate
    headers: tuple[Header, ...]
    """The hash-linked headers from above `first` up to the block of `second`. They do not extend `first`. There are
    none if `second` is not above `first`.
    """
    new_view: NewView | None
    """The NEW-VIEW that chose the block of `second` to build on. If `second` has a lower view than `first`, so has
    every claim in this NEW-VIEW.
    """


class ClosedRecord(Record, frozen=True, tag=8):
    """The validator will never vote on this chain again, because the chain has lost its quorum. This is final."""

    certificate: Certificate
    """The highest certificate that the validator has held. Its closing statement names this certificate's block."""


JournalRecord: TypeAlias = (
    ViewRecord | VoteRecord | LockRecord | BlockRecord | HaltRecord | EvidenceRecord | ForkRecord | ClosedRecord
)


class KeyJournal(Record, frozen=True):
    """The journal that a remote signer keeps for a consensus key shared by several copies of a node (P25)."""

    settled: Height
    """The settled height: the key signs nothing more at or below it."""
    certificate: Certificate | None
    """The commit certificate of the settled height, if available. It lets a copy of the node reach that height even if
    no other node has the certificate.
    """
    records: tuple[JournalRecord, ...]
    """The view, lock, votes and uncommitted blocks."""


class CommittedRecord(Record, frozen=True):
    """A committed block. One write appends it to the ledger and prunes the journal up to its height."""

    header: Header
    certificate: Certificate | None
    """None if the block was committed as an ancestor of a certified block."""
