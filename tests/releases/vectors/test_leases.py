"""A lease, its hash chain and its close keep their encodings."""

import json

from tests.releases.vectors.generate_leases import PATH, vectors


def test_the_vectors_are_unchanged() -> None:
    assert json.loads(PATH.read_text()) == vectors()
