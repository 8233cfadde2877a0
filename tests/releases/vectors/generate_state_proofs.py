"""State proofs at every depth of the tree, for all verifiers: python -m
tests.releases.vectors.generate_state_proofs.
"""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from p2pledger.primitives.codec import encode
from p2pledger.state.tree_shape import SHAPE_KEY, TreeShape
from tests.unit.state.test_tree import FULL, NEIGHBOURS, Tree

PATH = Path(__file__).with_name("state_proofs.json")


def vectors() -> Iterator[dict[str, Any]]:
    """Yield the proofs of a present and an absent key that share a bucket, at each depth."""
    for depth in range(6, 10):
        tree = Tree(FULL | ({SHAPE_KEY: TreeShape(depth, depth).to_bytes()} if depth > 6 else {}))
        for key in NEIGHBOURS[2:]:
            value, proof = FULL[key].hex() if key in FULL else None, encode(tree.prove(key)).hex()
            yield {"depth": depth, "root": tree.root.hex(), "key": key.hex(), "value": value, "proof": proof}


if __name__ == "__main__":
    PATH.write_text(json.dumps(list(vectors()), indent=1) + "\n")
