"""Bring the state tree to the depth that the chain parameters name (protocol version 3).

Rehashing a large state at once would stall the chain for minutes, so each block deepens only `tree_step` buckets. The
progress is a row of the state. A node that restarts or downloads the state therefore continues where the others do.
"""

from p2pledger.chain.genesis import ExtendedParameters, Parameters
from p2pledger.primitives.errors import InvalidInput
from p2pledger.state.tree_shape import BUCKETS, DEPTH_MIN, SHAPE_KEY, TreeShape
from p2pledger.state.view import StateView, Writes

STEP_KEYS = 1_000
"""The number of keys that one block should rehash. The results stay in memory until the next checkpoint."""


def founding_writes(parameters: Parameters) -> Writes:
    """Return the writes that give a new or recovered chain its depth at once, since its tree is built afresh anyway."""
    depth = parameters.extended.tree_depth
    return {} if depth == DEPTH_MIN else {SHAPE_KEY: TreeShape(depth, depth).to_bytes()}


def step_writes(parameters: Parameters, state: StateView) -> Writes:
    """Return the writes with which a block deepens the next buckets. One change is finished before the next begins."""
    if not isinstance(parameters, ExtendedParameters):
        return {}
    shape = TreeShape.from_bytes(state.get(SHAPE_KEY))
    if shape.done + parameters.tree_step < BUCKETS:
        following = TreeShape(shape.before, shape.depth, shape.done + parameters.tree_step)
    elif shape.depth < parameters.tree_depth:
        following = TreeShape(shape.depth, parameters.tree_depth, 0)
    else:
        following = TreeShape(shape.depth, shape.depth)
    return {} if following == shape else {SHAPE_KEY: following.to_bytes()}


def is_changing(state: StateView) -> bool:
    """Tell whether more blocks are needed to finish a change of depth."""
    data = state.get(SHAPE_KEY)
    return data is not None and TreeShape.from_bytes(data).is_changing


def check_not_lowered(present: Parameters, wanted: Parameters) -> None:
    """Raise InvalidInput if new parameters would make the tree shallower."""
    before, after = present.extended.tree_depth, wanted.extended.tree_depth
    if after < before:
        raise InvalidInput(f"the state tree's depth can only be raised: it is {before}, and cannot become {after}")


def step_for(keys: int) -> int:
    """Return the `tree_step` that suits a state with about this many keys."""
    return max(1, BUCKETS * STEP_KEYS // max(keys, STEP_KEYS))
