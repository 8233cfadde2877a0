"""All validators' pre-prepares and votes above the committed height, kept within fixed memory bounds (P23)."""

from p2pledger.chain.validators import ValidatorSet
from p2pledger.consensus.certificates import build_certificate
from p2pledger.consensus.messages import Ballot, Certificate, Commit, Kind, Prepare, PrePrepare, Signed
from p2pledger.consensus.tally import VoteTally
from p2pledger.primitives import limits
from p2pledger.primitives.ids import BlockHash, Epoch, Height, View

_GENESIS = Height(0)
NO_END = Height(2**63 - 1)
"""A height above every block, used as the last height of an epoch whose end is not known."""


class Ballots:
    """The proposals and votes received for the heights that are open for voting, in views near the replica's own."""

    def __init__(self, epoch: Epoch, validators: ValidatorSet, window: int, committed: Height = _GENESIS) -> None:
        self._epoch = epoch
        self._validators = validators
        self._window = window
        self.last = NO_END
        """The epoch's last height, once it is known (P17)."""
        self._committed = committed
        self._view = View(0)
        self.prepares = VoteTally()
        self.commits = VoteTally()
        self.proposals: dict[tuple[View, Height], Signed] = {}
        """The first pre-prepare seen for each view and height."""

    @property
    def ceiling(self) -> int:
        """The highest height open for voting: `window` blocks above the committed height, within the epoch."""
        return min(self._committed + self._window, self.last)

    def has_room_for(self, message: PrePrepare | Ballot) -> bool:
        """Tell whether a message's height and view are within the range that we keep (P23)."""
        oldest = self._view if isinstance(message, PrePrepare) else self._view - limits.VIEWS_AHEAD_MAX
        return (
            self._committed < message.height <= self.ceiling
            and oldest <= message.view <= self._view + limits.VIEWS_AHEAD_MAX
        )

    def wants(self, message: PrePrepare | Ballot) -> bool:
        """Tell whether a message is worth verifying: within range, and neither known nor superfluous."""
        if not self.has_room_for(message):
            return False
        if isinstance(message, PrePrepare):
            known = self.proposals.get((message.view, message.height))
            return known is None or known.message != message
        tally = self.prepares if isinstance(message, Prepare) else self.commits
        if tally.has(message) or tally.knows_equivocation(message):
            return False
        return len(tally.signatures(message.view, message.height, message.block_hash)) < self._validators.q

    def count(self, signed: Signed, vote: Ballot) -> tuple[Signed | None, Certificate | None]:
        """Count a vote.

        Return the voter's conflicting earlier vote, if any, and a certificate if there is now a quorum.
        """
        tally = self.prepares if isinstance(vote, Prepare) else self.commits
        conflicting = tally.add(signed, vote)
        votes = tally.signatures(vote.view, vote.height, vote.block_hash)
        if len(votes) < self._validators.q:
            return conflicting, None
        kind: Kind = "commit" if isinstance(vote, Commit) else "prepare"
        place = (self._epoch, vote.view, vote.height)
        return conflicting, build_certificate(kind, place, vote.block_hash, votes, self._validators)

    def prepared_in(self, view: View) -> list[tuple[Height, BlockHash]]:
        """Return the blocks that have a quorum of PREPAREs in a view, lowest height first."""
        return self.prepares.quorums(view, self._validators.q)

    def certificate(self, view: View, height: Height, block_hash: BlockHash) -> Certificate:
        """Build the prepare certificate of a block that `prepared_in` lists."""
        votes = self.prepares.signatures(view, height, block_hash)
        return build_certificate("prepare", (self._epoch, view, height), block_hash, votes, self._validators)

    def proposals_above(self, view: View, height: Height) -> list[Signed]:
        """Return the pre-prepares of a view above a height, in order."""
        places = sorted(place for place in self.proposals if place[0] == view and place[1] > height)
        return [self.proposals[place] for place in places]

    def move_to(self, committed: Height, view: View) -> None:
        """Move to a new committed height and view, dropping the messages that fall out of range."""
        self._committed, self._view = committed, view
        oldest = View(max(0, view - limits.VIEWS_AHEAD_MAX))
        self.prepares.prune(committed, oldest)
        self.commits.prune(committed, oldest)
        self.proposals = {
            place: kept for place, kept in self.proposals.items() if place[0] >= view and place[1] > committed
        }

    def __len__(self) -> int:
        return len(self.prepares) + len(self.commits) + len(self.proposals)
