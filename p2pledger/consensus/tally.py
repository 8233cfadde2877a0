"""Count verified votes from distinct validators for each (view, height, block hash).

Votes are kept per block hash, so an equivocator's first vote cannot stop this replica from forming a certificate that
others can form (P14). At most two differing votes are kept per author and slot (P23).
"""

from dataclasses import dataclass, field

from p2pledger.consensus.messages import Ballot, Signed
from p2pledger.primitives.ids import BlockHash, Height, Signature, ValidatorId, View


@dataclass(slots=True)
class _Slot:
    by_hash: dict[BlockHash, dict[ValidatorId, Signature]] = field(default_factory=dict)
    seen: dict[ValidatorId, list[Signed]] = field(default_factory=dict)


class VoteTally:
    """The votes of one kind, PREPARE or COMMIT, above the committed height."""

    def __init__(self) -> None:
        self._slots: dict[tuple[View, Height], _Slot] = {}

    def add(self, signed: Signed, ballot: Ballot) -> Signed | None:
        """Count a verified vote. Return its author's earlier, different vote for the same slot, if there is one."""
        place, author = (ballot.view, ballot.height), ballot.author
        slot = self._slots.get(place)
        if slot is None:
            slot = self._slots[place] = _Slot()
        counted = slot.by_hash.get(ballot.block_hash)
        earlier = slot.seen.get(author)
        if earlier is None:
            slot.seen[author] = [signed]
        elif len(earlier) >= 2 or (counted is not None and author in counted):
            return None
        else:
            earlier.append(signed)
        if counted is None:
            counted = slot.by_hash[ballot.block_hash] = {}
        counted[author] = signed.signature
        return None if earlier is None else earlier[0]

    def signatures(self, view: View, height: Height, block_hash: BlockHash) -> dict[ValidatorId, Signature]:
        """Return the signatures for a block at a view and height, by voter."""
        slot = self._slots.get((view, height))
        return {} if slot is None else slot.by_hash.get(block_hash, {})

    def has(self, ballot: Ballot) -> bool:
        """Tell whether this exact vote has been counted."""
        return ballot.author in self.signatures(ballot.view, ballot.height, ballot.block_hash)

    def knows_equivocation(self, ballot: Ballot) -> bool:
        """Tell whether we hold two conflicting votes by a validator at this view and height, so need no third (P23)."""
        slot = self._slots.get((ballot.view, ballot.height))
        return slot is not None and len(slot.seen.get(ballot.author, ())) >= 2

    def has_author(self, ballot: Ballot) -> bool:
        """Tell whether a vote by the same validator, for any block, has been counted at this view and height."""
        place = (ballot.view, ballot.height)
        return place in self._slots and ballot.author in self._slots[place].seen

    def quorums(self, view: View, q: int) -> list[tuple[Height, BlockHash]]:
        """Return the height and hash of every block with at least q votes in a view, lowest height first."""
        return sorted(
            (place[1], block_hash)
            for place, slot in self._slots.items()
            if place[0] == view
            for block_hash, votes in slot.by_hash.items()
            if len(votes) >= q
        )

    def prune(self, committed: Height, oldest: View) -> None:
        """Forget everything at or below the committed height, and of views before `oldest`."""
        self._slots = {
            place: slot for place, slot in self._slots.items() if place[1] > committed and place[0] >= oldest
        }

    def __len__(self) -> int:
        return sum(len(kept) for slot in self._slots.values() for kept in slot.seen.values())
