"""Notice an equivocation whose signature checks end only after the replica has moved on (P14).

The replica forgets a height's proposals and votes when it commits that height. Messages that arrived in time may still
be waiting for their checks then, so we remember each validator's latest verified ones a little longer.
"""

from collections import defaultdict

from p2pledger.consensus.effects import ReportEquivocation
from p2pledger.consensus.messages import Ballot, PrePrepare, Signed, contradicts, slot
from p2pledger.consensus.replica import Replica
from p2pledger.engine.vote_checks import SPARES_FROM_VERSION
from p2pledger.primitives.ids import ValidatorId

REMEMBERED = 64
"""The messages that are kept for each validator. An honest one signs at most three for each height and view."""


class LateEvidence:
    """The first verified proposal or vote of each validator's latest slots. It outlasts an epoch."""

    def __init__(self) -> None:
        self._first: defaultdict[ValidatorId, dict[tuple[int, ...], Signed]] = defaultdict(dict)

    def on_verified(self, signed: Signed, replica: Replica) -> ReportEquivocation | None:
        """Return the equivocation that `replica` can no longer notice, if any. Call this before it sees the message."""
        message = signed.message
        if not isinstance(message, PrePrepare | Ballot) or replica.charter.rules < SPARES_FROM_VERSION:
            return None
        latest = self._first[message.author]
        first = latest.setdefault(slot(message), signed)
        if len(latest) > REMEMBERED:
            del latest[next(iter(latest))]
        if first is signed or (message.epoch == replica.epoch and replica.ballots.has_room_for(message)):
            return None
        return ReportEquivocation(first, signed) if contradicts(first.message, message) else None
