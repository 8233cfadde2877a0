"""Each validator's most recent messages, kept to answer its inquiry after a restart from an old backup (P20).

Votes are counted in `ballots`, which drops them once their height is committed or their view is over. The messages here
are kept until newer ones replace them.
"""

from p2pledger.consensus.messages import Signed, slot
from p2pledger.primitives.ids import ValidatorId


class LatestMessages:
    """The newest message of each kind from each validator. There are five kinds, so memory is bounded."""

    def __init__(self) -> None:
        self._newest: dict[tuple[ValidatorId, int], tuple[tuple[int, ...], Signed]] = {}

    def hear(self, signed: Signed) -> None:
        """Keep a verified message if it is its author's newest of that kind, by view and then height."""
        kind, *place = slot(signed.message)
        key = (signed.message.author, kind)
        kept = self._newest.get(key)
        if kept is None or tuple(place) >= kept[0]:
            self._newest[key] = (tuple(place), signed)

    def of(self, author: ValidatorId) -> list[Signed]:
        """Return a validator's messages in the order PRE-PREPARE, PREPARE, COMMIT, VIEW-CHANGE, NEW-VIEW."""
        return [signed for (by, _), (_, signed) in sorted(self._newest.items(), key=_by_key) if by == author]


def _by_key(item: tuple[tuple[ValidatorId, int], object]) -> tuple[ValidatorId, int]:
    return item[0]
