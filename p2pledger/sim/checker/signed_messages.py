"""Check that honest validators never equivocate or send what is not durable, and identify validators that misbehave.

Statements are kept for the whole run, across restarts. A signature is verified once, and only when it matters: for an
equivocation, a quorum, or a statement that was not durable.
"""

from collections.abc import Iterator, Mapping

from p2pledger.sim.checker.blocks import Header
from p2pledger.sim.checker.encoding import holds
from p2pledger.sim.checker.epochs import KnownEpochs
from p2pledger.sim.checker.reader import COMMIT, NEW_VIEW, PREPARE, VIEW_CHANGE, Statement
from p2pledger.sim.checker.violations import InvariantBroken

_Key = tuple[bytes, tuple[int, int, int, int]]
"""(author, place)."""
KIND_NAMES = ("", "PRE-PREPARE", "PREPARE", "COMMIT", "VIEW-CHANGE", "NEW-VIEW")


def named(said: Statement) -> str:
    """Describe a statement for an error message: its kind, author, view and height."""
    where = f"view {said.view}" + (f" height {said.height}" if said.kind <= COMMIT else "")
    return f"{KIND_NAMES[said.kind]} of {said.author.hex()[:8]} for {where}"


class SignedMessageChecker:
    """The checker for signed consensus messages.

    It tracks all messages seen on the wire, and all that honest validators have written to their vote journals.
    """

    def __init__(self, terms: KnownEpochs, liars: frozenset[bytes]) -> None:
        self._terms = terms
        self._liars = liars
        self._heard: set[tuple[bytes, bytes]] = set()
        """(signed bytes, signature) of each statement seen. The signed bytes include the author."""
        self._verdicts: dict[tuple[bytes, bytes], bool] = {}
        self._first: dict[_Key, Statement] = {}
        self._durable: dict[bytes, dict[tuple[int, int, int, int], bytes]] = {key: {} for key in terms.keys}
        """Signed bytes by author and place."""
        self._left: dict[bytes, tuple[int, int]] = {}
        """For each author, the latest (epoch, view) for which it has journalled a VIEW-CHANGE."""
        self._votes: dict[tuple[int, int, int, int, bytes], dict[bytes, Statement]] = {}
        """By (kind, epoch, view, height, block hash), then by author."""
        self._commits: dict[bytes, dict[tuple[int, int, int, int, bytes], None]] = {}
        """For each block, the keys in `_votes` that hold COMMITs for it."""
        self._children: dict[bytes, dict[bytes, None]] = {}
        self._proven: set[bytes] = set()
        self._new_views: dict[tuple[int, int], list[Statement]] = {}
        """All NEW-VIEWs seen, by (epoch, view). A Byzantine primary may send several."""
        self._opened: dict[tuple[bytes, int, int], Statement] = {}
        """The NEW-VIEWs of honest primaries that have restarted in their own views, by (author, epoch, view)."""
        self.contradictions: dict[bytes, tuple[Statement, Statement]] = {}
        """The first two conflicting statements of each author that has equivocated."""

    # The wire

    def hear(self, said: Statement) -> bool:
        """Check a statement seen on the wire, and return whether it is new. Raises InvariantBroken (I4 and 4)."""
        key = (said.signed, said.signature)
        if key in self._heard:
            return False
        self._heard.add(key)
        if said.author not in self._terms.keys:
            return False
        self._compare(said)
        if said.author not in self._liars and not self.is_durable(said) and self.is_signed(said):
            raise InvariantBroken(f"4: {named(said)} was sent, but was not durable before that")
        term = self._terms.of(said.epoch)
        if term is None or all(said.author != seat.key for seat in term.seats):
            return True
        if said.kind in (PREPARE, COMMIT):
            self._count(said)
        elif said.kind == NEW_VIEW and said.author == term.primary(said.epoch, said.view):
            self._new_views.setdefault((said.epoch, said.view), []).append(said)
        return True

    def was_heard(self, said: Statement) -> bool:
        """Return whether this exact statement and signature have been on the wire before."""
        return (said.signed, said.signature) in self._heard

    def learn(self, header: Header) -> None:
        """Record a header's parent, because committing a block also commits its ancestors."""
        self._children.setdefault(header.parent, {})[header.hash] = None

    def is_signed(self, said: Statement) -> bool:
        """Return whether a statement's signature is valid."""
        key = (said.signed, said.signature)
        verdict = self._verdicts.get(key)
        if verdict is None:
            verdict = self._verdicts[key] = holds(said.author, said.signed, said.signature)
        return verdict

    def _compare(self, said: Statement) -> None:
        key = (said.author, said.place)
        first = self._first.setdefault(key, said)
        if first is said:
            return
        if not self.is_signed(first):
            self._first[key] = said
        elif first.signed != said.signed and self.is_signed(said):
            if said.author not in self._liars:
                raise InvariantBroken(f"3, I4: an honest validator signed two conflicting messages: {named(said)}")
            self.contradictions.setdefault(said.author, (first, said))

    def _count(self, said: Statement) -> None:
        assert said.block is not None
        key = (said.kind, said.epoch, said.view, *said.block[1:])
        votes = self._votes.setdefault(key, {})
        known = votes.setdefault(said.author, said)
        if known is not said and not self.is_signed(known):
            votes[said.author] = said
        if said.kind == COMMIT:
            self._commits.setdefault(said.block[2], {})[key] = None

    def votes_for(self, said: Statement) -> int:
        """Return how many validators appear to have cast this vote. No node can hold more copies of the
        vote than that.
        """
        assert said.block is not None
        return len(self._votes.get((said.kind, said.epoch, said.view, *said.block[1:]), ()))

    # Journals

    def is_durable(self, said: Statement) -> bool:
        """Return whether the statement's honest author has journalled it."""
        return self._durable[said.author].get(said.place) == said.signed

    def record(self, said: Statement) -> None:
        """Check a consensus message that an honest validator has written to its vote journal.

        From then on, the validator may send no different message for the same step.
        """
        durable, moment = self._durable[said.author], (said.epoch, said.view)
        left = self._left.get(said.author, (0, 0))
        if said.kind <= COMMIT and said.place not in durable and moment < left:
            raise InvariantBroken(f"P9: an honest validator voted in a view that it had left: {named(said)}")
        if durable.setdefault(said.place, said.signed) != said.signed:
            raise InvariantBroken(f"3, I4: an honest journal holds two conflicting messages: {named(said)}")
        if said.kind == VIEW_CHANGE:
            self._left[said.author] = max(left, moment)

    def restarted_in(self, by: bytes, entry: Statement) -> None:
        """Note the NEW-VIEW that an honest validator has found in its journal at a restart.

        After a crash, a primary may vote in its view although its NEW-VIEW never reaches the wire. Backups cannot.
        """
        term = self._terms.of(entry.epoch)
        is_own = term is not None and by == entry.author == term.primary(entry.epoch, entry.view)
        if is_own and entry.kind == NEW_VIEW and self.is_durable(entry):
            self._opened[by, entry.epoch, entry.view] = entry

    def journal_of(self, author: bytes) -> Mapping[tuple[int, int, int, int], bytes]:
        """Return the signed bytes of everything that a validator has ever journalled, by step."""
        return self._durable[author]

    # Quorums

    def is_proven(self, block: bytes, by: bytes) -> bool:
        """Return whether a quorum sent COMMITs for this block, or for a descendant, in one view (I3).

        The COMMIT of the committing validator `by` counts once it is journalled, because it may crash before sending
        it.
        """
        queue = [block]
        while queue:
            candidate = queue.pop()
            if candidate in self._proven or any(self._is_quorum(key, by) for key in self._commits.get(candidate, ())):
                return True
            queue += self._children.get(candidate, ())
        return self._is_alone(block, by)

    def _is_quorum(self, key: tuple[int, int, int, int, bytes], by: bytes) -> bool:
        votes, quorum = self._votes[key], self._terms.known(key[1]).q
        if len(votes) + 1 < quorum:
            return False
        voters = {author for author, said in votes.items() if self.is_signed(said)}
        if len(voters) >= quorum:
            self._proven.add(key[4])
            return True
        some = next(iter(votes.values()))
        return len(voters) + 1 >= quorum and by not in voters and self._has_journalled(some, by)

    def _has_journalled(self, like: Statement, by: bytes) -> bool:
        """Return whether `by` has journalled the same vote. A vote's signed bytes end with its author."""
        return self._durable[by].get(like.place) == like.signed[:-32] + by

    def _is_alone(self, block: bytes, by: bytes) -> bool:
        """Return whether `by` is the only validator and has journalled its COMMIT, which it has nobody to send to."""
        return self._terms.newest.q == 1 and any(
            place[0] == COMMIT and block in signed for place, signed in self._durable[by].items()
        )

    # Blame

    def culprits(self) -> dict[bytes, str]:
        """Return the validators whose own signatures prove misbehaviour, and what each did.

        An honest validator never signs two statements for one step, a VIEW-CHANGE that claims less than its own COMMIT
        in an earlier view (P9), or a PREPARE that no NEW-VIEW of its view allows (P13). If two blocks were committed at
        one height, at least f + 1 validators did one of these things, and their messages were all on the wire.
        """
        guilty = {author: f"equivocated: {named(pair[0])}" for author, pair in self.contradictions.items()}
        for said, what in (*self._lowered_claims(), *self._strays()):
            if said.author not in guilty and self.is_signed(said):
                guilty[said.author] = f"{what}: {named(said)}"
        return guilty

    def _lowered_claims(self) -> Iterator[tuple[Statement, str]]:
        committed: dict[bytes, list[Statement]] = {}
        for said in self._first.values():
            if said.kind == COMMIT:
                committed.setdefault(said.author, []).append(said)
        for said in self._first.values():
            if said.kind != VIEW_CHANGE:
                continue
            claimed = (-1, -1) if said.block is None else said.block[:2]
            for vote in committed.get(said.author, ()):
                if (
                    vote.epoch == said.epoch
                    and vote.view < said.view
                    and claimed < (vote.view, vote.height)
                    and self.is_signed(vote)
                ):
                    yield said, f"claims less than its COMMIT at view {vote.view} height {vote.height}"
                    break

    def _strays(self) -> Iterator[tuple[Statement, str]]:
        for said in self._first.values():
            if said.kind != PREPARE or said.view == 0:
                continue
            entries = self._new_views.get((said.epoch, said.view), [])
            if own := self._opened.get((said.author, said.epoch, said.view)):
                entries = [*entries, own]
            if not any(_allows(entry, said) and self.is_signed(entry) for entry in entries):
                yield said, "prepares what no NEW-VIEW of that view allows"


def _allows(entry: Statement, vote: Statement) -> bool:
    """Return whether a NEW-VIEW allows a PREPARE: it must be for the NEW-VIEW's tip or a greater height (P13)."""
    assert vote.block is not None
    if entry.block is None:
        return True
    _, height, tip = entry.block
    return vote.height > height or (vote.height == height and vote.block[2] == tip)
