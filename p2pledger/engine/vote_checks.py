"""Choose which consensus messages to verify, so that a step costs a quorum of signature checks and no more (P23).

The replica knows only verified votes. When many votes arrive together, it would want them all, because none has been
counted yet. So we also count the checks under way, and keep further votes unverified, as spares. A spare is verified if
one of those checks adds no vote, or if its author votes for another block too, which is evidence of equivocation.

Only a vote that comes from its author's own node can become a spare or cause one, so a forgery cannot take the place of
another validator's vote.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from operator import countOf

from p2pledger.consensus.messages import Ballot, Message, Prepare, Signed, slot
from p2pledger.consensus.replica import Replica
from p2pledger.consensus.tally import VoteTally
from p2pledger.engine.events import VerifyMessage
from p2pledger.primitives.ids import BlockHash, NodeId, ValidatorId

SPARES_FROM_VERSION = 3
"""Earlier protocol versions keep no spares, so that their simulations can be repeated from a seed."""


@dataclass(slots=True)
class _Step:
    """The unverified votes of one kind, view and height. Each validator has at most one spare."""

    first: Ballot
    checking: dict[ValidatorId, BlockHash] = field(default_factory=dict)
    spares: dict[ValidatorId, VerifyMessage] = field(default_factory=dict)


class VoteChecks:
    """The votes that are being verified or kept as spares. It lasts for one epoch."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self.is_enabled = replica.charter.rules >= SPARES_FROM_VERSION
        members = replica.validators.members if self.is_enabled else ()
        self._authors = {member.node: member.id for member in members}
        self._steps: dict[tuple[int, ...], _Step] = {}

    def on_message(self, origin: NodeId, signed: Signed) -> Iterator[VerifyMessage]:
        """Request the checks that a peer's message calls for."""
        message, replica = signed.message, self._replica
        if isinstance(message, Ballot) and self._authors.get(origin) == message.author:
            if message.epoch == replica.epoch and replica.ballots.has_room_for(message):
                yield from self._on_vote(VerifyMessage(origin, signed), message)
        elif replica.wants_message(signed):
            yield VerifyMessage(origin, signed)

    def _on_vote(self, job: VerifyMessage, vote: Ballot) -> Iterator[VerifyMessage]:
        tally = self._tally(vote)
        if tally.has(vote) or tally.knows_equivocation(vote):
            return
        step = self._step(vote)
        spare = step.spares.pop(vote.author, None)
        counted = len(tally.signatures(vote.view, vote.height, vote.block_hash))
        if spare is not None and spare.signed.message != vote:
            yield from (spare, job)
        elif vote.author in step.checking or tally.has_author(vote):
            yield job
        elif counted + countOf(step.checking.values(), vote.block_hash) < self._replica.validators.q:
            step.checking[vote.author] = vote.block_hash
            yield job
        else:
            step.spares[vote.author] = job

    def on_verified(self, message: Message) -> Iterator[VerifyMessage]:
        """End the check of a message. Call this after the replica has seen the message."""
        if not isinstance(message, Ballot) or (step := self._steps.get(slot(message))) is None:
            return
        spare = step.spares.pop(message.author, None)
        if spare is not None and spare.signed.message != message:
            yield spare
        if step.checking.get(message.author) == message.block_hash:
            del step.checking[message.author]
            if not self._tally(message).has(message):  # An equivocator's third vote does not count.
                yield from self._use_spares(step)

    def on_failed(self, origin: NodeId) -> Iterator[VerifyMessage]:
        """Stop relying on the votes of a node, because one of its messages was invalid or was never verified."""
        author = self._authors.get(origin)
        for step in self._steps.values():
            if author is not None and step.checking.pop(author, None) is not None:
                yield from self._use_spares(step)

    def is_short_of_quorum(self, message: Message) -> bool:
        """Tell whether a verified message is a vote that has only been counted, so that nothing follows from it yet."""
        if not (self.is_enabled and isinstance(message, Ballot)) or message.author == self._replica.me:
            return False
        votes = self._tally(message).signatures(message.view, message.height, message.block_hash)
        return 0 < len(votes) < self._replica.validators.q

    def _use_spares(self, step: _Step) -> list[VerifyMessage]:
        """Verify all useful spares at once, so that several forgers cannot delay a step one after another."""
        useful = [author for author, job in step.spares.items() if self._replica.wants_message(job.signed)]
        return [step.spares.pop(author) for author in useful]

    def _step(self, vote: Ballot) -> _Step:
        key = slot(vote)
        if key not in self._steps:
            self._steps = {other: step for other, step in self._steps.items() if self._is_needed(step)}
            self._steps[key] = _Step(vote)
        return self._steps[key]

    def _is_needed(self, step: _Step) -> bool:
        """Return whether a step is still open, or has spares and was committed less than a window ago.

        A conflicting vote may still await verification at the commit.
        """
        replica = self._replica
        age = replica.committed - step.first.height
        return replica.ballots.has_room_for(step.first) or (bool(step.spares) and 0 <= age < replica.parameters.window)

    def _tally(self, vote: Ballot) -> VoteTally:
        ballots = self._replica.ballots
        return ballots.prepares if isinstance(vote, Prepare) else ballots.commits
