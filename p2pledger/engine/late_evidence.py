"""Notice an equivocation whose signature checks end only after the replica has moved on (P14).

The replica forgets a height's proposals and votes when it commits that height, and a view's VIEW-CHANGEs when it enters
that view. Messages that arrived in time may still be waiting for their checks then, so we remember each validator's
latest verified ones a little longer.
"""

from collections import defaultdict

from p2pledger.consensus.messages import NewView, Signed, contradicts, slot
from p2pledger.primitives.ids import ValidatorId

REMEMBERED = 64
"""How many messages are kept for each validator. An honest one signs at most three for each height and view."""


class LateEvidence:
    """The first verified message of each validator's latest slots. It outlasts an epoch."""

    def __init__(self) -> None:
        self._first: defaultdict[ValidatorId, dict[tuple[int, ...], Signed]] = defaultdict(dict)

    def rival_of(self, signed: Signed) -> Signed | None:
        """Remember a verified message, and return its author's earlier message that contradicts it, if any."""
        message = signed.message
        if isinstance(message, NewView):  # Too large to remember, and the replica keeps the current one.
            return None
        latest = self._first[message.author]
        first = latest.setdefault(slot(message), signed)
        if len(latest) > REMEMBERED:
            del latest[next(iter(latest))]
        return first if first is not signed and contradicts(first.message, message) else None
