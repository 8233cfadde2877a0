"""How a client asks who votes in the epochs after the first, and what a node answers; see `api`."""

from p2pledger.consensus.epoch_change import Passage
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64, Epoch

PAGE_BYTES_MAX = 1024 * 1024
"""Of passages in one reply: over a hundred, whatever the number of members."""


class GetPassages(Record, frozen=True, tag=40):
    """The passages out of an epoch and those after it; for anybody. Reply: PassagesReply.

    Nodes of 0.1.0 do not know it and end the session: their chain is in epoch 0, so there are none.
    """

    id: U64
    first: Epoch


class PassagesReply(Record, frozen=True, tag=41):
    """In their order, as many as fit; none where the epoch goes on."""

    id: U64
    passages: tuple[Passage, ...]
