"""Collect VIEW-CHANGE messages, and select the block on which a new view must build (P10 to P12)."""

from p2pledger.chain.statement import Claim
from p2pledger.chain.validators import ValidatorSet
from p2pledger.consensus.forks import RivalClaims
from p2pledger.consensus.messages import Certificate, NewView, Signed, SignedClaim, ViewChange, same_statement
from p2pledger.primitives.ids import ValidatorId, View


class ViewChanges:
    """The newest VIEW-CHANGE from each validator, so that validators are counted rather than messages (P11)."""

    def __init__(self, validators: ValidatorSet) -> None:
        self._validators = validators
        self._newest: dict[ValidatorId, tuple[ViewChange, Signed]] = {}

    def add(self, signed: Signed, message: ViewChange) -> Signed | None:
        """Keep a VIEW-CHANGE if it is its author's newest. Return a conflicting one for the same view, if any (P14)."""
        kept = self._newest.get(message.author)
        if kept is not None and kept[0].view == message.view:
            return None if same_statement(kept[0], message) else kept[1]
        if kept is None or message.view > kept[0].view:
            self._newest[message.author] = (message, signed)
        return None

    def has(self, message: ViewChange) -> bool:
        """Tell whether we already have this VIEW-CHANGE or a newer one from its author."""
        kept = self._newest.get(message.author)
        return kept is not None and (
            kept[0].view > message.view or (kept[0].view == message.view and same_statement(kept[0], message))
        )

    def newest_of(self, author: ValidatorId) -> Signed | None:
        """Return a validator's newest VIEW-CHANGE, if any."""
        kept = self._newest.get(author)
        return None if kept is None else kept[1]

    def wanted_above(self, view: View) -> View | None:
        """Return the lowest requested view above `view`, if at least f + 1 validators request such views (P10)."""
        views = sorted(message.view for message, _ in self._newest.values() if message.view > view)
        return views[0] if len(views) > self._validators.f else None

    def authors_above(self, view: View) -> set[ValidatorId]:
        """Return the validators that request a view above `view`."""
        return {author for author, (message, _) in self._newest.items() if message.view > view}

    def count_at_least(self, view: View) -> int:
        """Count the validators that request this view or a later one (P8, P9)."""
        return sum(1 for message, _ in self._newest.values() if message.view >= view)

    def quorum_for(self, view: View) -> list[tuple[ViewChange, Signed]] | None:
        """Return a quorum of VIEW-CHANGEs for `view`, those with the highest locks, sorted by author.

        Return None if there are too few.
        """
        exact = [pair for pair in self._newest.values() if pair[0].view == view]
        if len(exact) < self._validators.q:
            return None
        exact.sort(key=lambda pair: (_rank(pair[0].claim), pair[0].author), reverse=True)
        return sorted(exact[: self._validators.q], key=lambda pair: pair[0].author)

    def forget_up_to(self, view: View) -> None:
        """Drop the VIEW-CHANGEs for views up to `view`, once that view has been entered."""
        self._newest = {author: pair for author, pair in self._newest.items() if pair[0].view > view}

    def __len__(self) -> int:
        return len(self._newest)


def _rank(claim: Claim | None) -> tuple[int, int]:
    return (-1, -1) if claim is None else claim.rank


def entered_by(new_view: Signed | None) -> NewView | None:
    """Unwrap the NEW-VIEW by which a replica entered its view, or return None if there is none."""
    message = None if new_view is None else new_view.message
    return message if isinstance(message, NewView) else None


def select_tip(quorum: list[tuple[ViewChange, Signed]]) -> tuple[Claim | None, Certificate | None]:
    """Return the highest lock claimed in the VIEW-CHANGEs, by view and then height, and its certificate (P12).

    Raise RivalClaims if two different blocks are claimed at that view and height.
    """
    best = max(quorum, key=lambda pair: _rank(pair[0].claim))[0]
    highest = [change.lock for change, _ in quorum if change.lock and change.lock.rank == _rank(best.claim)]
    rivals = {lock.block_hash: lock for lock in highest}
    if len(rivals) > 1:
        raise RivalClaims(*list(rivals.values())[:2])
    return best.claim, best.lock


def quoted(quorum: list[tuple[ViewChange, Signed]]) -> tuple[SignedClaim, ...]:
    """Return the signed parts of a quorum of VIEW-CHANGEs, as a NEW-VIEW carries them."""
    return tuple(SignedClaim(message.author, message.claim, signed.signature) for message, signed in quorum)
