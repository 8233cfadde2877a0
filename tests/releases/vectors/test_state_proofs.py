"""The recorded state proofs are those that the tree makes today, and the standalone verifier checks all depths."""

import json
from typing import Any

import pytest

from p2pledger.records.standalone_verify import Wrong, check_state, pack, unpack
from tests.releases.vectors.generate_state_proofs import PATH, vectors

RECORDED = json.loads(PATH.read_text())


def test_roots_and_proofs_have_not_changed() -> None:
    assert list(vectors()) == RECORDED


@pytest.mark.parametrize("vector", RECORDED)
def test_the_standalone_verifier_accepts_only_the_true_value_and_depth(vector: dict[str, Any]) -> None:
    key, proof, root = (bytes.fromhex(vector[name]) for name in ("key", "proof", "root"))
    value = vector["value"] and bytes.fromhex(vector["value"])
    check_state(key, value, proof, root)
    with pytest.raises(Wrong, match="different value"):
        check_state(key, None if value else b"forged", proof, root)
    _, path = unpack(proof)
    for forged in (path[7:], path[1:], path[:7] + path):
        with pytest.raises(Wrong):
            check_state(key, None, pack([[], forged]), root)
