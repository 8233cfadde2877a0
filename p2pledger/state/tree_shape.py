"""The depth of the state tree, and how far a change of depth has got.

The shape is itself a row of the state. The root is therefore a function of the rows alone, and whatever carries them
(a store, a snapshot, a recovered chain) also carries the shape. `execution/tree_depth.py` decides when it changes.
"""

from struct import Struct
from typing import Annotated, TypeAlias

from msgspec import Meta

from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import ProofError

DEPTH_MIN = 6
"""The depth of every tree until the members raise it, and the only one in protocol versions 1 and 2."""
DEPTH_MAX = 9
"""At this depth, a proof in a state of a billion keys lists eight of them."""
BUCKETS: int = 8**DEPTH_MIN
"""The number of buckets over which the state keys are spread. With ten million keys, each holds 38 keys in 2.4 KB."""
SHAPE_KEY = b"\x00tree"
"""The state key of the shape. It is absent while the depth is DEPTH_MIN."""

Depth: TypeAlias = Annotated[int, Meta(ge=DEPTH_MIN, le=DEPTH_MAX)]
_LAYOUT = Struct(">BBI")


class TreeShape(Record, frozen=True):
    """The first `done` buckets of the state tree have the depth `depth`, and the others still have `before`."""

    before: Depth = DEPTH_MIN
    depth: Depth = DEPTH_MIN
    done: Annotated[int, Meta(ge=0, le=BUCKETS)] = BUCKETS

    @classmethod
    def from_bytes(cls, data: bytes | None) -> "TreeShape":
        """Decode the state value at SHAPE_KEY. Raise ProofError if it is malformed, as in a forged snapshot."""
        if data is None:
            return cls()
        if len(data) == _LAYOUT.size:
            shape = cls(*_LAYOUT.unpack(data))
            if DEPTH_MIN <= shape.before <= shape.depth <= DEPTH_MAX and shape.done <= BUCKETS:
                return shape
        raise ProofError("the state has a malformed value for the depth of its tree")

    def to_bytes(self) -> bytes:
        """Return the state value for SHAPE_KEY."""
        return _LAYOUT.pack(self.before, self.depth, self.done)

    @property
    def is_changing(self) -> bool:
        return self.done < BUCKETS

    def depth_of(self, bucket: int) -> int:
        """Return the depth at which a bucket's keys lie."""
        return self.depth if bucket < self.done else self.before

    def differences(self, other: "TreeShape") -> list[range]:
        """Return the ranges of buckets that have a different depth in the other shape."""
        low, high = sorted((self.done, other.done))
        spans = (range(low), range(low, high), range(high, BUCKETS))
        return [span for span in spans if span and self.depth_of(span.start) != other.depth_of(span.start)]
