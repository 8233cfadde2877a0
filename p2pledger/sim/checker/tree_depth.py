"""Check that the state tree follows the depth in the chain's parameters (I18; docs/protocol.md, "Depth of the state
tree"). That the roots fit whatever shape the state names is checked in `outcomes.py`.
"""

from collections.abc import Mapping
from typing import NamedTuple

from p2pledger.sim.checker.blocks import Founding
from p2pledger.sim.checker.violations import InvariantBroken

SHAPE = b"\x00tree"
BUCKETS = 8**6
_DEPTH, _STEP = 20, 21
"""The positions of `tree_depth` and `tree_step` among the parameters."""


class Shape(NamedTuple):
    """The buckets below `done` have the depth `depth`, and the others `before`."""

    before: int = 6
    depth: int = 6
    done: int = BUCKETS

    @classmethod
    def of(cls, founding: Founding) -> "Shape":
        """Return the shape of a new chain, which has its depth at once."""
        (depth,) = founding.parameters[_DEPTH:_STEP] or (6,)
        return cls(depth, depth)

    def after_block(self, epoch: Founding) -> "Shape":
        """Return the shape after one more block of this epoch."""
        if len(epoch.parameters) <= _STEP:
            return self
        done = self.done + epoch.parameters[_STEP]
        if done < BUCKETS:
            return self._replace(done=done)
        wanted = epoch.parameters[_DEPTH]
        return Shape(self.depth, wanted, 0) if wanted > self.depth else Shape(self.depth, self.depth)

    def check(self, height: int, state: Mapping[bytes, bytes]) -> None:
        """Raise InvariantBroken unless a state names this shape."""
        row = state.get(SHAPE)
        found = Shape() if row is None else Shape(row[0], row[1], int.from_bytes(row[2:], "big"))
        if found != self:
            raise InvariantBroken(f"I18: at height {height}, the state tree has the {found}, and should have {self}")
