"""Check a state store for damage: every value against the Merkle tree, and the tree against its root.

LMDB has no page checksums, and state values are stored without a hash. But each value's hash is a leaf of the tree, so
any changed, lost or added row can be found. The check reads everything, which takes about ten seconds per million keys.
It is therefore run on an operator's request, not at every start.
"""

from itertools import compress

from p2pledger.engine.ports import StateSnapshot
from p2pledger.primitives.errors import UnusableStore
from p2pledger.state.tree import SHAPE_RECORD, bucket_pairs, rebuilt_root, stored_hash, value_hash
from p2pledger.state.tree_shape import BUCKETS, SHAPE_KEY


def audit_state(snapshot: StateSnapshot, root: bytes) -> int:
    """Check that all keys are covered by `root`, and return their number. Raises UnusableStore at the first mismatch.

    `root` comes from the header that lists the state root of the audited height, or from the stored tree.
    """
    is_used = bytearray(BUCKETS)

    def read(key: bytes) -> bytes | None:
        record = snapshot.tree(key)
        if record is not None:
            is_used[int.from_bytes(key[1:4], "big")] = 1  # See `bucket_key`.
        return record

    found = rebuilt_root(read)
    if found != root:
        raise UnusableStore(f"the tree of height {snapshot.height} has root {found.hex()}, not {root.hex()}")
    if snapshot.tree(SHAPE_RECORD) != snapshot.get(SHAPE_KEY):
        raise UnusableStore(f"the tree of height {snapshot.height} does not have the depth that the state names")
    keys = 0
    for key, value in snapshot.scan(b""):
        keys += 1
        if stored_hash(snapshot.tree, key) != value_hash(value):
            raise UnusableStore(
                f"the value at state key {key.hex()} is damaged: it does not match its hash in the tree"
            )
    leaves = sum(len(bucket_pairs(snapshot.tree, bucket)) for bucket in compress(range(BUCKETS), is_used))
    if leaves != keys:
        raise UnusableStore(f"the state of height {snapshot.height} has {keys} keys, but its tree has {leaves}")
    return keys
