"""What each validator said last, for one that is put back to an older copy and asks (P20).

Votes are counted elsewhere, and forgotten once their height is committed or their view is over. This is kept on.
"""

from p2pledger.consensus.messages import Signed, slot
from p2pledger.primitives.ids import ValidatorId


class LastWords:
    """The newest message of each kind by each validator; five kinds, so it does not grow."""

    def __init__(self) -> None:
        self._newest: dict[tuple[ValidatorId, int], tuple[tuple[int, ...], Signed]] = {}

    def hear(self, signed: Signed) -> None:
        """A verified message: the newest is that of the highest view, then height."""
        kind, *place = slot(signed.message)
        key = (signed.message.author, kind)
        kept = self._newest.get(key)
        if kept is None or tuple(place) >= kept[0]:
            self._newest[key] = (tuple(place), signed)

    def of(self, author: ValidatorId) -> list[Signed]:
        """In the order of kinds: proposal, PREPARE, COMMIT, VIEW-CHANGE, NEW-VIEW."""
        return [signed for (by, _), (_, signed) in sorted(self._newest.items(), key=_by_key) if by == author]


def _by_key(item: tuple[tuple[ValidatorId, int], object]) -> tuple[ValidatorId, int]:
    return item[0]
