"""Whatever members propose and vote, in whatever order: what is adopted had its quorum, and nobody was driven out."""

from dataclasses import dataclass, field

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from p2pledger.chain.epoch_config import NextEpochConfig
from p2pledger.chain.validators import quorum
from p2pledger.execution import proposals
from p2pledger.execution.proposals import SeatsChange
from p2pledger.primitives import limits
from p2pledger.primitives.errors import Code
from tests.support.ledger.ledger import id16
from tests.support.ledger.members import NAMES, Members, newcomer, validator

pytestmark = pytest.mark.slow

Step = tuple[int, int, bool, set[int], set[int], int, bool]
MEMBER, SOME = st.integers(0, 6), st.sets(st.integers(0, 6), max_size=7)
STEPS = st.lists(st.tuples(MEMBER, MEMBER, st.booleans(), SOME, SOME, st.integers(0, 3), st.booleans()), max_size=12)
"""Who proposes whose seat, or its own; who agrees, who is against; of which open proposal; whether a day passes."""


@dataclass
class History:
    """Seven members, each with its newest key; `words` is a second book of who wants what."""

    members: Members = field(default_factory=lambda: Members(*NAMES))
    keys: dict[str, int] = field(default_factory=lambda: dict.fromkeys(NAMES, 1))
    words: dict[int, dict[str, bool]] = field(default_factory=dict)
    closed: frozenset[str] = frozenset()
    """Who never agrees that one of them loses its seat."""

    @property
    def seated(self) -> set[str]:
        present = {seat.organisation for seat in self.members.present.validators}
        return {name for name in NAMES if id16(name) in present}

    def propose(self, author: str, subject: str, is_own: bool) -> None:
        """To remove a member or, where it has no seat, to let it in again; or one gives up its own."""
        if is_own:
            subject = author
        elif subject in self.seated and {author, subject} <= self.closed:
            return
        if subject in self.seated:
            change = SeatsChange((validator(subject, self.keys[subject]),), ())
        else:
            change = SeatsChange((), (newcomer(subject, self.keys[subject] + 1),))
        if self.members.propose(author, change) == Code.OK:
            self.words[self.members.newest] = {author: True}

    def vote(self, author: str, number: int, agrees: bool) -> None:
        subjects = self.subjects(number)
        if agrees and author in self.closed and self.closed & subjects:
            return
        if self.members.vote(author, number, agrees) == Code.OK:
            assert author not in subjects or not agrees, "on its own removal"
            self.words[number][author] = agrees

    def subjects(self, number: int) -> set[str]:
        change = self.members.proposal(number).change
        assert isinstance(change, SeatsChange)
        return {name for name in NAMES if validator(name, self.keys[name]) in change.leaving}

    def settle(self, number: int, has_waited: bool) -> None:
        """All nodes say that they are ready; what is adopted comes into force."""
        before, seated = self.members.present, self.seated
        proposal, subjects = self.members.proposal(number), self.subjects(number)
        self.members.now_ms += limits.PROPOSAL_NOTICE_MS if has_waited else 0
        for name in NAMES:
            for seat in (self.keys[name], self.keys[name] + 1):
                self.members.ready(name, seat, number)
        after = self.members.adopted
        if after is None or after.epoch == before.epoch:
            return
        self.check(number, before, after, seated, subjects, id16(next(iter(subjects), "")) == proposal.organisation)
        self.members.enter()
        for name in self.seated - seated:
            self.keys[name] += 1

    def check(
        self,
        number: int,
        before: NextEpochConfig,
        after: NextEpochConfig,
        seated: set[str],
        subjects: set[str],
        is_own: bool,
    ) -> None:
        in_favour = {name for name, agrees in self.words[number].items() if agrees and name in seated - subjects}
        assert is_own or len(in_favour) >= quorum(len(before.validators))
        assert is_own or not subjects & self.closed, "against half of the members"
        assert after.epoch == before.epoch + 1


def play(history: History, steps: list[Step]) -> None:
    for author, subject, is_own, agreeing, against, place, has_waited in steps:
        history.propose(NAMES[author], NAMES[subject], is_own)
        for voters, agrees in ((agreeing, True), (against, False)):
            for voter in sorted(voters):
                board = proposals.board_of(history.members.state).open
                if board:
                    history.vote(NAMES[voter], board[place % len(board)], agrees)
        for number in proposals.board_of(history.members.state).open:
            history.settle(number, has_waited)


@settings(max_examples=40, deadline=None)
@given(STEPS)
def test_whatever_is_adopted_had_its_quorum(steps: list[Step]) -> None:
    """Counted by the seats of the epoch that ends, without the one that loses its own."""
    play(History(), steps)


@settings(max_examples=40, deadline=None)
@given(STEPS, st.sets(st.sampled_from(NAMES), min_size=4, max_size=4))
def test_half_of_the_members_cannot_be_driven_out_step_by_step(steps: list[Step], closed: set[str]) -> None:
    """Four of seven that hold together stay, whatever the three others do."""
    play(History(closed=frozenset(closed)), steps)
