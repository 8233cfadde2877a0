"""Fork detection: conflicts that prove that more than f validators are Byzantine, and halt the node (P7, P12, P13)."""

from p2pledger.consensus.journal import ForkRecord
from p2pledger.consensus.messages import Certificate, NewView
from p2pledger.consensus.window import Conflict
from p2pledger.moved import names_of


class ForkError(Exception):
    """Two certificates conflict in a way that f or fewer Byzantine validators cannot cause."""

    def __init__(self, reason: str, proof: ForkRecord) -> None:
        super().__init__(reason)
        self.proof = proof


class RivalClaims(ForkError):
    """Two different blocks are certified at the same view and height (P12)."""

    def __init__(self, first: Certificate, second: Certificate) -> None:
        reason = f"two blocks are certified at (view, height) {first.rank}"
        super().__init__(reason, ForkRecord(first, second, (), None))


def check_for_fork(
    conflict: Conflict,
    committed: Certificate | None,
    other: Certificate | None,
    since: int,
    new_view: NewView | None = None,
) -> None:
    """Raise ForkError if a certified block that conflicts with the committed chain proves a fork.

    It proves a fork if it is committed too, or if our block was committed in view `since` or earlier. If our block was
    committed later, the other block is merely a stale tip. For the tip of a NEW-VIEW, a commit in the same view also
    makes it stale, because the primary may have shown other replicas a different tip. Without a certificate for the
    other block, nothing can be concluded yet.
    """
    if other is None:
        return
    if committed is None or other.kind == "commit" or committed.view <= since:
        raise ForkError(str(conflict), ForkRecord(committed, other, conflict.chain, new_view))


__getattr__ = names_of(__name__)
